package offsite

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/medium"
)

var lockedAt = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

// The scheduler keeps the locks between one and one and a half times the length ahead, with few extensions.
func TestLocksAreExtendedInTime(t *testing.T) {
	for _, length := range []time.Duration{time.Hour, 30 * 24 * time.Hour, 7*24*time.Hour + time.Second, catalog.MaxLock / 3 * 2} {
		state, extensions, jobs := catalog.NewRuleLocks(length, lockedAt), 0, 0
		for now, i := lockedAt, 0; i < 2000; now, i = now.Add(length/1000), i+1 {
			if lockDue(length, state, false, now) {
				until := lockEnd(length, now)
				if jobs++; !until.Equal(state.Until) {
					extensions++
				}
				state = catalog.RuleLocks{Tried: now, Until: until}
			}
			if ahead := state.Until.Sub(now); ahead < length+length/25 || ahead > length+length/2 {
				t.Fatalf("a lock of %v ends in %v", length, ahead)
			}
		}
		if extensions > 7 || length < 365*24*time.Hour && jobs > 70 {
			t.Errorf("twice the length %v takes %d extensions in %d jobs", length, extensions, jobs)
		}
	}
}

func TestWhenLockingIsDue(t *testing.T) {
	const length = 30 * 24 * time.Hour
	until := lockEnd(length, lockedAt.Add(2*time.Hour))
	for _, c := range []struct {
		name          string
		state         catalog.RuleLocks
		idle          time.Duration
		copying, want bool
	}{
		{"a group has arrived", catalog.RuleLocks{Pending: true}, time.Second, false, true},
		{"a group is arriving", catalog.RuleLocks{Pending: true}, time.Minute, true, false},
		{"a group is slow", catalog.RuleLocks{Pending: true}, lockGather, true, true},
		{"nothing is new", catalog.RuleLocks{}, time.Hour, false, false},
		{"a job has just failed", catalog.RuleLocks{Error: "x"}, time.Minute, false, false},
		{"a job failed an hour ago", catalog.RuleLocks{Error: "x"}, time.Hour, false, true},
		{"a clock was a year ahead", catalog.RuleLocks{}, -365 * 24 * time.Hour, false, true},
	} {
		c.state.Tried, c.state.Until = lockedAt.Add(-c.idle), until
		if got := lockDue(length, c.state, c.copying, lockedAt); got != c.want {
			t.Errorf("%s: due is %v", c.name, got)
		}
	}
}

func TestNoLocksUnderWrongClocks(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		name           string
		cluster, store time.Duration
		want           error
	}{
		{"both are right", 0, time.Minute, nil},
		{"the cluster was off for a weekend", 60 * time.Hour, 60 * time.Hour, nil},
		{"the store is wrong", 0, year, atoll.ErrInvalid},
		{"the cluster is wrong", 48 * time.Hour, 0, atoll.ErrInvalid},
		{"both have jumped", 5 * year, 5 * year, atoll.ErrInvalid},
	} {
		cluster := clock.New(func() time.Time { return lockedAt.Add(c.cluster) })
		cluster.SetRecord(clock.Record{Time: lockedAt})
		if _, err := lockingTime(cluster.Read(), lockedAt.Add(c.store)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
}

func TestLocksMarkVersions(t *testing.T) {
	locked := func(number uint64, until, schedule string) medium.Version {
		props := map[string]string{medium.PropLock: "2026-01-01T00:00:00Z " + until + "T00:00:00Z", medium.PropMadeBy: schedule}
		return medium.Version{Number: number, Flags: medium.FlagLocked, Props: props}
	}
	versions := []medium.Version{locked(1, "2026-01-02", ""), locked(2, "2026-02-01", ""), locked(3, "2026-02-01", "daily")}
	marked, _ := markedVersions(versions, 0, 3, lockedAt)
	if len(marked) != 2 || marked[0].Number != 2 || markOf(marked[0], 0, lockedAt).Temporary || !markOf(marked[1], 0, lockedAt).Temporary {
		t.Errorf("marked %+v", marked)
	}

	// A schedule's versions displace only each other, and those with the longest locks stay.
	for n := range uint64(maxTemporaryMarks + 1) {
		versions = append(versions, locked(n+4, "2026-01-31", "hourly"))
	}
	marked, dropped := markedVersions(versions, 0, maxTemporaryMarks+4, lockedAt)
	if dropped != 2 || marked[0].Number != 2 || marked[1].Number != 3 || marked[2].Number != 6 {
		t.Errorf("%d dropped, and the first are %+v", dropped, marked[:3])
	}
}

func TestRuleNeedsTheCopiesOfListedVersions(t *testing.T) {
	needs := neededBy("c", "nightly")
	for _, c := range []struct {
		medium, version, rule string
		marks                 []Mark
		want                  bool
	}{
		{"c/1", "4", "nightly", []Mark{{Version: "1"}, {Version: "2"}}, true},
		{"c/1", "3", "", nil, false},
		{"c/1", "2", "earlier", nil, true},
		{"c/1", "1", "", nil, true},
		{"c/2", "1", "", nil, false},
		{"d/1", "1", "nightly", nil, false},
	} {
		stored := Copy{Meta: Metadata{Rule: c.rule, Marks: c.marks}}
		if stored.Medium, stored.Version = c.medium, c.version; needs(stored) != c.want {
			t.Errorf("%s@%s: want %v", c.medium, c.version, c.want)
		}
	}
}

func TestCanceledLockingStaysDue(t *testing.T) {
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, log, memory := t.Context(), slog.New(slog.DiscardHandler), kv.NewMemory(kv.MemoryOptions{})
	defer memory.Close()
	cat, err := catalog.Open(ctx, memory.Client("a"), log)
	ok(nil, err)
	defer cat.Close()
	ok(cat.Init(ctx, catalog.Cluster{Level: catalog.Level}))
	ok(cat.AddRemote(ctx, catalog.Remote{Name: "vault", Kind: catalog.RemoteS3}))
	rule := catalog.RemoteRule{Name: "r", Remote: "vault", Keep: "daily=1"}
	rule.Lock = time.Hour
	ok(cat.AddRemoteRule(ctx, rule))

	r := &Runner{cat: cat, opts: Options{Log: log}}
	j := &job{RemoteJob: catalog.RemoteJob{Kind: catalog.JobLock, Remote: "vault", Rule: "r", Cancel: true}}
	ok(r.updateLocks(ctx, j, func(l *catalog.RuleLocks) { l.Pending = false }))
	r.cleanUp(ctx, j, context.Canceled, false)
	if rule, err = cat.RemoteRule(ctx, "r"); err != nil || !rule.State.Locks.Pending {
		t.Errorf("the locks are %+v: %v", rule.State.Locks, err)
	}
}
