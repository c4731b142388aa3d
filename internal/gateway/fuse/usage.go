package fuse

import "sync/atomic"

// Usage tells a file system's primary about one mount that it serves.
type Usage struct {
	// Count is called with the size of each request and its answer.
	Count func(bytes int)

	responder atomic.Pointer[responder] // The responder is set once it has started.
	remote    atomic.Pointer[remote]    // This is nil for a mount of this process.
}

// Resumable reports whether the mount would pause and go on if its file system were handed over now.
func (u *Usage) Resumable() bool {
	s, c := u.responder.Load(), u.remote.Load()
	if s == nil || c != nil && !c.ready.Load() {
		return false
	}
	return s.raw.f.SessionsPortable()
}

// HasLocalLease reports whether the mount has the cache lease and belongs to the primary's own process.
func (u *Usage) HasLocalLease() bool {
	s := u.responder.Load()
	return s != nil && u.remote.Load() == nil && !s.raw.asks
}

// count counts a request, unless the kernel only frees its caches with it.
func (u *Usage) count(op uint32, bytes int) {
	if u.Count != nil && !isForget(op) {
		u.Count(bytes)
	}
}
