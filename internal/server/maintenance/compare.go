package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A catalog that was restored from a backup is older than what the nodes hold. Before
// any medium is opened, the elected controller asks every node for all it has, finds in
// the logs of the media how they were last, and enters that: primaries' epochs go on above
// all that were ever used, segments' numbers above all that are there, media that were
// made since the backup get their records back, copysets the members that hold their
// segments. Nothing is deleted on the way.

// comparer does that, in as many tries as it takes.
type comparer struct {
	w          *Worker
	generation int64 // The other fields belong to the restore that made this generation.
	began      time.Time
	said       string
}

// compareWorkers is how many media are looked for at a time.
const compareWorkers = 8

// run tries once; it is called every few seconds while the catalog is not compared.
func (c *comparer) run(ctx context.Context) {
	generation := c.w.cat.State().Generation
	if c.began.IsZero() || generation != c.generation {
		*c = comparer{w: c.w, generation: generation, began: time.Now()}
	}
	err := c.compare(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	if text := err.Error(); text != c.said {
		c.said = text
		c.w.log.Warn("restored metadata not yet reconciled with the nodes; media stay closed until then", "err", err)
	}
}

func (c *comparer) compare(ctx context.Context) error {
	st := c.w.cat.State()
	if err := c.gathered(st, nil); err != nil {
		return err
	}
	inv, err := c.list(ctx, st)
	if err != nil {
		return err
	}
	found, err := c.find(ctx, inv)
	if err := cmp.Or(c.awaitNewNodes(ctx, inv, found), err); err != nil {
		return err
	}
	if err := c.record(ctx, st, inv, found); err != nil {
		return err
	}
	if err := errors.Join(c.w.cat.KeepEncrypting(ctx), c.w.repeatRotation(ctx), c.fenceDevices(ctx)); err != nil {
		return err
	}
	if err := c.acceptEarlierDisks(ctx, st); err != nil {
		return err
	}
	if err := c.postponeTrash(ctx, st.Restored.At); err != nil {
		return err
	}
	if err := c.w.reportUnclaimed(ctx, slices.Collect(maps.Keys(inv.media))); err != nil {
		return err
	}
	findings, err := c.w.cat.ReviewFindings(ctx)
	if err != nil {
		return err
	}
	if err := c.w.cat.EndCompare(ctx, st.Rev); err != nil {
		return err
	}
	c.w.log.Info("restored metadata reconciled with the nodes", "backup", st.Restored.Taken, "media", len(found), "nodes", len(inv.nodes))
	origin := "restored from a backup of"
	if st.Restored.Reverted {
		origin = "reverted to about"
	}
	c.w.note(ctx, catalog.Event{Kind: "controller", Level: "warn",
		Text: fmt.Sprintf("metadata %s %s and brought up to date from the nodes: %d media", origin, st.Restored.Taken.Format(time.DateTime), len(found))})
	c.w.noteRecovery(ctx, findings)
	return nil
}

// gathered waits for the nodes. Every segment has copies on at least one node less than
// asked for, so when fewer than that are missing, and have been for as long as makes a
// node count as lost, the others hold everything. Nodes that were removed with their data count too.
func (c *comparer) gathered(st *catalog.State, found map[atoll.MediumID]medium.Found) error {
	var missing []atoll.NodeID
	up := 0
	for _, n := range st.Nodes {
		staysRefused := n.Missed && st.Restored != nil && st.Restored.Reverted
		if n.State == catalog.NodeRemoved || staysRefused {
			continue
		}
		if answers(n) {
			up++
		} else {
			missing = append(missing, n.ID)
		}
	}
	if len(missing) == 0 && up > 0 {
		return nil
	}
	minReplicas := atoll.MaxCopies
	for n := range st.Copies {
		minReplicas = min(minReplicas, n)
	}
	for _, f := range found {
		if f.Record != nil {
			minReplicas = min(minReplicas, f.Record.Policy.Replicas)
		}
	}
	if up > 0 && len(missing)+countGivenUp(st) < minReplicas-1 && c.waitedForNodes() && !anythingReverted(st) {
		return nil
	}
	slices.Sort(missing)
	return fmt.Errorf("wait for nodes %v: %w", missing, atoll.ErrUnavailable)
}

// countGivenUp counts the removed nodes that may have held data: members of copysets, and those that the backup does not know.
func countGivenUp(st *catalog.State) (count int) {
	members := map[atoll.NodeID]bool{}
	for _, set := range st.Copysets {
		for _, id := range set.Nodes {
			members[id] = true
		}
	}
	for id, n := range st.Nodes {
		unknown := n.Disk.IsZero() && st.Restored != nil && n.Created.After(st.Restored.Taken)
		if n.State == catalog.NodeRemoved && (members[id] || unknown) {
			count++
		}
	}
	return count
}

// answers reports whether a node can be asked for its segments.
func answers(n catalog.Node) bool {
	return n.State != catalog.NodeRemoved && n.Up && !n.Report.Silent
}

// awaitNewNodes enters the nodes that the logs name and the backup does not, and fails unless the inventory has
// enough of all nodes. Segments on the others would count as never written.
func (c *comparer) awaitNewNodes(ctx context.Context, inv *inventory, found map[atoll.MediumID]medium.Found) error {
	for host, ids := range inv.roster.Hosts {
		for _, id := range ids {
			if c.w.cat.State().Nodes[id].ID != 0 {
				continue
			}
			if err := c.w.cat.AwaitNode(ctx, id, host); err != nil {
				return err
			}
			if c.w.cat.State().Nodes[id].ID == 0 { // Another node has registered at the same time.
				return fmt.Errorf("await node %v: %w", id, atoll.ErrConflict)
			}
		}
	}
	st := c.w.cat.State()
	for id, n := range st.Nodes {
		if answers(n) && !inv.nodes[id] {
			return fmt.Errorf("node %v has come up during the search: %w", id, atoll.ErrConflict)
		}
	}
	return c.gathered(st, found)
}

// trashAfterRestore is how long media stay in the trash after a restore, at least. One of them may have left the
// trash since the backup, and nobody may miss it for a few days.
const trashAfterRestore = 7 * 24 * time.Hour

func (c *comparer) postponeTrash(ctx context.Context, restored time.Time) error {
	trashed, err := c.w.cat.Trashed(ctx, 0, 0)
	for i := 0; i < len(trashed) && err == nil; i++ {
		err = c.w.cat.PostponeExpiry(ctx, trashed[i], restored.Add(trashAfterRestore))
	}
	return err
}

// fenceDevices removes all attachments. Any of them may have been fenced since the backup, while its volume's log could not say so.
func (c *comparer) fenceDevices(ctx context.Context) error {
	count := 0
	err := c.w.cat.EachRecord(ctx, func(m catalog.Medium) error {
		if settings.Attachments.Of(m) == "" || m.State != catalog.MediumLive {
			return nil
		}
		settings.Attachments.Set(&m, "")
		err := c.w.cat.PutFoundProps(ctx, m)
		if err == nil {
			count++
		}
		return err
	})
	if count > 0 {
		c.w.note(ctx, catalog.Event{Kind: "medium", Level: "warn", Text: fmt.Sprintf("attachments fenced after the restore of the metadata; volumes: %d", count)})
	}
	return err
}

// waitedForNodes reports whether a node that has not registered by now counts as lost.
func (c *comparer) waitedForNodes() bool {
	return time.Since(c.began) >= cmp.Or(c.w.cat.State().Overrides.RepairAfter, c.w.opts.RepairFrom)
}

// inventory is what the nodes hold.
type inventory struct {
	nodes map[atoll.NodeID]bool // that were listed
	media map[atoll.MediumID][]stream.Copy

	// The search of the logs sets these fields.
	roster  medium.Roster
	damaged map[atoll.MediumID]error
}

func (c *comparer) list(ctx context.Context, st *catalog.State) (*inventory, error) {
	inv := &inventory{nodes: map[atoll.NodeID]bool{}, media: map[atoll.MediumID][]stream.Copy{}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	var errs []error
	for _, n := range st.Nodes {
		if !answers(n) {
			continue
		}
		wg.Go(func() {
			segs, err := c.w.nodes.ListNode(ctx, n.ID, nil)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, err)
				return
			}
			inv.nodes[n.ID] = true
			for _, s := range segs {
				inv.media[s.Seg.Medium] = append(inv.media[s.Seg.Medium], stream.Copy{Node: n.ID, SegmentInfo: s})
			}
		})
	}
	wg.Wait()
	return inv, errors.Join(errs...)
}

// find looks for the newest state of all media, some at a time.
func (c *comparer) find(ctx context.Context, inv *inventory) (map[atoll.MediumID]medium.Found, error) {
	todo := make(chan atoll.MediumID, len(inv.media))
	for id := range inv.media {
		todo <- id
	}
	close(todo)
	out := map[atoll.MediumID]medium.Found{}
	inv.damaged = map[atoll.MediumID]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	var errs []error
	for range compareWorkers {
		wg.Go(func() {
			for id := range todo {
				f, err := c.findOne(ctx, id, inv.media[id])
				mu.Lock()
				inv.roster = inv.roster.Newer(f.Roster)
				switch {
				case err == nil:
					out[id] = f
				case errors.Is(err, medium.ErrDamagedLog) && c.waitedForNodes(): // One medium must not keep the others closed.
					out[id], inv.damaged[id] = f, err
				case !errors.Is(err, errLeftovers):
					errs = append(errs, err)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return out, errors.Join(errs...)
}

// errLeftovers means that the nodes hold only the remains of a medium, which must not keep the others closed.
var errLeftovers = errors.New("only leftovers")

func (c *comparer) findOne(ctx context.Context, id atoll.MediumID, copies []stream.Copy) (medium.Found, error) {
	base := atoll.Ordinal(0)
	rec, err := c.w.cat.Medium(ctx, id)
	switch {
	case err == nil:
		base = rec.Base()
	case !errors.Is(err, atoll.ErrNotExist):
		return medium.Found{}, err
	}
	// An unknown medium may have its manifest on nodes that are newer than the backup too.
	known := err == nil
	f, err := medium.Find(ctx, c.w.nodes, id, base, copies)
	deleted := rec.State == catalog.MediumDeleting || !known && c.waitedForNodes()
	if deleted && errors.Is(err, medium.ErrDamagedLog) {
		c.w.log.Warn("nodes hold part of a deleted or unknown medium; leaving it out", "medium", id, "replicas", len(copies), "err", err)
		return f, errLeftovers
	}
	return f, err
}

// record enters what was found. It may be repeated.
func (c *comparer) record(ctx context.Context, st *catalog.State, inv *inventory, found map[atoll.MediumID]medium.Found) error {
	if err := c.recordCopysets(ctx, st, inv, found); err != nil {
		return err
	}
	if err := c.trashDeleted(ctx, st, inv); err != nil { // This frees their names.
		return err
	}
	// Parents go before their clones.
	ids := slices.SortedFunc(maps.Keys(found), func(a, b atoll.MediumID) int {
		return cmp.Or(cmp.Compare(lineage(found[a]), lineage(found[b])), cmp.Compare(a, b))
	})
	for _, id := range ids {
		f := found[id]
		if err := c.freeName(ctx, st, f, found); err != nil {
			return fmt.Errorf("medium %v: %w", id, err)
		}
		if err := c.recordOne(ctx, st, inv, f); err != nil {
			return fmt.Errorf("medium %v: %w", id, err)
		}
	}
	// A medium may have found the name of its directory taken by one that has been renamed since.
	for _, id := range ids {
		if f := found[id]; f.Record != nil && st.Restored.Precedes(f.RecordGeneration, f.RecordRev) {
			rec, err := c.w.cat.Medium(ctx, id)
			if err == nil && rec.Name != f.Record.Name {
				_, err = c.w.cat.PutFoundMedium(ctx, *f.Record)
			}
			if err != nil {
				return fmt.Errorf("medium %v: %w", id, err)
			}
		}
	}
	return nil
}

func lineage(f medium.Found) int {
	if f.Record == nil {
		return 0
	}
	return len(f.Record.Ancestors)
}

func (c *comparer) recordOne(ctx context.Context, st *catalog.State, inv *inventory, f medium.Found) error {
	id := f.Head.Medium
	_, err := c.w.cat.Medium(ctx, id)
	switch {
	case err != nil && !errors.Is(err, atoll.ErrNotExist):
		return err
	case f.Record != nil && (err != nil || st.Restored.Precedes(f.RecordGeneration, f.RecordRev)):
		rec, err := c.putRecord(ctx, *f.Record)
		if err != nil {
			return err
		}
		c.w.log.Info("medium newer than the backup", "medium", id, "name", rec.Name)
	case err != nil:
		return nil // Nothing says whose the segments are, so they are reported as unclaimed.
	}
	if f.Key != nil { // it may have been encrypted since the backup
		if err := c.w.cat.PutFoundKey(ctx, id, f.Key); err != nil {
			return err
		}
	}
	f.Doubt(c.w.cat.State(), inv.media[id])
	if err := c.putHead(ctx, st, f.Head, inv.media[id]); err != nil {
		return err
	}
	return reportDamage(ctx, c.w.cat, id, inv.damaged[id])
}

// reportDamage records a defect for what medium.Find could not read, if anything.
func reportDamage(ctx context.Context, cat *catalog.Catalog, id atoll.MediumID, damage error) error {
	if damage == nil {
		return nil
	}
	rec, err := cat.Medium(ctx, id)
	if err != nil {
		return err
	}
	detail, _, _ := strings.Cut(damage.Error(), "\n")
	err = cat.SetDefect(ctx, catalog.DefectKey{Medium: id, Code: catalog.DefectDamaged}, mediaset.NewDefect(rec, detail))
	if errors.Is(err, atoll.ErrTooLarge) { // Status has enough of them.
		return nil
	}
	return err
}
