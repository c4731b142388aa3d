package http

import (
	"fmt"
	nethttp "net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// These constants bound WebDAV's locks.
const (
	maxLocks       = 10_000 // This limit is per server.
	maxUserLocks   = 2_000
	maxSharedLocks = 256 // This limit is per file system.
	maxLockTime    = time.Hour
	maxLockPath    = 4096
	maxLockComment = 1024 // The unit is bytes of XML.
)

// lock is a write lock on a path. It never changes: a refresh replaces it.
type lock struct {
	token   string
	medium  atoll.MediumID
	path    string
	deep    bool // A deep lock covers everything below the path.
	shared  bool
	user    string
	comment string // comment is the XML of the client's owner element.
	expires time.Time
	hold    *hold
}

// hold keeps a lock's file system open at this server. An idle one would be closed, and then be
// opened by whichever server is asked next, which does not know the lock.
type hold struct {
	release func()
	expiry  *time.Timer   // The table's mutex guards expiry.
	conn    atomic.Uint64 // conn is the listen.ConnID that used the lock last.
}

// below reports whether a path lies in a directory, at any depth.
func below(path, dir string) bool {
	if dir == "" {
		return path != ""
	}
	return len(path) > len(dir) && path[len(dir)] == '/' && strings.HasPrefix(path, dir)
}

func (l *lock) covers(path string) bool { return l.path == path || l.deep && below(path, l.path) }

// errLocked is the error of a request that a lock is in the way of.
func errLocked(l *lock) error {
	return statusError{nethttp.StatusLocked, fmt.Errorf("/%s is locked by a WebDAV client of %s: %w", l.path, l.user, atoll.ErrBusy)}
}

// lockSet is the locks of one file system at one moment, by their paths.
type lockSet map[string][]*lock

// covering returns the locks on a path, and those above it that cover it.
func (s lockSet) covering(path string) (found []*lock) {
	for at := path; len(s) > 0; at, _ = parent(at) {
		for _, l := range s[at] {
			if l.covers(path) {
				found = append(found, l)
			}
		}
		if at == "" {
			break
		}
	}
	return found
}

// inside returns the locks below a path.
func (s lockSet) inside(dir string) (found []*lock) {
	for path, locks := range s {
		if below(path, dir) {
			found = append(found, locks...)
		}
	}
	return found
}

// lockTable has the locks of the file systems whose primary this server is. They are in memory
// only, and end when their file system closes.
type lockTable struct {
	mu    sync.Mutex
	locks []*lock
}

// current returns the locks of a file system.
func (t *lockTable) current(medium atoll.MediumID) (set lockSet) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.locks {
		if l.medium == medium && l.expires.After(now) {
			if set == nil {
				set = lockSet{}
			}
			set[l.path] = append(set[l.path], l)
		}
	}
	return set
}

// add gives a lock its token and grants it, unless another conflicts or there are too many.
func (t *lockTable) add(l *lock) error {
	t.removeExpired()
	t.mu.Lock()
	defer t.mu.Unlock()
	ofUser, shared := 0, 0
	for _, old := range t.locks {
		incompatible := old.medium == l.medium && !(old.shared && l.shared)
		if incompatible && (old.covers(l.path) || l.covers(old.path)) {
			return errLocked(old)
		}
		if old.user == l.user {
			ofUser++
		}
		if old.medium == l.medium && old.shared && l.shared {
			shared++
		}
	}
	if ofUser >= maxUserLocks || len(t.locks) >= maxLocks || shared >= maxSharedLocks {
		return fmt.Errorf("too many locks: a user may have %d, a server %d, and a file system %d shared ones: %w",
			maxUserLocks, maxLocks, maxSharedLocks, atoll.ErrNoSpace)
	}
	l.token = "opaquelocktoken:" + uuid.NewV4().String()
	l.hold.expiry = time.AfterFunc(time.Until(l.expires), t.removeExpired)
	t.locks = append(t.locks, l)
	return nil
}

// extend returns a lock with a new expiry, or nil if it has been removed.
func (t *lockTable) extend(token string, expires time.Time) *lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, l := range t.locks {
		if l.token == token {
			renewed := *l
			renewed.expires = expires
			l.hold.expiry.Reset(time.Until(expires))
			t.locks[i] = &renewed
			return &renewed
		}
	}
	return nil
}

func (t *lockTable) removeExpired() {
	now := time.Now()
	t.remove(func(l *lock) bool { return !l.expires.After(now) })
}

// remove ends the locks that match, and releases their holds.
func (t *lockTable) remove(match func(*lock) bool) {
	var ended []*hold
	t.mu.Lock()
	t.locks = slices.DeleteFunc(t.locks, func(l *lock) bool {
		if !match(l) {
			return false
		}
		l.hold.expiry.Stop()
		ended = append(ended, l.hold)
		return true
	})
	t.mu.Unlock()
	for _, h := range ended {
		h.release()
	}
}
