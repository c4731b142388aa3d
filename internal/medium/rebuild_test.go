package medium_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// writtenBook returns a new book that has a value and a manifest.
func writtenBook(t *testing.T, c *mediumtest.Cluster, segmentBlocks int) *book {
	o := c.Owner("a")
	b, err := openBook(o, o.Create("book", segmentBlocks).ID)
	must(t, err)
	must(t, errors.Join(b.put(1, 1), b.checkpoint()))
	return b
}

// stored returns what the catalog and the nodes hold of a book once it is idle.
func (b *book) stored(t *testing.T) (catalog.Head, []stream.Copy) {
	t.Helper()
	synctest.Wait()
	h, err := b.o.Catalog.Head(t.Context(), b.m.Info().ID)
	must(t, err)
	copies, err := b.o.Nodes.List(t.Context(), h.Medium)
	must(t, err)
	return h, copies
}

// checkFound compares the head that Find builds with the catalog's.
func (b *book) checkFound(t *testing.T) medium.Found {
	t.Helper()
	h, copies := b.stored(t)
	f, err := medium.Find(t.Context(), b.o.Nodes, h.Medium, 0, copies)
	must(t, err)
	if f.Head.Manifest == nil || *f.Head.Manifest != *h.Manifest {
		t.Fatalf("found the manifest %+v, want %+v", f.Head.Manifest, h.Manifest)
	}
	for _, u := range f.Head.Unsealed {
		for _, s := range h.Sealed {
			if s.Seg == u.Seg && s.Lane != u.Lane {
				t.Fatalf("found %v in lane %v, want %v", u.Seg, u.Lane, s.Lane)
			}
		}
		if u.Seg == h.Manifest.Seg && slices.ContainsFunc(h.Unsealed, func(v catalog.Unsealed) bool { return v.Seg == u.Seg && v.Lane != u.Lane }) {
			t.Fatalf("found the manifest's segment in lane %v", u.Lane)
		}
	}
	return f
}

// writeBulk appends to the bulk lane, where manifests go from then on.
func (b *book) writeBulk(t *testing.T) {
	t.Helper()
	must(t, errors.Join(b.put(2, 2), b.m.Roll(t.Context(), catalog.Hot), b.put(3, 3), b.checkpoint()))
	o, runs, err := b.pick(b.cur[2].at.Ordinal())
	must(t, err)
	must(t, b.m.Move(t.Context(), o, runs))
}

// Segments are so small here that a manifest often spans several of them.
func TestFindAgreesWithCatalog(t *testing.T) {
	tiertest.Standard(t)
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b, rng := writtenBook(t, c, 16), rand.New(rand.NewPCG(1, 1))
		for i := range uint64(200) {
			var err error
			switch rng.IntN(8) {
			case 0:
				err = b.checkpoint()
			case 1:
				_, err = b.backup()
			case 2, 3:
				_, err = b.compact()
			default:
				err = b.put(rng.Uint64N(25), i)
			}
			must(t, err)
			b.checkFound(t)
		}
	})
}

// Other writes can come between reading the head and writing its note.
func TestFindLooksPastOutdatedNote(t *testing.T) {
	for name, sealedFirst := range map[string]bool{"segment registered later": false, "manifest in force later": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
				ctx, b := t.Context(), writtenBook(t, c, 64)
				noted, _ := b.stored(t)
				b.writeBulk(t)
				must(t, b.m.Roll(ctx, catalog.Bulk))
				if sealedFirst {
					old := noted.Manifest
					noted, _ = b.stored(t)
					noted.Manifest = old
				}
				must(t, b.m.Roll(ctx, catalog.Hot))
				synctest.Wait()
				must(t, b.m.WriteNote(ctx, noted))
				b.checkFound(t)
			})
		})
	}
}

// failCheckpoint leaves a manifest in the log that never comes into force.
func (b *book) failCheckpoint(t *testing.T, c *mediumtest.Cluster) {
	t.Helper()
	before, _ := b.stored(t)
	mark := b.m.Mark(t.Context())
	c.SlowCatalog(500 * time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := b.m.Checkpoint(ctx, mark, b.root.encode(before.Medium, 0))
	c.SlowCatalog(0)
	if after, _ := b.stored(t); err == nil || *after.Manifest != *before.Manifest {
		t.Fatalf("the checkpoint came into force: %v", err)
	}
}

func TestFindPrefersRetryOfFailedManifest(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		b.failCheckpoint(t, c)
		must(t, errors.Join(b.put(2, 2), b.checkpoint()))
		b.checkFound(t)
	})
}

func TestFindIgnoresManifestThatNextOwnerLacked(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		b.failCheckpoint(t, c)
		b.o.Die()
		time.Sleep(2 * atoll.LeaseTTL)
		b, err := openBook(c.Owner("b"), b.m.Info().ID)
		must(t, err)
		must(t, b.put(2, 2))
		time.Sleep(1500 * time.Millisecond)
		b.checkFound(t)
	})
}

func TestFindReadsRecordBehindManifests(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, b := t.Context(), writtenBook(t, c, 64)
		b.writeBulk(t)
		b.m.NoteRecord(ctx)
		must(t, errors.Join(b.m.Roll(ctx, catalog.Hot), b.m.Roll(ctx, catalog.Bulk)))
		must(t, b.m.Edit(ctx, func(*medium.State) error { return nil }))
		if f := b.checkFound(t); f.Record == nil || f.Record.Name != "book" {
			t.Fatalf("found the record %+v", f.Record)
		}
	})
}

// The primary dies after it has created six shards, and before it has written a stripe.
func TestFoundEmptyShardsOpen(t *testing.T) {
	inBubble(t, 6, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, b := t.Context(), writtenBook(t, c, 64)
		set, err := b.o.Catalog.EnsureCopyset(ctx, c.IDs())
		must(t, err)
		seg, err := b.m.RegisterShards(ctx, set.ID, 8)
		must(t, err)
		old, _ := b.stored(t)
		for _, id := range c.IDs() {
			must(t, c.Node(id).Create(ctx, seg, old.Epoch, 8))
		}
		found := b.checkFound(t)
		b.o.Die()
		time.Sleep(2 * atoll.LeaseTTL)
		o := c.Owner("b")
		found.Head.Rev = old.Rev
		_, err = o.Catalog.SwapHead(ctx, found.Head)
		must(t, err)
		b, err = openBook(o, old.Medium)
		must(t, err)
		if got := b.cur.values()[1]; got != 1 {
			t.Errorf("key 1 has %d, want 1", got)
		}
		must(t, errors.Join(b.put(2, 2), b.checkpoint(), b.check()))
	})
}

// failingNode is a node whose reads end with the error of fail, if there is one.
type failingNode struct {
	wire.Node
	fail func(atoll.SegmentID) error
}

func (n failingNode) Read(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte) error {
	if err := n.fail(seg); err != nil {
		return err
	}
	return n.Node.Read(ctx, seg, block, dst)
}

// findFailing runs Find on failing nodes. Unless that fails, it must return the manifest in force.
func (b *book) findFailing(t *testing.T, c *mediumtest.Cluster, fail func(atoll.SegmentID) error) error {
	t.Helper()
	h, copies := b.stored(t)
	nodes := stream.NewNodes(stream.NodesOptions{Catalog: b.o.Catalog, Dial: func(n catalog.Node) wire.Node {
		return failingNode{c.Node(n.ID), fail}
	}})
	defer nodes.Close()
	f, err := medium.Find(t.Context(), nodes, h.Medium, 0, copies)
	if err == nil && *f.Head.Manifest != *h.Manifest {
		t.Fatalf("found the manifest %+v, want %+v", f.Head.Manifest, h.Manifest)
	}
	return err
}

func TestFindTakesNoOlderManifestAfterTimeout(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		must(t, errors.Join(b.put(2, 2), b.checkpoint()))
		for first, reads := 1, 1; first <= reads; first++ {
			reads = 0
			err := b.findFailing(t, c, func(atoll.SegmentID) error {
				if reads++; reads >= first && reads < first+3 { // One read fails on all three replicas.
					return atoll.ErrTimeout
				}
				return nil
			})
			if errors.Is(err, atoll.ErrTimeout) != (first <= reads) {
				t.Fatalf("timeout from read %d of %d: %v", first, reads, err)
			}
		}
	})
}

func TestFindWaitsForLongestReplica(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		h, copies := b.stored(t)
		for i := range copies {
			if copies[i].Node != 1 {
				copies[i].Length = 0
			}
		}
		c.Kill(1)
		if f, err := medium.Find(t.Context(), b.o.Nodes, h.Medium, 0, copies); !errors.Is(err, atoll.ErrUnavailable) {
			t.Fatalf("found %+v, %v", f.Head, err)
		}
	})
}

func TestFindPassesOverDamagedOldNote(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, b := t.Context(), writtenBook(t, c, 64)
		for key := range uint64(2) {
			must(t, errors.Join(b.m.Roll(ctx, catalog.Hot), b.put(key, 2)))
			b.m.NoteRecord(ctx)
		}
		must(t, b.findFailing(t, c, func(seg atoll.SegmentID) error {
			if seg.Ordinal == b.cur[0].at.Ordinal() {
				return atoll.ErrCorrupt
			}
			return nil
		}))
	})
}

// find runs Find on all that the nodes hold of a medium.
func find(t *testing.T, o *mediumtest.Owner, id atoll.MediumID, edit func([]stream.Copy) []stream.Copy) (medium.Found, error) {
	t.Helper()
	copies, err := o.Nodes.List(t.Context(), id)
	must(t, err)
	if edit != nil {
		copies = edit(copies)
	}
	return medium.Find(t.Context(), o.Nodes, id, 0, copies)
}

// batchEnd returns where the batch that holds a block ends. A node lists only whole batches.
func batchEnd(t *testing.T, o *mediumtest.Owner, replica stream.Copy, block atoll.BlockNo) (end atoll.BlockNo) {
	t.Helper()
	node, err := o.Nodes.Node(replica.Node)
	must(t, err)
	for end <= block {
		buf, err := node.Index(t.Context(), replica.Seg, end, 1)
		must(t, err)
		h, err := segment.ParseHeader(buf.Bytes())
		must(t, err)
		end = h.Next()
		buf.Release()
	}
	return end
}

func TestRecordPrecedesFirstWrite(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("a")
		id := o.Create("book", 64).ID
		b, err := openBook(o, id)
		must(t, err)
		must(t, b.put(1, 1))
		f, err := find(t, o, id, func(copies []stream.Copy) []stream.Copy {
			for i := range copies { // The primary dies as soon as the write is acknowledged.
				copies[i].Length = batchEnd(t, o, copies[i], b.cur[1].at.Block())
			}
			return copies
		})
		if err != nil || f.Record == nil || f.Record.Name != "book" {
			t.Fatalf("found the record %+v, %v", f.Record, err)
		}
	})
}

func TestRecordOutlastsHotLane(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		b.writeBulk(t)
		h, _ := b.stored(t)
		f, err := find(t, b.o, h.Medium, func(copies []stream.Copy) []stream.Copy {
			return slices.DeleteFunc(copies, func(c stream.Copy) bool { return c.Seg != h.Manifest.Seg })
		})
		if err != nil || f.Record == nil || f.Record.Name != "book" {
			t.Fatalf("found the record %+v, %v", f.Record, err)
		}
	})
}

func TestFindDoesNotFallBack(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, b := t.Context(), writtenBook(t, c, 64)
		b.writeBulk(t)
		b.m.NoteRecord(ctx)
		h, _ := b.stored(t)
		f, err := find(t, b.o, h.Medium, func(copies []stream.Copy) []stream.Copy {
			return slices.DeleteFunc(copies, func(c stream.Copy) bool { return c.Seg == h.Manifest.Seg })
		})
		if !errors.Is(err, medium.ErrNoManifest) || *f.Head.Manifest != *h.Manifest {
			t.Errorf("without the segment: found %+v, want %+v; %v", f.Head.Manifest, h.Manifest, err)
		}
		must(t, b.checkpoint()) // No note names this one.
		h, _ = b.stored(t)
		err = b.findFailing(t, c, func(seg atoll.SegmentID) error {
			if seg == h.Manifest.Seg {
				return atoll.ErrCorrupt
			}
			return nil
		})
		if !errors.Is(err, medium.ErrNoManifest) {
			t.Errorf("with a damaged root: %v", err)
		}
	})
}

// One replica has a manifest that was never acknowledged, and the others were sealed without it.
func TestFindStopsAtSeal(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := writtenBook(t, c, 64)
		h, before := b.stored(t)
		must(t, errors.Join(b.put(2, 2), b.checkpoint()))
		f, err := find(t, b.o, h.Medium, func(copies []stream.Copy) []stream.Copy {
			for i := 1; i < len(copies); i++ {
				copies[i].Length, copies[i].Sealed = before[0].Length, true
			}
			return copies
		})
		if err != nil || *f.Head.Manifest != *h.Manifest {
			t.Fatalf("found the manifest %+v, want %+v; %v", f.Head.Manifest, h.Manifest, err)
		}
	})
}
