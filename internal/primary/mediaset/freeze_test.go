package mediaset

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// hookedEngine calls before at the start of each freeze.
type hookedEngine struct {
	Engine
	before func()
}

func (e hookedEngine) Freeze(ctx context.Context, fn func(context.Context) error) error {
	e.before()
	return e.Engine.Freeze(ctx, fn)
}

func (o *Handle) beforeFreeze(fn func()) {
	o.slot.mu.Lock()
	defer o.slot.mu.Unlock()
	o.slot.engine = hookedEngine{o.slot.engine, fn}
}

// group opens a database, a file system and a volume, and a medium named "strict" that needs all three nodes and freezes last.
func (s *testServer) group(strict catalog.MediumKind) (healthy []*Handle, last *Handle) {
	var all []*Handle
	for i, kind := range []catalog.MediumKind{catalog.KindDB, catalog.KindFS, catalog.KindVolume, strict} {
		rec := catalog.Medium{
			ID: atoll.MediumID(i + 1), Name: string(kind), Kind: kind, Owner: catalog.Root, Size: atoll.MaxVolumeSize, Policy: catalog.Policy{Replicas: 3, Segment: 1024},
		}
		if i == 3 {
			rec.Name = "strict"
			s.want(settings.Change(&rec, func(s *settings.Settings) { s.MinReplicas = 3 }), nil)
		}
		rec, err := medium.Create(s.t.Context(), s.MediumOptions(), rec)
		s.want(err, nil)
		all = append(all, s.acquire(rec))
	}
	synctest.Wait() // A database's first sweep would otherwise wait for a freeze on a mutex, which stops the clock.
	return all[:3:3], all[3]
}

// snapshotWithin returns what a snapshot without a deadline returns, and stops the test if that takes longer than limit.
func (s *testServer) snapshotWithin(limit time.Duration, media []*Handle, hold func(context.Context) error) ([]medium.Version, error) {
	s.t.Helper()
	var made []medium.Version
	done := make(chan error, 1)
	go func() {
		var err error
		made, err = BackUp(s.t.Context(), media, make([]volume.BackupOptions, len(media)), hold)
		done <- err
	}()
	select {
	case err := <-done:
		return made, err
	case <-time.After(limit):
		s.process.Defer(func() { <-done }) // A close that waited for the engines' locks would stop the clock.
		s.t.Fatalf("a snapshot of %d media has not ended after %v", len(media), limit)
		return nil, nil
	}
}

// A medium that falls below its minimum, at whichever point of a snapshot, fails the snapshot and holds up no other.
func TestSnapshotGivesUpOnMediumBelowMinimum(t *testing.T) {
	for _, kind := range []catalog.MediumKind{catalog.KindDB, catalog.KindFS, catalog.KindVolume} {
		for _, when := range []string{"freezing", "frozen"} {
			t.Run(fmt.Sprintf("%s/%s", kind, when), func(t *testing.T) {
				simulate(t, func(ctx context.Context, s *testServer) { testSnapshotBelowMinimum(ctx, s, kind, when) })
			})
		}
	}
}

func testSnapshotBelowMinimum(ctx context.Context, s *testServer, kind catalog.MediumKind, when string) {
	const soon = 5 * time.Second
	healthy, strict := s.group(kind)
	all, node := append(healthy, strict), s.cluster.IDs()[0]
	s.write(healthy[2], 'a')
	_, err := s.snapshotWithin(soon, all, nil)
	s.want(err, nil)

	kill, restart := sync.OnceFunc(func() { s.cluster.Kill(node) }), sync.OnceFunc(func() { s.cluster.Restart(node) })
	defer restart()
	var hold func(context.Context) error
	freezes := 0
	healthy[1].beforeFreeze(func() {
		if freezes++; when == "freezing" {
			kill()
		}
	})
	if when == "frozen" {
		hold = func(context.Context) error {
			kill()
			return nil
		}
	}
	for range 2 { // The second snapshot finds the medium waiting, and freezes nothing.
		_, err = s.snapshotWithin(soon, all, hold)
		s.want(err, atoll.ErrUnavailable)
		s.check(strings.Contains(err.Error(), `"strict"`), "the error does not name the medium: "+err.Error())
		s.check(freezes == 1, "the file system was not frozen exactly once")
	}
	for _, o := range healthy {
		s.check(len(naming.Visible(o.State())) == 1, o.name+" has a version of a snapshot that failed")
	}
	s.write(healthy[2], 'b')
	_, err = s.snapshotWithin(soon, healthy, nil)
	s.want(err, nil)

	restart()
	s.want(Poll(ctx, strict, func() bool { return !strict.medium.BelowMinimum() }), nil)
	_, err = s.snapshotWithin(soon, all, nil)
	s.want(err, nil)
	s.wantLetter(healthy[2].Volume(), 'b')
	for _, o := range all {
		s.want(o.slot.Check(ctx), nil)
		o.Release()
		s.check(s.CloseID(ctx, o.id), o.name+" is still in use")
	}
}

// An engine that hangs for any other reason holds up the others until the limit.
func TestSnapshotGivesUpOnHangingEngine(t *testing.T) {
	simulate(t, func(_ context.Context, s *testServer) {
		healthy, last := s.group(catalog.KindDB)
		resume := make(chan struct{})
		defer close(resume)
		last.beforeFreeze(func() { <-resume })
		_, err := s.snapshotWithin(16*time.Second, append(healthy, last), nil)
		s.want(err, atoll.ErrTimeout)
		s.check(strings.Contains(err.Error(), `"strict"`), "the error does not name the medium: "+err.Error())
		_, err = s.snapshotWithin(time.Second, healthy, nil)
		s.want(err, nil)
	})
}
