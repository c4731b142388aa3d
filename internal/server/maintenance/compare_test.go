package maintenance

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A deletion has removed the manifest's segment, and left one whose note names that manifest.
func TestLeftoversDoNotBlockReconciliation(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		ctx, o := t.Context(), c.owner
		id := o.Create("data", 32).ID
		m := o.Open(id)
		c.must(m.Replay(ctx, func(medium.Record) error { return nil }))
		c.must(m.Checkpoint(ctx, m.Mark(ctx), nil))
		c.must(m.Roll(ctx, catalog.Hot))
		m.NoteRecord(ctx)
		c.must(m.Close(ctx))
		copies, err := o.Nodes.List(ctx, id)
		c.must(err)
		copies = slices.DeleteFunc(copies, func(c stream.Copy) bool { return c.Seg.Ordinal == 1 })
		inv := &inventory{media: map[atoll.MediumID][]stream.Copy{id: copies}}
		comparer := comparer{w: &Worker{log: slog.New(slog.DiscardHandler), cat: o.Catalog, nodes: o.Nodes}, began: time.Now()}
		comparer.w.opts.RepairFrom = time.Minute

		if _, err := comparer.find(ctx, inv); !errors.Is(err, medium.ErrNoManifest) {
			t.Fatalf("while the medium is live: %v", err)
		}
		late := comparer
		late.began = time.Now().Add(-time.Minute)
		if found, err := late.find(ctx, inv); err != nil || len(found) != 1 || inv.damaged[id] == nil {
			t.Fatalf("while it is live, after the wait for nodes: %v, %v", found, err)
		}
		c.must(medium.Delete(ctx, o.Options(), id))
		if found, err := comparer.find(ctx, inv); err != nil || len(found) != 0 {
			t.Fatalf("once it is deleted: %v, %v", found, err)
		}
		c.must(o.Catalog.RemoveMedium(ctx, id))
		if _, err := comparer.find(ctx, inv); !errors.Is(err, medium.ErrNoManifest) {
			t.Fatalf("while it is unknown, and further nodes may register: %v", err)
		}
		time.Sleep(time.Minute)
		if found, err := comparer.find(ctx, inv); err != nil || len(found) != 0 {
			t.Fatalf("after the wait for nodes: %v, %v", found, err)
		}
	})
}

// The backup has volumes of a size that UpdateMedium refuses.
func TestInvalidRecordDoesNotBlockFencing(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		ctx, names := t.Context(), []string{"one", "two"}
		for _, name := range names {
			m := c.owner.Create(name, 32)
			m.Size = 1 << 20
			settings.Attachments.Set(&m, "[{}]")
			_, err := c.owner.Catalog.UpdateMedium(ctx, m)
			c.must(err)
		}
		backup, err := c.owner.Catalog.Backup(ctx)
		c.must(err)
		for i, k := range backup.Keys {
			backup.Keys[i].Value = bytes.Replace(k.Value, []byte(`"size":1048576`), []byte(`"size":1048577`), 1)
		}
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		c.must(catalog.Load(ctx, store.Client("leader"), backup))
		cat, err := catalog.Open(ctx, store.Client("leader"), nil)
		c.must(err)
		defer cat.Close()

		comparer := comparer{w: &Worker{cat: cat, note: func(context.Context, catalog.Event) {}}}
		c.must(comparer.fenceDevices(ctx))
		for _, name := range names {
			if m, err := cat.MediumByName(ctx, name); err != nil || m.Size != 1<<20+1 || settings.Attachments.Of(m) != "" {
				t.Errorf("%s has %d bytes and the properties %v: %v", name, m.Size, m.Props, err)
			}
		}
	})
}

func TestSecondRestoreWaitsForNodesAgain(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		w := &Worker{log: slog.New(slog.DiscardHandler), cat: c.owner.Catalog, nodes: c.owner.Nodes}
		w.opts.RepairFrom = time.Minute
		earlier := comparer{w: w, generation: w.cat.State().Generation - 1, began: time.Now().Add(-time.Hour)}
		c.Kill(1) // The attempt fails.
		earlier.run(t.Context())
		if earlier.waitedForNodes() {
			t.Error("the wait of an earlier restore counts")
		}
	})
}

// A write needs two of three replicas, so an absent node may have the only one beside a node that was given up.
func TestRemovedNodeCountsAsMissing(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		comparer := comparer{w: &Worker{cat: c.owner.Catalog}, began: time.Now().Add(-time.Hour)}
		comparer.w.opts.RepairFrom = time.Minute
		disk := atoll.UUID{1}
		for name, test := range map[string]struct {
			third catalog.Node
			set   []atoll.NodeID
			want  error
		}{
			"up":                  {catalog.Node{Disk: disk, Up: true}, []atoll.NodeID{1, 2, 3}, nil},
			"lost":                {catalog.Node{Disk: disk, State: catalog.NodeRemoved}, []atoll.NodeID{1, 2, 3}, atoll.ErrUnavailable},
			"lost and never seen": {catalog.Node{State: catalog.NodeRemoved, Created: time.Now()}, []atoll.NodeID{1, 2}, atoll.ErrUnavailable},
			"given up long ago":   {catalog.Node{State: catalog.NodeRemoved}, []atoll.NodeID{1, 2}, nil},
			"drained long ago":    {catalog.Node{Disk: disk, State: catalog.NodeRemoved}, []atoll.NodeID{1, 2}, nil},
		} {
			test.third.ID = 3
			st := &catalog.State{
				Nodes:    map[atoll.NodeID]catalog.Node{1: {ID: 1, Disk: disk, Up: true}, 2: {ID: 2, Disk: disk}, 3: test.third},
				Copysets: map[atoll.CopysetID]catalog.Copyset{1: {ID: 1, Nodes: test.set}},
				Copies:   map[int]bool{3: true},
				Restored: &catalog.Restored{Taken: time.Now().Add(-2 * time.Hour)},
			}
			if err := comparer.gathered(st, nil); !errors.Is(err, test.want) {
				t.Errorf("node 2 is down, and node 3 is %s: %v, want %v", name, err, test.want)
			}
		}
	})
}

// Older releases could crash before their first note.
func TestAdoptWithoutRecord(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		ctx, o := t.Context(), c.owner
		want := o.Create("data", 32)
		m := o.Open(want.ID)
		var e stream.Entry
		e.Add(segment.Record{Kind: medium.FirstKind, Key: 7}, nil, nil)
		c.must(m.Append(ctx, catalog.Bulk, &e)) // This lane has no notes.
		c.must(m.Close(ctx))
		_, err := Discard(ctx, o.Catalog, o.Nodes, want.ID, func(string) error { return nil })
		if !errors.Is(err, atoll.ErrConflict) {
			t.Fatalf("discard a known medium: %v", err)
		}
		c.must(medium.Delete(ctx, o.Options(), want.ID))
		c.must(o.Catalog.RemoveMedium(ctx, want.ID))

		_, err = Adopt(ctx, o.Catalog, o.Nodes, catalog.Medium{ID: want.ID})
		if !errors.Is(err, ErrNoRecord) {
			t.Fatalf("without a kind: %v", err)
		}
		want.Name = ""
		ctx = progress.WithMeter(ctx)
		rec, err := Adopt(ctx, o.Catalog, o.Nodes, want)
		if at := progress.From(ctx).Report(); at.Step != "placing replicas" || at.Total == 0 || at.Done != at.Total {
			t.Errorf("the adoption ends at %q", at)
		}
		if err != nil || rec.Name != "found-"+want.ID.String() {
			t.Fatalf("with a kind: %+v, %v", rec, err)
		}
		c.checkpoint(rec.ID)
	})
}

// The part of the log that is missing may have had a lock.
func TestDiscardOfDamagedLogIsGuarded(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		ctx, o := t.Context(), c.owner
		id := o.Create("data", 32).ID
		m := o.Open(id)
		c.must(m.Replay(ctx, func(medium.Record) error { return nil }))
		c.must(m.Checkpoint(ctx, m.Mark(ctx), nil))
		c.must(m.Roll(ctx, catalog.Hot))
		m.NoteRecord(ctx)
		c.must(m.Close(ctx))
		c.must(medium.Delete(ctx, o.Options(), id))
		c.must(o.Catalog.RemoveMedium(ctx, id))
		if because, err := lockAtRisk(ctx, o.Catalog, o.Nodes, id); because != "" || err != nil {
			t.Fatalf("with the whole log: %q, %v", because, err)
		}
		copies, err := o.Nodes.List(ctx, id)
		c.must(err)
		for _, replica := range copies {
			if replica.Seg.Ordinal == 1 { // It has the manifest.
				c.must(o.Nodes.DeleteCopy(ctx, replica.Node, replica.Seg, replica.Epoch+1))
			}
		}
		if because, err := lockAtRisk(ctx, o.Catalog, o.Nodes, id); because != "" || err != nil {
			t.Fatalf("in a cluster without locks: %q, %v", because, err)
		}
		c.must(o.Catalog.ChangeOverrides(ctx, func(o *catalog.Overrides) error {
			o.MaxLock = time.Hour
			return nil
		}))
		time.Sleep(time.Second) // The catalog's state follows.
		if _, err := Discard(ctx, o.Catalog, o.Nodes, id, func(string) error { return atoll.ErrDenied }); !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("if the guard refuses: %v", err)
		}
		if bytes, err := Discard(ctx, o.Catalog, o.Nodes, id, func(string) error { return nil }); bytes == 0 || err != nil {
			t.Errorf("if the guard allows it: %d bytes, %v", bytes, err)
		}
	})
}
