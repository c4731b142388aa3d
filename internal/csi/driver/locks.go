package driver

import (
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Locks lets one call at a time work on a volume or snapshot. The zero value is ready for use.
type Locks struct {
	mu   sync.Mutex
	held map[string]bool
}

// TryLock takes all keys or none. It never waits: if a key is held it returns ABORTED, and
// Kubernetes retries later.
func (l *Locks) TryLock(keys ...string) (unlock func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if l.held[key] {
			return nil, status.Errorf(codes.Aborted, "another call is working on %q", key)
		}
	}
	if l.held == nil {
		l.held = map[string]bool{}
	}
	for _, key := range keys {
		l.held[key] = true
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, key := range keys {
			delete(l.held, key)
		}
	}, nil
}
