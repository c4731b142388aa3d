package http

import (
	"crypto/rand"
	"fmt"
	nethttp "net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
)

// Bounds on WebDAV's locks.
const (
	maxLocks       = 10_000 // of a server
	maxUserLocks   = 2_000
	maxLockTime    = time.Hour
	maxLockPath    = 4096
	maxLockComment = 1024 // bytes of XML
)

// lock is a write lock on a path. It never changes: a refresh replaces it.
type lock struct {
	token   string
	medium  atoll.MediumID
	path    string
	deep    bool // it covers all below the path
	shared  bool
	user    string
	comment string // what the client calls the owner, as XML
	expires time.Time
}

// below reports whether a path lies in a directory, at any depth.
func below(path, dir string) bool {
	return len(path) > len(dir) && (dir == "" || path[len(dir)] == '/' && strings.HasPrefix(path, dir))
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
// only, and end with the process.
type lockTable struct {
	mu    sync.Mutex
	locks []*lock
}

// current returns the locks of a file system.
func (t *lockTable) current(medium atoll.MediumID, now time.Time) (set lockSet) {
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
func (t *lockTable) add(l *lock, now time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.locks = slices.DeleteFunc(t.locks, func(old *lock) bool { return !old.expires.After(now) })
	ofUser := 0
	for _, old := range t.locks {
		if old.medium == l.medium && !(old.shared && l.shared) && (old.covers(l.path) || l.covers(old.path)) {
			return errLocked(old)
		}
		if old.user == l.user {
			ofUser++
		}
	}
	if ofUser >= maxUserLocks || len(t.locks) >= maxLocks {
		return fmt.Errorf("too many locks: a user may have %d, and a server %d: %w", maxUserLocks, maxLocks, atoll.ErrNoSpace)
	}
	var id [16]byte
	rand.Read(id[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a random UUID
	l.token = fmt.Sprintf("opaquelocktoken:%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	t.locks = append(t.locks, l)
	return nil
}

// extend returns a lock with a new end, or nil if it has been removed.
func (t *lockTable) extend(token string, expires time.Time) *lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, l := range t.locks {
		if l.token == token {
			renewed := *l
			renewed.expires = expires
			t.locks[i] = &renewed
			return &renewed
		}
	}
	return nil
}

func (t *lockTable) remove(match func(*lock) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.locks = slices.DeleteFunc(t.locks, match)
}
