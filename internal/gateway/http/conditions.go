package http

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// All requests for a file system come to the one gateway that has it open. They take turns
// at a name, so that none comes between the look at another's conditions and its change.

// spot is a name in a directory of a file system.
type spot struct {
	f    *fs.FS
	dir  uint64
	name string
}

// turns are the names that requests are changing just now.
type turns struct {
	mu    sync.Mutex
	taken map[spot]chan struct{} // closed when that request is done
}

// take takes all names or none; then it returns what to wait for.
func (t *turns) take(spots []spot) (leave func(), wait <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range spots {
		if other := t.taken[s]; other != nil {
			return nil, other
		}
	}
	done := make(chan struct{})
	for _, s := range spots {
		t.taken[s] = done
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, s := range spots {
			delete(t.taken, s)
		}
		close(done)
	}, nil
}

// alone calls fn while no other request changes what is at the places.
func (q *request) alone(fn func() error, places ...place) error {
	var spots []spot
	for _, p := range places {
		spots = append(spots, spot{q.f, p.dir, p.name})
	}
	for late := time.After(idle); ; {
		leave, wait := q.turns.take(spots)
		if leave != nil {
			defer leave()
			return fn()
		}
		select {
		case <-wait:
		case <-late:
			return fmt.Errorf("another request is changing it: %w", atoll.ErrBusy)
		case <-q.ctx.Done():
			return q.ctx.Err()
		}
	}
}

// change is alone for the request's own path: p is brought up to date, and fn is called if
// the conditions hold for that.
func (q *request) change(p *place, fn func() error, others ...place) error {
	return q.alone(func() error {
		if err := q.again(p); err != nil {
			return err
		}
		return fn()
	}, append(others, *p)...)
}

// again looks what is at a place now, and checks the conditions.
func (q *request) again(p *place) (err error) {
	if p.name == "" {
		p.attr, err = q.c.Attr(fs.Root)
	} else {
		p.attr, err = q.c.Lookup(p.dir, p.name)
	}
	if p.got = err == nil; !p.got && err != fs.ErrNotExist {
		return err
	}
	if err := q.checkLocks(q.id, q); err != nil {
		return err
	}
	return q.expects(*p)
}

// conditional tells whether the request has conditions.
func (q *request) conditional() bool {
	return cmp.Or(q.r.Header.Get("If-Match"), q.r.Header.Get("If-None-Match")) != ""
}

// expects checks the conditions of a change.
func (q *request) expects(p place) error {
	match, none := q.r.Header.Get("If-Match"), q.r.Header.Get("If-None-Match")
	tag := ""
	if p.got {
		tag = etag(&p.attr)
	}
	switch {
	case match != "" && (tag == "" || match != "*" && !strings.Contains(match, tag)):
		return fmt.Errorf("does not match If-Match: %w", atoll.ErrConflict)
	case none != "" && tag != "" && (none == "*" || strings.Contains(none, tag)):
		return fmt.Errorf("is there already: %w", atoll.ErrConflict)
	}
	return nil
}

// matched returns the state of a file whose entity tag the request has named, or nil. Mounts take no turns, so the file
// system must check it again as it makes the change.
func (q *request) matched(p *place) *fs.Attr {
	if p.got && strings.Contains(q.r.Header.Get("If-Match")+q.r.Header.Get("If"), etag(&p.attr)) {
		return &p.attr
	}
	return nil
}

// changedSince turns the failure of that second check into a failed condition.
func changedSince(seen *fs.Attr, err error) error {
	if seen != nil && err == fs.ErrStale {
		return fmt.Errorf("was changed meanwhile: %w", atoll.ErrConflict)
	}
	return err
}
