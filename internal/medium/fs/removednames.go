package fs

import "sync"

// To find that a key is absent, Pebble steps over every value that it has had since the last flush. A name that is
// made and removed again and again, as lock files and SQLite's journal are, would get slower each time.

// maxRemovedNames bounds removedNames.
const maxRemovedNames = 512

// removedNames remembers keys of entries that were removed lately and are still absent. Its callers have locked the
// entry's directory.
type removedNames struct {
	mu   sync.Mutex
	keys map[key]struct{}
}

func (r *removedNames) add(k key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.keys == nil || len(r.keys) == maxRemovedNames {
		r.keys = map[key]struct{}{}
	}
	r.keys[k] = struct{}{}
}

func (r *removedNames) forget(k key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.keys, k)
}

func (r *removedNames) has(k key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.keys[k]
	return ok
}
