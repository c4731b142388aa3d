package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// maxRounds bounds how many snapshots one sync receives before it gets one that was made for it.
const maxRounds = 8

// SyncMirror implements MirrorService.
func (g *Manager) SyncMirror(ctx context.Context, r *atollv1.SyncMirrorRequest) (*atollv1.Mirror, error) {
	m, err := g.find(ctx, r.Name, "")
	restart := r.Restart || r.Full
	if err == nil && restart {
		m, err = g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
			m.Full = r.Full
			return requireFollower(*m)
		})
	}
	if err == nil {
		err = exceptVersions(g.sync(ctx, m, restart))
	}
	if err == nil && r.Full {
		if m, err = g.find(ctx, m.Name, m.ID); err == nil && m.Full {
			err = fmt.Errorf("mirror %q was not fetched in full; the other cluster must be its source: %w", m.Name, atoll.ErrConflict)
		}
	}
	if err != nil {
		return nil, err
	}
	return g.describeCompared(ctx, m)
}

// sync brings a follower up to date with all that the other cluster had when it was called, and records the outcome.
// With restart it does not wait for a snapshot that the source has made before.
func (g *Manager) sync(ctx context.Context, m catalog.Mirror, restart bool) error {
	if err := requireFollower(m); err != nil {
		return err
	}
	p, err := g.dialer.peerOf(m)
	if err != nil {
		g.recordOutcome(ctx, m, err)
		return err
	}
	defer p.close()
	for complete := false; err == nil && !complete; restart = false {
		begun := time.Now()
		if err = g.catchUp(ctx, m, p, restart); err == nil {
			complete, err = g.catchUpVersions(ctx, m, begun)
		}
		g.recordOutcome(ctx, m, err)
	}
	return err
}

// errVersionsMissing marks the failure of a sync that has published its snapshot.
var errVersionsMissing = errors.New("the snapshot has arrived, but not all versions")

// exceptVersions returns the error of a sync for a command. Missing versions do not fail it: the mirror's record reports them.
func exceptVersions(err error) error {
	if errors.Is(err, errVersionsMissing) {
		return nil
	}
	return err
}

// catchUpVersions receives the versions that the current snapshot lacks, which was asked for at begun. It returns
// false when the next snapshot is due or needs help, so that a long backlog does not age the mirror.
func (g *Manager) catchUpVersions(ctx context.Context, m catalog.Mirror, begun time.Time) (complete bool, err error) {
	for {
		if m, err = g.find(ctx, m.Name, m.ID); err != nil || m.Current().ID == "" || m.Role != catalog.MirrorFollower {
			return err == nil, err
		}
		count := int32(len(m.Media))
		first := rand.Int32N(count) // Each medium gets its turn, also if there is never time for all.
		all, err := eachMedium(m, func(i int32) (held, error) {
			q := &atollv1.StepMirrorRequest{Index: (first + i) % count}
			if i == 0 || time.Since(begun) < m.Interval { // Otherwise the step only says whether versions are missing.
				q.Receive = m.Current().ID
			}
			return g.step(ctx, m, q)
		})
		now, _ := g.find(ctx, m.Name, m.ID)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case now.ID == m.ID && revision(now) != revision(m):
			begun = time.Now() // Another server has published a snapshot or changed the role.
		case err != nil:
			return false, fmt.Errorf("%w: %w", errVersionsMissing, err)
		case !slices.ContainsFunc(all, held.incomplete):
			return true, nil
		case now.Pending != nil:
			if !g.awaitPending(ctx, m) {
				return false, ctx.Err()
			}
			begun = time.Now()
		case time.Since(begun) >= m.Interval:
			return false, nil
		}
	}
}

// awaitPending gives another sync some time to finish its snapshot, and reports whether it has. A fresh snapshot would
// interrupt that sync's backlog, and the two would take turns without end.
func (g *Manager) awaitPending(ctx context.Context, m catalog.Mirror) bool {
	for until := time.Now().Add(min(m.Interval, receiveTime)); retry.Sleep(ctx, firstRetry/4) == nil; {
		now, err := g.find(ctx, m.Name, m.ID)
		if err != nil || now.Pending == nil || time.Now().After(until) {
			return err == nil && now.Pending == nil
		}
	}
	return false
}

// recordOutcome notes how an attempt ended, unless it was canceled or the role has changed since.
func (g *Manager) recordOutcome(ctx context.Context, m catalog.Mirror, outcome error) {
	if ctx.Err() != nil {
		return
	}
	if errors.Is(outcome, errHasProblem) {
		outcome = nil
	}
	_, err := g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		if now.Role != m.Role || !now.Since.Equal(m.Since) {
			return nil
		}
		now.Error, now.Hint = "", api.Hint(outcome)
		if outcome != nil {
			now.Error = outcome.Error()
		}
		return nil
	})
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		g.log.Warn("state of a mirror not recorded", "mirror", m.Name, "err", err)
	}
}

func (g *Manager) catchUp(ctx context.Context, m catalog.Mirror, p *peer, restart bool) (err error) {
	for round := range maxRounds {
		if m, err = g.find(ctx, m.Name, m.ID); err != nil {
			return err
		}
		if err := requireFollower(m); err != nil {
			return err
		}
		offer, err := p.exchange(ctx, m, &atollv1.ExchangeMirrorRequest{Advance: true, Restart: restart, WantBuckets: true})
		if errors.Is(err, atoll.ErrConflict) && round < maxRounds/2 { // Another server has asked at the same time.
			continue
		}
		if err != nil {
			return err
		}
		restart = false
		if offer.Newest == "" || offer.Newest == offer.Base {
			return nil
		}
		if !worthReceiving(m, offer) {
			if current, err := g.recordConflict(ctx, m, revision(m), catalog.MirrorDiverged); err != nil || current {
				return cmp.Or(err, errBothChanged(m))
			}
			continue // Another server has received a snapshot meanwhile.
		}
		if err := g.accept(ctx, m, offer); err != nil {
			now, _ := g.find(ctx, m.Name, m.ID)
			if now.ID != m.ID {
				return err
			}
			if other := pendingID(now); other != "" && other != offer.Newest && !now.Diverged && round < maxRounds/2 {
				continue // Another server has begun another snapshot.
			}
			if now.Current().ID == m.Current().ID {
				return err
			}
			if now.Current().ID != offer.Newest { // Another server has received one that may be older.
				continue
			}
		}
		if offer.Fresh { // Otherwise the next round acknowledges the snapshot.
			if m, err = g.find(ctx, m.Name, m.ID); err == nil {
				_, err = p.exchange(ctx, m, &atollv1.ExchangeMirrorRequest{}) // This lets the source drop the base.
			}
			return err
		}
	}
	return fmt.Errorf("mirror %q keeps changing: %w", m.Name, atoll.ErrConflict)
}

func pendingID(m catalog.Mirror) string {
	if m.Pending == nil {
		return ""
	}
	return m.Pending.ID
}

// exchange completes q with the snapshots that this cluster has, and sends it to the other one.
func (p *peer) exchange(ctx context.Context, m catalog.Mirror, q *atollv1.ExchangeMirrorRequest) (*atollv1.ExchangeMirrorResponse, error) {
	q.Name, q.Id, q.Interval, q.Have = m.Name, m.ID, durationpb.New(m.Interval), snapshotIDs(m)
	offer, err := ask(ctx, p, mirrorClient.ExchangeMirror, q)
	if err != nil {
		return nil, p.explainMissing(m, err)
	}
	malformed := offer.Newest != "" && (!validID(offer.Newest) || !offer.Time.IsValid())
	unknownBase := offer.Base != "" && !slices.Contains(q.Have, offer.Base)
	if malformed || unknownBase {
		return nil, p.named(fmt.Errorf("it offers snapshot %.40q on base %.40q: %w", offer.Newest, offer.Base, atoll.ErrInvalid))
	}
	return offer, nil
}

// worthReceiving reports whether a follower takes a snapshot that it lacks. A cluster that is not
// the source qualifies only if it is ahead, or the operator has chosen it.
func worthReceiving(m catalog.Mirror, offer *atollv1.ExchangeMirrorResponse) bool {
	chosen := m.Kept != "" && m.Kept == m.Current().ID
	return offer.Role == string(catalog.MirrorSource) || offer.Base == m.Current().ID || chosen
}

// accept receives an offered snapshot and publishes it.
func (g *Manager) accept(ctx context.Context, m catalog.Mirror, offer *atollv1.ExchangeMirrorResponse) error {
	if err := g.keepEncrypted(ctx, m, offer); err != nil {
		return err
	}
	diverged, err := g.diverged(ctx, m, offer.Base)
	if err != nil {
		return err
	}
	_, err = g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		if now.Current().ID != m.Current().ID {
			return fmt.Errorf("mirror %q has changed meanwhile: %w", m.Name, atoll.ErrConflict)
		}
		now.Diverged = diverged && now.Kept != now.Current().ID // MR3
		if resumes := pendingID(*now) == offer.Newest && (now.Pending.Base == offer.Base || now.Pending.Base == ""); !resumes && !now.Diverged {
			if former := pendingID(*now); former != "" && former != offer.Newest {
				now.GivenUp = former
			}
			now.Pending = &catalog.PendingSnapshot{ID: offer.Newest, Time: offer.Time.AsTime(), Progress: make([]catalog.MirrorProgress, len(now.Media))}
			if !now.Full {
				now.Pending.Base = offer.Base
			}
		}
		diverged = now.Diverged
		return requireFollower(*now)
	})
	if err != nil {
		return err
	}
	if diverged {
		return errDiverged(m)
	}
	if former := pendingID(m); former != "" && former != offer.Newest { // The part of the former snapshot that has arrived may take up the space.
		if _, err := g.align(ctx, m); err != nil {
			return err
		}
	}
	versions, err := eachMedium(m, func(i int32) (uint64, error) {
		for {
			have, err := g.step(ctx, m, &atollv1.StepMirrorRequest{Index: i, Receive: offer.Newest})
			if number := have.number(offer.Newest); err != nil || number != 0 {
				return number, err
			}
		}
	})
	if err == nil {
		err = g.buckets.followBuckets(ctx, m, offer)
	}
	if err != nil {
		return err
	}
	_, err = g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		if err := requirePending(*now, offer.Newest); err != nil {
			return err
		}
		assertWhole(now, versions)
		now.Snapshots = []catalog.MirrorSnapshot{{ID: offer.Newest, Time: now.Pending.Time, Versions: versions}}
		now.Full = now.Full && now.Pending.Base != ""
		now.Copied, now.Bytes, now.Pending, now.Kept, now.GivenUp = now.Pending.Time, pendingBytes(*now), nil, "", ""
		if now.Conflict == catalog.MirrorDiverged {
			now.Conflict = ""
		}
		return nil
	})
	return err
}

// keepEncrypted refuses a snapshot that this cluster would store as plaintext, if the other has begun to encrypt the media.
func (g *Manager) keepEncrypted(ctx context.Context, m catalog.Mirror, offer *atollv1.ExchangeMirrorResponse) error {
	switch {
	case offer.Encrypted == nil, g.media.MediumOptions().Encrypts():
	case m.Unencrypted == nil:
		_, err := g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
			now.Unencrypted = cmp.Or(now.Unencrypted, offer.Encrypted)
			return nil
		})
		return err
	case *offer.Encrypted && !*m.Unencrypted:
		return api.WithHint(fmt.Errorf("the other cluster now encrypts media of mirror %q, and this one has no key: %w", m.Name, atoll.ErrInvalid),
			"start this cluster's servers with --key-file and encrypt the media, or create the mirror again with --unencrypted")
	}
	return nil
}

// diverged reports whether a follower's current snapshot differs from base, which the other cluster has too.
func (g *Manager) diverged(ctx context.Context, m catalog.Mirror, base string) (bool, error) {
	current := m.Current().ID
	if current == base {
		return false, nil
	}
	if base == "" {
		return true, nil
	}
	differs, err := eachMedium(m, func(i int32) (differs bool, err error) {
		was, err := g.readPages(ctx, m, int(i), base, "")
		if err != nil {
			return false, err
		}
		defer was.Close()
		is, err := g.readPages(ctx, m, int(i), current, base)
		if err != nil {
			return false, err
		}
		defer is.Close()
		differs = is.Layout() != was.Layout()
		err = is.Changes(ctx, 0, func(int64, int64, bool) bool {
			differs = true
			return false
		})
		return differs, err
	})
	return slices.Contains(differs, true), err
}

// errHasProblem marks a refusal that the mirror's problem already shows, so that it is no failed copy.
var errHasProblem = fmt.Errorf("%w", atoll.ErrConflict)

// errBothChanged refuses to choose between two followers.
func errBothChanged(m catalog.Mirror) error {
	return api.WithHint(fmt.Errorf("mirror %q has diverged, and neither cluster is its source: %w", m.Name, errHasProblem),
		fmt.Sprintf("run %q in the cluster whose data you want, then %q in the other, which keeps its own as versions",
			"atoll mirror promote "+m.Name+" --force", "atoll mirror resync "+m.Name))
}

func errDiverged(m catalog.Mirror) error {
	return api.WithHint(fmt.Errorf("mirror %q has diverged: this cluster has changes that the other one lacks: %w", m.Name, errHasProblem),
		fmt.Sprintf("to go on with the other cluster's data, run %q here, which keeps this cluster's as versions; to go on with this cluster's, run %q there, %q here, and %q there",
			"atoll mirror resync "+m.Name, "atoll mirror demote "+m.Name, "atoll mirror promote "+m.Name+" --force", "atoll mirror resync "+m.Name))
}
