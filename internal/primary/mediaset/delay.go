package mediaset

import "github.com/atollstore/atoll/internal/base/atoll"

// DelayOpening makes Acquire wait, instead of opening a medium, until resume is called. A caller
// that closes a medium to rename or remove it thus keeps it closed until the catalog has changed.
func (v *Set) DelayOpening(id atoll.MediumID) (resume func()) {
	resumed := make(chan struct{})
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.delays[resumed] = id
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.mu.delays, resumed)
		close(resumed)
	}
}

// delayOf returns a channel that is closed when a delay of the medium ends, or nil if it has none.
// The caller holds v.mu.
func (v *Set) delayOf(id atoll.MediumID) <-chan struct{} {
	for resumed, delayed := range v.mu.delays {
		if delayed == id {
			return resumed
		}
	}
	return nil
}

// TryReserve makes Acquire wait until end is called, also once the medium is closed, if the caller is its only
// user. What the caller then finds still holds when it removes the medium. If there are other users, TryReserve
// asks those to leave that have no client, and returns false.
func (o *Handle) TryReserve() (end func(), ok bool) {
	v := o.set
	resume := v.DelayOpening(o.id)
	v.mu.Lock()
	if ok = o.refs == 1 && o.Import() == nil && v.mu.open[o.id] == o; ok {
		o.reserved = true
	} else {
		v.askToLeave(o)
	}
	v.mu.Unlock()
	if !ok {
		resume()
		return nil, false
	}
	return func() {
		v.mu.Lock()
		o.reserved = false
		v.mu.Unlock()
		resume()
	}, true
}
