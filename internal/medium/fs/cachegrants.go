package fs

import (
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The client with the cache lease caches each answer for a limited time. While its cache cannot be invalidated, other
// clients' changes wait until that time is over (F6).

// cacheGrants records when cached answers expire, in nanoseconds since the file system was opened.
type cacheGrants struct {
	current atomic.Int64 // The client that has the lease got these answers.
	former  atomic.Int64 // Clients that have lost the lease got these.
}

// raise sets v to the greater of v and n.
func raise(v *atomic.Int64, n int64) {
	for {
		if old := v.Load(); old >= n || v.CompareAndSwap(old, n) {
			return
		}
	}
}

// GrantCache returns how long the client, which has the lease, may cache an answer that it gets
// now. That time ends before the primary's own lease does.
func (c *Client) GrantCache() time.Duration {
	f, grant := c.f, c.f.cacheTime()
	if grant <= 0 {
		return 0
	}
	raise(&f.grants.current, int64(time.Since(f.opened)+grant+atoll.MountCacheMargin))
	return grant
}

// cacheTime returns how long any client may cache an answer that it gets now.
func (f *FS) cacheTime() time.Duration {
	if f.opts.ServesFor == nil {
		return atoll.MountCacheTime
	}
	return max(min(atoll.MountCacheTime, f.opts.ServesFor()-atoll.MountCacheMargin), 0)
}

// CacheDropped reports that the client's cache no longer exists, so that no change waits for it.
func (c *Client) CacheDropped() {
	c.ReleaseLeases()
	if c.HasLease() {
		c.f.grants.current.Store(0)
	}
}

// AwaitCacheExpiry returns when all that GrantCache has allowed so far has expired.
func (f *FS) AwaitCacheExpiry() {
	<-time.After(time.Duration(f.grants.current.Load()) - time.Since(f.opened))
}

// inheritGrants accounts for grants that may have been made just before the file system was last closed or crashed.
func (f *FS) inheritGrants() {
	f.grants.current.Store(int64(atoll.MountCacheTime + atoll.MountCacheMargin))
}

// retireGrants records the current grants as those of a former holder. It is called before a client loses the lease.
func (f *FS) retireGrants() { raise(&f.grants.former, f.grants.current.Load()) }

// awaitUnreachableCaches returns when every cache of another client can be invalidated or has expired.
func (c *Client) awaitUnreachableCaches() {
	for f := c.f; ; <-time.After(recoveryPoll) {
		var expiry int64
		if l := f.clients.lessee.Load(); l != nil && l.id != c.id && l.suspended() {
			expiry = f.grants.current.Load()
		}
		expiry = max(expiry, f.grants.former.Load())
		if expiry == 0 || time.Since(f.opened) >= time.Duration(expiry) {
			return
		}
	}
}

// suspended reports whether a client with the lease gets no invalidations at present.
func (c *Client) suspended() bool { return c.session != nil && c.session.recall.Load() == nil }
