package db_test

import (
	"errors"
	"fmt"
	"sort"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// fixedSpace is a store that reports a given amount of free space.
type fixedSpace struct {
	volume.Store
	free atomic.Int64
}

func (s *fixedSpace) Room() medium.Room {
	r := s.Store.Room()
	r.Total, r.Available, r.Open = 1<<40, s.free.Load(), 0
	return r
}

// onOffload is a scheduler that calls itself before each offloaded work.
type onOffload func()

func (onOffload) Yield()                  {}
func (fn onOffload) Offload(work func())  { fn(); work() }
func (onOffload) Patience() time.Duration { return time.Hour }

// A removal that rewrites its key reserves the space for that, and is refused for space if there is none.
func TestRefillNeedsSpace(t *testing.T) {
	const n, staying, size, plenty = 3000, 1000, 500, 1 << 30
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		o := c.Owner("a")
		store := &fixedSpace{Store: volume.OnMedium(o.Open(o.Create("db", 1024).ID))}
		store.free.Store(plenty)
		vol, err := volume.Open(ctx, store, volume.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer vol.Abort()
		d, err := db.Open(ctx, vol, db.Options{MaxUnitBytes: 512 << 10})
		if err == nil {
			defer d.Abort()
			err = d.Prepare()
		}
		if err != nil {
			t.Fatal(err)
		}
		tx := d.Enter()
		for i := range n {
			tx.ZPut(b("z"), fmt.Appendf(nil, "%0*d", size, i), 1, 0)
		}
		if err := d.Sync(ctx, tx.Leave()); err != nil {
			t.Fatal(err)
		}
		free := func() int { return sort.Search(plenty, func(n int) bool { return !vol.HasSpace(int64(n)) }) }
		remove := func(space int64, s onOffload) error {
			store.free.Store(space)
			time.Sleep(time.Minute) // The volume notices the change.
			return d.Update(ctx, func(tx *db.Tx) error {
				s()
				tx.SetScheduler(s)
				_, err := tx.ZRemRanks(b("z"), staying, -1)
				return err
			})
		}
		if err := remove(0, func() {}); !errors.Is(err, atoll.ErrNoSpace) {
			t.Errorf("without space: %v", err)
		}
		var seen []int
		if err := remove(plenty, func() { seen = append(seen, free()) }); err != nil {
			t.Fatal(err)
		}
		if reserved := seen[0] - seen[1]; reserved < 2*staying*size {
			t.Errorf("%d bytes were reserved", reserved)
		}
	})
}
