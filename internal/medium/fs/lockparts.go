package fs

import (
	"cmp"
	"math"
	"slices"
)

// heldIn splits the range of a request into what its holder has there. The gaps have the kind Unlock.
func (t *lockTable) heldIn(ino uint64, h heldLock) (parts []Lock) {
	var held []Lock
	for _, o := range t.files[ino] {
		overlaps := o.From <= h.To && h.From <= o.To
		if o.LockHolder == h.LockHolder && overlaps {
			o.From, o.To = max(o.From, h.From), min(o.To, h.To)
			held = append(held, o.Lock)
		}
	}
	slices.SortFunc(held, func(a, b Lock) int { return cmp.Compare(a.From, b.From) })
	rest := h.Lock
	rest.Kind = Unlock
	for _, l := range held {
		if rest.From < l.From {
			gap := rest
			gap.To = l.From - 1
			parts = append(parts, gap)
		}
		parts = append(parts, l)
		if l.To == rest.To {
			return parts
		}
		rest.From = l.To + 1
	}
	return append(parts, rest)
}

// Held splits the range of a request into what its holder has there. The gaps have the kind Unlock.
func (c *Client) Held(ino uint64, l Lock) []Lock {
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heldIn(ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l})
}

// merged extends a held lock over its holder's adjacent locks of the same kind, as fcntl(2) reports it.
func (t *lockTable) merged(ino uint64, h heldLock) Lock {
	parts := t.heldIn(ino, heldLock{h.LockHolder, Lock{To: math.MaxInt64}})
	at := slices.IndexFunc(parts, func(part Lock) bool { return part.From == h.From })
	for i := at; i >= 0 && parts[i].Kind == h.Kind; i-- {
		h.From = parts[i].From
	}
	for i := at; i < len(parts) && parts[i].Kind == h.Kind; i++ {
		h.To = parts[i].To
	}
	return h.Lock
}

// restore tells a client what a holder has in the range of a lock that it did not get. It never unlocks
// what is held, because the client's kernel would grant that to a waiting program immediately.
func (t *lockTable) restore(to *Client, ino uint64, h heldLock) {
	for _, part := range t.heldIn(ino, h) {
		err := to.o.Lock(ino, h.LockHolder, part)
		if err == ErrLocked && part.Flock { // A conversion by flock(2) gives up the old lock first, and another program took it.
			part.Kind = Unlock
			_ = to.o.Lock(ino, h.LockHolder, part) // This only closes the holder's file there.
			t.put(ino, heldLock{h.LockHolder, part})
		}
	}
}

// refuses reports whether a client's kernel has a lock in the way of h. It finds out by briefly
// taking the parts in which the holder has a weaker lock or none.
func (t *lockTable) refuses(kernel *Client, ino uint64, h heldLock) bool {
	for _, part := range t.heldIn(ino, h) {
		if part.Kind >= h.Kind {
			continue
		}
		probe := part
		probe.Kind = h.Kind
		err := kernel.o.Lock(ino, h.LockHolder, probe)
		_ = kernel.o.Lock(ino, h.LockHolder, part) // No other lock can be in the way of a weaker one.
		if err == ErrLocked {
			return true
		}
	}
	return false
}
