package quota

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// A medium may have a quota, and a user one for all media that are theirs. What
// counts is one copy of what the working state and all versions refer to; so
// overwriting takes nothing more, unless a version keeps what was there. The primary
// of a medium counts, reports to the catalog, and learns from there what the user's
// other media take. When a quota is used up, what takes more space is refused;
// reading, deleting and discarding go on.

const (
	// tallyEvery is how often a server counts what its open media take and asks
	// for the quotas.
	tallyEvery = 5 * time.Second
	// dbEvery is how often databases hear whether there is space, and dbMinFree what has
	// to be left, for what they write until they hear it.
	dbEvery   = time.Second
	dbMinFree = 4 << 20
	// tallySum is for how long a medium is full without being counted again.
	tallySum = time.Second / 2
	// tallyLimit bounds the wait for a checkpoint.
	tallyLimit = 10 * time.Second
	// A change of what a medium takes is reported immediately if it is as much as this, or
	// this part of all; a smaller one when it has come to rest.
	tallyBytes = 16 << 20
	tallyPart  = 64
	// maxRecounts bounds the attempts of Recount.
	maxRecounts = 16
)

// Account is how much more may be written to an open medium. What is newer than
// the last checkpoint counts in full, also where it replaced something; so before
// anything is refused there is a checkpoint, which gives the exact figure.
type Account struct {
	service  *Service
	handle   *mediaset.Handle
	throttle *qos.Throttle

	takes func() (exact, since int64) // as of the last checkpoint, and what was written since
	sum   func(context.Context) error // makes a checkpoint

	bound    atomic.Bool   // there is a quota
	left     atomic.Int64  // until it is counted again
	lock     chan struct{} // held while counting; also guards the fields below
	full     error         // why nothing may be written
	until    time.Time     // for so long full stands
	name     string
	own      int64 // the medium's quota, 0: none
	user     string
	users    int64 // the user's quota, 0: none
	other    int64 // what the user's other media take
	reported int64 // what the catalog knows of this one, -1: nothing
	seen     int64 // at the last tally

	versions versionSpace
}

// NewAccount begins with the medium's own quota; that of its user comes with the
// first tally.
func (s *Service) NewAccount(o *mediaset.Handle) mediaset.Quota {
	rec := o.Medium().Info()
	a := &Account{
		service: s, handle: o, throttle: qos.New(),
		takes: func() (int64, int64) { return o.Medium().LiveBytes(), o.Volume().Stats().LogBytes },
		sum:   o.Volume().Checkpoint, lock: make(chan struct{}, 1), reported: -1,
		name: rec.Name, own: settings.Of(rec).Quota,
	}
	a.bound.Store(a.own > 0)
	a.ApplyLimits(rec)
	return a
}

// Reserve asks for n bytes. ErrNoSpace says whose quota is used up.
func (a *Account) Reserve(ctx context.Context, n int64) error {
	if !a.bound.Load() || a.left.Add(-n) >= 0 {
		return nil
	}
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
		return a.count(ctx)
	case <-ctx.Done():
		return fmt.Errorf("compute the usage of %q: %w", a.name, atoll.ErrTimeout)
	}
}

// Space implements mediaset.Quota.
func (a *Account) Space() (total, free int64) {
	total, free = math.MaxInt64/2, math.MaxInt64/2
	if !a.bound.Load() {
		return total, free
	}
	ctx, done := context.WithTimeout(context.Background(), tallyLimit)
	defer done()
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
	case <-ctx.Done():
		return total, 0 // who counts has not come to an end: it is not known to fit
	}
	if a.count(ctx) != nil {
		free = 0
	}
	for _, q := range []int64{a.own, a.users} {
		if q > 0 {
			total = min(total, q)
		}
	}
	return total, max(0, min(free, a.left.Load()))
}

// count finds out what is left. The caller holds the lock.
func (a *Account) count(ctx context.Context) error {
	if time.Now().Before(a.until) {
		return a.full
	}
	exact, since := a.takes()
	left, full := a.over(exact + since)
	if full != nil && since > 0 {
		if err := a.sum(ctx); err != nil {
			return err
		}
		exact, _ = a.takes()
		left, full = a.over(exact)
		if full == nil {
			left = max(left, tallyBytes) // or whoever overwrites would wait for one after the other
		}
	}
	a.full = full
	if full != nil {
		a.until = time.Now().Add(tallySum)
	}
	a.left.Store(left)
	a.bound.Store(a.own > 0 || a.users > 0)
	return full
}

// over compares what the medium takes with the quotas. The caller holds the lock.
func (a *Account) over(live int64) (left int64, full error) {
	left = math.MaxInt64
	if a.own > 0 {
		left = a.own - live
		if left <= 0 {
			full = fmt.Errorf("the quota of %q, %d bytes, is used up: %w", a.name, a.own, atoll.ErrNoSpace)
		}
	}
	if l := a.users - a.other - live; a.users > 0 && l < left {
		left = l
		if l <= 0 {
			full = fmt.Errorf("the quota of user %q, %d bytes, is used up: %w", a.user, a.users, atoll.ErrNoSpace)
		}
	}
	return left, full
}

// Run counts what open media take, until ctx ends. Its two steps share a goroutine: notifyDatabases would
// take a database for full while UpdateAll has its account and waits for a slow catalog.
func (s *Service) Run(ctx context.Context, jobs *periodic.Runner) {
	tally, notify := time.Tick(tallyEvery), time.Tick(dbEvery)
	for {
		select {
		case <-ctx.Done():
			return
		case <-notify:
			s.notifyDatabases()
		case <-tally:
			_ = jobs.Run(ctx, periodic.Job{Name: "count the use of quotas", Timeout: time.Minute, Run: s.UpdateAll}) // Run logs the error.
		}
	}
}

// notifyDatabases notifies open databases whether their quotas are used up. They cannot
// wait for a count before each change.
func (s *Service) notifyDatabases() {
	for _, o := range s.opts.Handles() {
		Of(o).NotifyEngine()
	}
}

// NotifyEngine implements mediaset.Quota.
func (a *Account) NotifyEngine() {
	if d, ok := a.handle.Slot().Engine().(*db.DB); ok {
		_, free := a.Space()
		d.SetFull(free < dbMinFree)
	}
}

// UpdateAll brings the accounts of all open media up to date.
func (s *Service) UpdateAll(ctx context.Context) error {
	users := map[string]*holdings{}
	var errs []error
	open := s.opts.Handles()
	ids := make([]atoll.MediumID, len(open))
	for i, o := range open {
		ids[i] = o.ID()
	}
	recs, err := s.cat.MediaOf(ctx, ids)
	if err != nil {
		return err
	}
	for _, o := range open {
		if rec, is := recs[o.ID()]; is {
			errs = append(errs, s.tallyOne(ctx, o, rec, users))
		}
	}
	return errors.Join(errs...)
}

// Recount implements mediaset.Quota. It retries if the medium's record changes meanwhile.
func (a *Account) Recount(ctx context.Context) (used int64, err error) {
	used, _ = a.takes()
	for try := 1; ; try++ {
		rec, err := a.service.cat.Medium(ctx, a.handle.ID())
		if err == nil {
			err = a.service.tallyOne(ctx, a.handle, rec, map[string]*holdings{})
		}
		if !errors.Is(err, atoll.ErrConflict) || try == maxRecounts {
			return used, err
		}
	}
}

// holdings is what a user has.
type holdings struct {
	quota int64
	media map[atoll.MediumID]int64 // nil where there is no quota
}

// tallyOne brings the account of a medium, whose record is rec, up to date.
func (s *Service) tallyOne(ctx context.Context, o *mediaset.Handle, rec catalog.Medium, users map[string]*holdings) error {
	a := Of(o)
	select {
	case a.lock <- struct{}{}:
		defer func() { <-a.lock }()
	case <-ctx.Done():
		return fmt.Errorf("compute the usage of %q: %w", rec.Name, atoll.ErrTimeout)
	}
	exact, since := a.takes()
	live := exact + since
	drift := max(live-a.reported, a.reported-live)
	stable := drift > 0 && live == a.seen
	if a.versions.update(o, exact, since) || a.reported < 0 || drift >= max(tallyBytes, live/tallyPart) || stable {
		if err := s.cat.ReportUsage(ctx, rec, catalog.Usage{Bytes: live, VersionBytes: a.versions.bytes}); err != nil {
			return err
		}
		a.reported, a.versions.reported = live, a.versions.bytes
	}
	a.seen = live
	h := users[rec.Owner]
	if h == nil {
		var err error
		if h, err = s.holdings(ctx, rec.Owner); err != nil {
			return err
		}
		users[rec.Owner] = h
	}
	a.other = 0
	for id, n := range h.media {
		if id != o.ID() {
			a.other += n
		}
	}
	a.name, a.own, a.user, a.users, a.until = rec.Name, settings.Of(rec).Quota, rec.Owner, h.quota, time.Time{}
	if rec.RestoredFrom != "" && settings.Incomplete.Of(rec) != "" {
		a.users = 0 // A restore must succeed although its owner was over quota, or had clones that shared data.
	}
	if err := a.count(ctx); err != nil && !errors.Is(err, atoll.ErrNoSpace) {
		return err
	}
	return nil
}

// holdings asks the catalog for a user's quota, and if there is one for what it
// counts.
func (s *Service) holdings(ctx context.Context, user string) (*holdings, error) {
	u, err := s.cat.User(ctx, user)
	if errors.Is(err, atoll.ErrNotExist) {
		return &holdings{}, nil
	}
	h := &holdings{quota: u.Quota}
	if err == nil && u.Quota > 0 {
		h.media, err = s.cat.Usages(ctx, user)
	}
	return h, err
}
