package pebblefs_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A commit can become durable without its sync. Whichever way it does, and wherever the power fails, its pages are there (P7).
func TestPiggybackPrecedesCommit(t *testing.T) {
	commit := func(x *pebblefs.Index, key string, size int) error {
		b := x.NewBatch()
		defer b.Close()
		_ = b.Set([]byte(key), make([]byte, size), nil)
		return x.Commit(b, false)
	}
	for name, then := range map[string]func(x *pebblefs.Index) error{
		"flush": func(x *pebblefs.Index) error { return x.Flush() },
		"long log": func(x *pebblefs.Index) error {
			if err := commit(x, "long", 3<<19); err != nil {
				return err
			}
			return x.Sync()
		},
	} {
		for writes, done := int64(0), false; !done && !t.Failed(); writes++ {
			inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
				v := fstest.New(t, c)
				defer func() { v.Abort() }()
				open := func() *pebblefs.Index {
					x, err := pebblefs.OpenIndex(t.Context(), v.Volume, pebblefs.IndexOptions{Pebble: &pebble.Options{MemTableSize: 8 << 20}})
					check(t, err)
					return x
				}
				x := open()
				abort := func() {
					x.Abort()
					_ = x.Close(context.Background())
				}
				defer abort()
				check(t, x.Sync())
				want := bytes.Repeat([]byte("page"), atoll.BlockSize/4)
				buf := host.Alloc(len(want))
				copy(buf.Bytes(), want)
				if !x.Piggyback([]volume.Run{{Buf: buf, Data: buf.Bytes(), Off: pebblefs.DataStart}}) {
					t.Fatal("the page is refused")
				}
				buf.Release()
				last := v.Entries.Load() + writes
				v.Intercept(func(write func() error) error {
					if v.Entries.Load() > last {
						return atoll.ErrFenced
					}
					return write()
				})
				done = commit(x, "key", 1) == nil && then(x) == nil && x.Err() == nil
				synctest.Wait()
				v.PowerCut(abort, rand.New(rand.NewPCG(1, 1)))
				v.Intercept(nil)
				x = open()
				_, closer, err := x.Get([]byte("key"))
				if err == nil {
					check(t, closer.Close())
				}
				got := make([]byte, len(want))
				check(t, v.Read(t.Context(), got, pebblefs.DataStart))
				if has := bytes.Equal(got, want); err == nil && !has || err != nil && done {
					t.Errorf("%s, %d writes: the page is there: %t; the key: %v", name, writes, has, err)
				}
			})
		}
	}
}

// Pages whose place in the map has to be read first are refused, because a failed read would stop the index.
func TestPiggybackNeedsCachedMap(t *testing.T) {
	inBubble(t, func(t *testing.T, c *mediumtest.Cluster) {
		v := fstest.New(t, c)
		defer func() { v.Abort() }()
		const off = pebblefs.DataStart + 1<<30
		buf := host.Alloc(atoll.BlockSize)
		defer buf.Release()
		copy(buf.Bytes(), "page")
		runs := []volume.Run{{Buf: buf, Data: buf.Bytes(), Off: off}}
		check(t, v.WriteRuns(t.Context(), runs))
		check(t, v.Checkpoint(t.Context()))
		v.PowerCut(func() {}, rand.New(rand.NewPCG(1, 1)))
		x, err := pebblefs.OpenIndex(t.Context(), v.Volume, pebblefs.IndexOptions{Pebble: &pebble.Options{}})
		check(t, err)
		defer func() {
			x.Abort()
			_ = x.Close(context.Background())
		}()
		check(t, x.Sync())
		if x.Piggyback(runs) {
			t.Fatal("the page is taken although its part of the map is not in memory")
		}
		check(t, v.Read(t.Context(), make([]byte, atoll.BlockSize), off))
		if !x.Piggyback(runs) {
			t.Error("the page is refused after a read")
		}
	})
}
