package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// After a failure the leader waits firstRetry, then twice as long each time, up to lastRetry.
const (
	firstRetry = time.Second
	lastRetry  = 10 * time.Second
)

// Run looks after all mirrors while this server leads, until ctx ends.
func (g *Manager) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	running := map[string]context.CancelFunc{} // The key is the mirror's ID.
	var checked *catalog.State
	for {
		changed := g.cat.Changed()
		st, wanted := g.cat.State(), map[string]bool{}
		if g.opts.Leads() {
			for _, m := range st.Mirrors {
				wanted[m.ID] = true
				if running[m.ID] == nil {
					ctx, cancel := context.WithCancel(ctx)
					running[m.ID] = cancel
					// The loops are separate, so that a transfer or an unreachable cluster does not delay maintenance.
					wg.Go(func() { g.repeat(ctx, m, contactKey, g.contact) })
					wg.Go(func() { g.repeat(ctx, m, revision, g.watch) })
					wg.Go(func() { g.repeat(ctx, m, g.maintenanceKey, g.maintain) })
				}
			}
			if (!st.SameExceptCopies(checked) || st.RemoteCopies.Len() != checked.RemoteCopies.Len()) && g.forgetCopies(ctx, st) {
				checked = st
			}
		}
		for id, cancel := range running {
			if !wanted[id] {
				cancel()
				delete(running, id)
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// repeat calls work with a mirror's record: immediately, when key of the record changes, when the time
// that work has returned has passed since it began, and soon after a failure.
func (g *Manager) repeat(ctx context.Context, m catalog.Mirror, key func(catalog.Mirror) string, work func(context.Context, catalog.Mirror) (time.Duration, error)) {
	var done, logged string
	backoff, due := retry.NewBackoff(firstRetry, lastRetry), time.NewTimer(0)
	defer due.Stop()
	for {
		changed, now := g.cat.Changed(), g.cat.State().Mirrors[m.Name]
		if now.ID != m.ID {
			return
		}
		if key(now) == done {
			select {
			case <-changed:
				continue
			case <-due.C:
			case <-ctx.Done():
				return
			}
		}
		begun := time.Now()
		done = key(now)
		every, err := work(ctx, now)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			backoff.Reset()
			logged = ""
			due.Reset(every - time.Since(begun))
			continue
		case err.Error() != logged:
			logged = err.Error()
			g.log.Warn("mirror not up to date; retrying", "mirror", m.Name, "err", err)
		}
		due.Reset(backoff.Next())
	}
}

// contactKey returns a key that changes when the other cluster must be contacted immediately.
func contactKey(m catalog.Mirror) string { return fmt.Sprint(m.Role, m.Since, m.Interval, m.Kept) }

// contact syncs a follower.
func (g *Manager) contact(ctx context.Context, m catalog.Mirror) (time.Duration, error) {
	if m.Role != catalog.MirrorFollower {
		return m.Interval, nil
	}
	err := g.sync(ctx, m, false)
	if errors.Is(err, errVersionsMissing) && !transient(err) { // An early retry would take another snapshot and fail again.
		g.log.Warn("versions of a mirror not copied; retrying with the next snapshot", "mirror", m.Name, "err", err)
		return m.Interval, nil
	}
	return m.Interval, err
}

// maintenanceKey returns a key that changes when there may be something for maintain to do.
func (g *Manager) maintenanceKey(m catalog.Mirror) string {
	st := g.cat.State()
	remote, _ := remoteOf(st, m)
	_, commanded := st.Processes[m.Process]
	return fmt.Sprint(contactKey(m), commanded, m.Snapshots, m.Copied, m.Error, remote.Name)
}

// maintain finishes or rolls back what commands have left, deletes versions that are not needed, and
// reports the age of the copy.
func (g *Manager) maintain(ctx context.Context, m catalog.Mirror) (time.Duration, error) {
	if m.Role == catalog.MirrorSource || m.Role == catalog.MirrorFollower {
		return changeLimit, errors.Join(g.report(ctx, m), g.tidy(ctx, m))
	}
	if _, alive := g.cat.State().Processes[m.Process]; alive && time.Since(m.Since) < 2*changeLimit {
		return DefaultInterval, nil
	}
	if m.Role == catalog.MirrorRemoving {
		return DefaultInterval, g.remove(ctx, m)
	}
	return DefaultInterval, g.rollBack(ctx, m, m.Command)
}

// tidy aligns the media. If they lack the record's current snapshot, because the catalog was restored
// from a backup, the record gets those that they have.
func (g *Manager) tidy(ctx context.Context, m catalog.Mirror) error {
	all, err := g.align(ctx, m)
	current := m.Current().ID
	if err != nil || !slices.ContainsFunc(all, func(have held) bool { return have.number(current) == 0 }) {
		return err
	}
	whole := wholeSnapshots(all)
	if current == "" && (m.Role != catalog.MirrorFollower || len(whole) == 0) {
		return nil
	}
	_, err = g.cat.UpdateMirror(ctx, m, func(now *catalog.Mirror) error {
		if now.Current().ID != current || now.Role != m.Role {
			return nil
		}
		now.Snapshots = whole
		if requirePending(*now, now.Current().ID) == nil { // The pending snapshot has just arrived.
			now.Copied, now.Bytes = now.Pending.Time, pendingBytes(*now)
		}
		now.Pending = nil
		return nil
	})
	return err
}

// wholeSnapshots returns the snapshots of which every medium has a version, oldest first.
func wholeSnapshots(all []held) (out []catalog.MirrorSnapshot) {
	for _, v := range all[0] {
		s := catalog.MirrorSnapshot{ID: v.Snapshot, Time: v.Time.AsTime()}
		for _, have := range all {
			s.Versions = append(s.Versions, have.number(s.ID))
		}
		if !slices.Contains(s.Versions, 0) {
			out = append(out, s)
		}
	}
	return out
}

// report keeps the records from which status, metrics and the console show the age of each medium's copy.
func (g *Manager) report(ctx context.Context, m catalog.Mirror) error {
	remote, ok := remoteOf(g.cat.State(), m)
	if !ok {
		return nil
	}
	problem := m.Error
	if m.Hint != "" {
		problem = fmt.Sprintf("%s; see %q", m.Error, "atoll mirror ls "+m.Name)
	}
	for i, id := range m.Media {
		rec, err := g.member(ctx, m, i)
		if err != nil {
			return err
		}
		_, err = g.cat.UpdateRemoteCopy(ctx, rec, remote.Name, func(c *catalog.RemoteCopy) {
			c.Interval, c.Error = m.Interval, problem
			if c.Since.IsZero() {
				c.Since = time.Now().UTC()
			}
			if !c.Last.Time.Equal(m.Copied) && len(m.Snapshots) > 0 {
				c.Last = catalog.GoodCopy{Version: m.VersionOf(m.Snapshots[0], id), Time: m.Copied, Finished: time.Now().UTC(), Bytes: m.Bytes}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// forgetCopies removes the reports about media that are in no mirror with that remote any more.
func (g *Manager) forgetCopies(ctx context.Context, st *catalog.State) (done bool) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(st.Remotes)), func(r catalog.Remote) bool { return r.Kind == catalog.RemoteCluster }) {
		return true
	}
	var remotes map[atoll.MediumID]string
	for k := range st.RemoteCopies.All() {
		if st.Remotes[k.Remote].Kind != catalog.RemoteCluster {
			continue
		}
		if remotes == nil {
			remotes = map[atoll.MediumID]string{}
			for _, m := range st.Mirrors {
				remote, _ := remoteOf(st, m)
				for _, id := range m.Media {
					remotes[id] = remote.Name
				}
			}
		}
		if remotes[k.Medium] != k.Remote && g.cat.RemoveRemoteCopy(ctx, k) != nil {
			return false // A later change of the catalog tries again.
		}
	}
	return true
}
