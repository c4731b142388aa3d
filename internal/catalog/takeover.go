package catalog

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// etcd may revoke a lease that has just been renewed, so the end of a session does not prove that
// its process has stopped serving. A renewal counts only if it then reads the process's record and
// finds it unchallenged (K4). The process has therefore stopped atoll.LeaseUse after its record
// was removed, or after a challenge that it never answered, and a successor waits until then (K8).

// maxEndedSessions bounds sessionEnds. Forgetting a session only makes a successor wait again.
const maxEndedSessions = 4096

// sessionEnds remembers from when ended sessions are certain to be invalid, by the local clock.
type sessionEnds struct {
	mu   sync.Mutex
	ends map[string]sessionEnd // The key is that of the process's record.
}

type sessionEnd struct {
	invalidFrom time.Time
	stopped     bool // The process is known to serve nothing under the session.
}

// add notes a session that began no successful renewal after the given time, and returns all
// that is known of it.
func (s *sessionEnds) add(key string, lastRenewal time.Time, stopped bool) sessionEnd {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ends == nil {
		s.ends = map[string]sessionEnd{}
	}
	end, known := s.ends[key]
	if !known && len(s.ends) >= maxEndedSessions {
		maps.DeleteFunc(s.ends, func(_ string, e sessionEnd) bool { return time.Since(e.invalidFrom) > 0 })
	}
	if from := lastRenewal.Add(atoll.TakeoverWait); !known || from.Before(end.invalidFrom) {
		end.invalidFrom = from
	}
	end.stopped = end.stopped || stopped
	s.ends[key] = end
	return end
}

// observe notes an event of the watch. challenged holds the times of unanswered challenges; it
// must not outlive the watch, because an answer could be missed between two watches.
func (s *sessionEnds) observe(ev KeyEvent, challenged map[string]time.Time) {
	if !strings.HasPrefix(ev.Key, processPrefix) {
		return
	}
	since, unanswered := challenged[ev.Key]
	if !unanswered {
		since = time.Now()
	}
	delete(challenged, ev.Key)
	var p Process
	if ev.Deleted {
		s.add(ev.Key, since, false)
	} else if decode(ev.KeyValue, &p) == nil && p.Challenged {
		challenged[ev.Key] = since
	}
}

// awaitPrimaryEnd returns once the primary that a head names can no longer answer for the medium.
// It returns ErrBusy while that primary has its session.
func (c *Sessions) awaitPrimaryEnd(ctx context.Context, h Head, kind MediumKind) error {
	key := processKey(h.Process)
	got, err := c.read(ctx, key)
	if err != nil {
		return err
	}
	if got[0].Mod != 0 {
		return busy(h.Process, got[0])
	}
	if h.Clean { // The process was a successor that never opened the medium.
		return nil
	}
	for {
		changed := c.Changed() // The watch may yet bring an earlier challenge.
		end := c.ends.add(key, time.Now(), false)
		wait := time.Until(end.invalidFrom)
		// A mount's kernel answers from its cache even after the process has stopped.
		if wait <= 0 || end.stopped && kind != KindFS {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
			return fmt.Errorf("wait until the previous primary has stopped serving: %w", atoll.ErrTimeout)
		}
	}
}

// Challenge marks the record of a process that seems to be dead. A live process removes the mark
// at its next renewal. For a dead one, a successor's wait starts now and not when the lease ends.
// Challenge does nothing to a process whose release does not answer challenges.
// After a success, a record without the mark in State proves an answer. So Challenge fails if the
// process has ended, or if the watch is late.
func (c *Sessions) Challenge(ctx context.Context, id atoll.UUID) error {
	ctx, done := bound(ctx)
	defer done()
	key := processKey(id)
	// rev is that of the challenged record, and 0 for a process that does not answer challenges.
	rev, err := retryRacesFor(func() (int64, error) {
		got, err := c.read(ctx, key)
		if err != nil {
			return 0, err
		}
		if got[0].Mod == 0 {
			return 0, atoll.ErrNotExist
		}
		var p Process
		if err := decode(got[0], &p); err != nil || !p.Probes {
			return 0, err
		}
		if p.Challenged {
			return got[0].Mod, nil
		}
		p.Challenged = true
		w := c.mark()
		res, err := c.apply(ctx, w, Txn{
			If:   []Cmp{{Key: key, Rev: got[0].Mod}},
			Then: []Op{{Key: key, Value: encode(w, p), Lease: got[0].Lease}},
			Read: []string{key},
		})
		return res.Rev, err
	})
	if rev == 0 {
		return wrapf(err, "challenge process %v", id)
	}
	return c.awaitChallenge(ctx, rev)
}

func (c *Sessions) awaitChallenge(ctx context.Context, rev int64) error {
	c.await(ctx, rev)
	if c.State().Rev < rev {
		return fmt.Errorf("wait for the watch to show a challenge: %w", atoll.ErrTimeout)
	}
	return nil
}

// confirm returns nil if the process's record stood unchallenged at some moment during the call,
// and ErrNotExist if the record is gone.
func (s *Session) confirm(ctx context.Context) error {
	record, err := s.c.kv.Get(ctx, processKey(s.proc.ID))
	if err != nil {
		return err
	}
	var p Process
	if err := decode(record, &p); err != nil || !p.Challenged {
		return err
	}
	return s.record(ctx, func(*Process) {})
}
