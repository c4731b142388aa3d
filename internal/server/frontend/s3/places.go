package s3

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/route"
)

// place is where a bucket was found: open here, or at another server. Requests share it for a moment.
type place struct {
	local  *route.Local
	files  *fs.Client
	remote *route.Remote

	id    atoll.MediumID
	found time.Time
	// places.mu guards these fields. Being listed counts as a user, and idle says that there is no other.
	users int
	idle  bool
}

// setIdle tells the medium whether a handover has to wait for the place.
func (p *place) setIdle(idle bool) {
	switch {
	case p.local == nil || idle == p.idle:
	case idle:
		p.local.Open.Follow(1)
	default:
		p.local.Open.Follow(-1)
	}
	p.idle = idle
}

// usable reports whether a listed place may serve another request.
func (p *place) usable(now time.Time) bool {
	if p.local != nil {
		select {
		case <-p.local.Ended:
			return false
		default:
		}
	}
	return now.Sub(p.found) < atoll.S3CacheTime
}

// places holds the working states of buckets that were used a moment ago.
type places struct {
	wanted, listedOne chan struct{} // These wake releaseUntil.

	mu       sync.Mutex
	listed   map[atoll.MediumID]*place
	requests map[atoll.MediumID]int
	deleting map[atoll.MediumID]bool
}

func (all *places) init() {
	all.wanted, all.listedOne = make(chan struct{}, 1), make(chan struct{}, 1)
	all.listed, all.requests, all.deleting = map[atoll.MediumID]*place{}, map[atoll.MediumID]int{}, map[atoll.MediumID]bool{}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// enter begins a request, at a listed place or at one from open.
func (all *places) enter(b gateway.Bucket, open func() (*place, error)) (*place, error) {
	all.mu.Lock()
	now := time.Now()
	if all.deleting[b.ID] {
		all.mu.Unlock()
		return nil, fmt.Errorf("bucket %q is being deleted: %w", b.Name, atoll.ErrUnavailable)
	}
	all.requests[b.ID]++
	if p := all.listed[b.ID]; p != nil && b.Version == "" && p.usable(now) {
		p.users++
		p.setIdle(false)
		all.mu.Unlock()
		return p, nil
	}
	all.mu.Unlock()
	p, err := open()
	if err != nil {
		all.leave(&place{id: b.ID, users: 1}, false)
		return nil, err
	}
	p.id, p.found, p.users = b.ID, now, 1
	if p.local != nil && p.local.Open == nil { // A version or a mirror may stand for other contents the next time.
		return p, nil
	}
	all.mu.Lock()
	old := all.listed[b.ID]
	all.listed[b.ID] = p
	p.users++
	all.mu.Unlock()
	all.drop(old)
	signal(all.listedOne)
	return p, nil
}

// leave ends a request.
func (all *places) leave(p *place, stale bool) {
	all.mu.Lock()
	all.requests[p.id]--
	if all.requests[p.id] == 0 {
		delete(all.requests, p.id)
	}
	if stale && all.listed[p.id] == p {
		delete(all.listed, p.id)
		p.users--
	}
	all.mu.Unlock()
	all.drop(p)
}

// drop takes a user from a place, which may be nil, and closes it after the last.
func (all *places) drop(p *place) {
	if p == nil {
		return
	}
	all.mu.Lock()
	p.users--
	p.setIdle(p.users == 1 && all.listed[p.id] == p)
	last := p.users == 0
	all.mu.Unlock()
	if last && p.local != nil {
		p.files.Close()
		p.local.Leave()
	}
}

// exclude refuses new requests for a bucket until end is called. others counts those under way besides the caller's.
func (all *places) exclude(b gateway.Bucket) (others func() int, end func(), err error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.deleting[b.ID] {
		return nil, nil, fmt.Errorf("bucket %q is being deleted: %w", b.Name, atoll.ErrBusy)
	}
	all.deleting[b.ID] = true
	others = func() int {
		all.mu.Lock()
		defer all.mu.Unlock()
		return all.requests[b.ID] - 1
	}
	return others, func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.deleting, b.ID)
	}, nil
}

// askToRelease has all places unlisted soon. It does not block.
func (all *places) askToRelease() { signal(all.wanted) }

// release unlists the places that are not usable at a time, or all for the zero time. It reports whether any remain.
func (all *places) release(now time.Time) (remain bool) {
	var old []*place
	all.mu.Lock()
	for id, p := range all.listed {
		if now.IsZero() || !p.usable(now) {
			old = append(old, p)
			delete(all.listed, id)
		}
	}
	remain = len(all.listed) > 0
	all.mu.Unlock()
	for _, p := range old {
		all.drop(p)
	}
	return remain
}

// releaseUntil lets go of buckets that are no longer used, until ctx ends. It sleeps while there are none.
func (all *places) releaseUntil(ctx context.Context) {
	var tick <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-all.wanted:
			all.release(time.Time{})
		case <-all.listedOne:
			if tick == nil {
				tick = time.After(atoll.S3CacheTime)
			}
		case <-tick:
			tick = nil
			if all.release(time.Now()) {
				tick = time.After(atoll.S3CacheTime)
			}
		}
	}
}
