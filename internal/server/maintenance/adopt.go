package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// ErrNoRecord is Adopt's error if neither the log nor the caller says what kind of medium it is.
var ErrNoRecord = fmt.Errorf("the segments do not say what they are: %w", atoll.ErrInvalid)

// stepLimit bounds one step of Adopt or Discard: a listing, one read of the log, or the work on one replica.
// Their total time grows with the medium, and has no limit.
const stepLimit = time.Hour

func step(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	defer progress.From(ctx).Add(progress.Replicas, 1)
	return fn(ctx)
}

// Adopt enters the medium want.ID from its unclaimed segments, and deletes nothing. The record comes from the log, with
// want's name if that is set. If the log has no record, want is used as a whole. A medium whose log is damaged is entered
// with a defect. All nodes must answer.
func Adopt(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, want catalog.Medium) (catalog.Medium, error) {
	copies, err := listUnclaimed(ctx, cat, nodes, want.ID)
	if err != nil {
		return catalog.Medium{}, err
	}
	searching, cancel := progress.WithTimeout(ctx, stepLimit)
	defer cancel()
	progress.From(ctx).Step("searching the log", progress.Records, 0)
	f, damage := medium.Find(searching, nodes, want.ID, 0, copies)
	if damage != nil && !errors.Is(damage, medium.ErrDamagedLog) {
		return catalog.Medium{}, damage
	}
	var rec catalog.Medium
	switch {
	case f.Record != nil:
		rec = *f.Record
		rec.Name = cmp.Or(want.Name, rec.Name)
	case want.Kind == "":
		return catalog.Medium{}, ErrNoRecord
	default:
		rec = want
		rec.Name = cmp.Or(want.Name, "found-"+want.ID.String())
	}
	if !rec.Encrypted() && f.Key != nil {
		rec.Key, rec.Plaintext = f.Key, true
	}
	if err := adoptCopysets(ctx, cat, nodes, f, copies); err != nil {
		return catalog.Medium{}, err
	}
	copies, err = listUnclaimed(ctx, cat, nodes, want.ID) // Some may have been added.
	if err != nil {
		return catalog.Medium{}, err
	}
	f.Doubt(cat.State(), copies)
	rec, err = cat.AdoptMedium(ctx, rec, f.Head)
	if err != nil {
		return catalog.Medium{}, err
	}
	return rec, errors.Join(cat.ClearDefect(ctx, unclaimedKey(rec.ID)), reportDamage(ctx, cat, rec.ID, damage))
}

// adoptCopysets enters the unknown copysets of a medium. Known ones keep their members, which other media rely on,
// so those get the segments that they lack.
func adoptCopysets(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, f medium.Found, copies []stream.Copy) error {
	st := cat.State()
	replicas := map[atoll.SegmentID][]stream.Copy{}
	for _, c := range copies {
		replicas[c.Seg] = append(replicas[c.Seg], c)
	}
	var segs []controller.FoundSegment
	found, meter := holdersOf(st, copies, f.Head.Dropped), progress.From(ctx)
	meter.Step("placing replicas", progress.Segments, int64(len(found)))
	for _, s := range found {
		meter.Add(progress.Segments, 1)
		set := st.CopysetOf(s.ID)
		if set.ID == 0 {
			segs = append(segs, s)
		} else if err := copyToMembers(ctx, nodes, set, s, replicas[s.ID], f.Head.Epoch); err != nil {
			return err
		}
	}
	if err := findShards(ctx, nodes, st, segs, map[atoll.MediumID]medium.Found{f.Head.Medium: f}); err != nil {
		return err
	}
	sets := controller.FoundSets(st, f.Sets, segs, func(id atoll.NodeID) bool { return answers(st.Nodes[id]) })
	sets = slices.DeleteFunc(sets, func(s controller.FoundSet) bool { return st.Copysets[s.ID].ID != 0 })
	for _, set := range sets {
		if err := cat.AdoptCopyset(ctx, set.Copyset); err != nil {
			return err
		}
	}
	for _, set := range sets {
		if err := recordHalves(ctx, cat, cat.AdoptCopyset, cat.State().Copysets[set.ID], set); err != nil {
			return err
		}
	}
	return nil
}

// copyToMembers copies a segment to the members of its copyset, if other nodes hold it in their place.
func copyToMembers(ctx context.Context, nodes *stream.Nodes, set catalog.Copyset, s controller.FoundSegment, replicas []stream.Copy, epoch atoll.Epoch) error {
	if !slices.ContainsFunc(s.Holders, func(id atoll.NodeID) bool { return !slices.Contains(set.Nodes, id) }) {
		return nil
	}
	if err := findPlaces(ctx, nodes, &s); err != nil {
		return err
	}
	for place, member := range set.Nodes {
		own, hasShard := s.Places[member]
		if hasShard && own != place {
			return fmt.Errorf("node %v holds another member's shard of segment %v; restore the metadata again while all nodes are up: %w",
				member, s.ID, atoll.ErrConflict)
		}
		sources := slices.DeleteFunc(slices.Clone(replicas), func(c stream.Copy) bool {
			own, isShard := s.Places[c.Node]
			fits := len(s.Places) == 0 || isShard && own == place
			return !fits || c.Damaged || c.Length == 0
		})
		if slices.ContainsFunc(sources, func(c stream.Copy) bool { return c.Sealed }) { // Others may run past the seal.
			sources = slices.DeleteFunc(sources, func(c stream.Copy) bool { return !c.Sealed })
		}
		if len(sources) == 0 || slices.Contains(s.Holders, member) {
			continue
		}
		longest := slices.MaxFunc(sources, func(a, b stream.Copy) int { return cmp.Compare(a.Length, b.Length) })
		err := step(ctx, func(ctx context.Context) error { return nodes.CopyReplica(ctx, longest, member, epoch) })
		if err != nil {
			return err
		}
	}
	return nil
}

// Discard deletes the unclaimed segments of a medium from all nodes, and returns their bytes. It may be repeated.
// If a locked version may need the segments, allow gets the reason first and can refuse.
func Discard(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, id atoll.MediumID, allow func(because string) error) (int64, error) {
	copies, err := listUnclaimed(ctx, cat, nodes, id)
	if err != nil {
		return 0, err
	}
	pins, err := cat.Pins(ctx, id)
	if err != nil {
		return 0, err
	}
	if len(pins) > 0 {
		return 0, fmt.Errorf("clones depend on it: %w", atoll.ErrBusy)
	}
	because, err := lockAtRisk(ctx, cat, nodes, id)
	if err == nil && because != "" {
		err = allow(because)
	}
	if err != nil {
		return 0, err
	}
	progress.From(ctx).Step("deleting", progress.Replicas, int64(len(copies)))
	for _, c := range copies {
		if err := requireUnknown(ctx, cat, id); err != nil { // Somebody may adopt the medium meanwhile.
			return 0, err
		}
		err := step(ctx, func(ctx context.Context) error { return nodes.DeleteCopy(ctx, c.Node, c.Seg, c.Epoch+1) })
		if err != nil {
			return 0, fmt.Errorf("delete segment %v on node %v: %w", c.Seg, c.Node, err)
		}
	}
	return storedBytes(copies), cat.ClearDefect(ctx, unclaimedKey(id))
}

// lockAtRisk says why a locked version may need the unclaimed segments of a medium, and is empty if none can.
// The catalog knows neither the medium nor its unclaimed clones, so their logs have to supply the answer.
func lockAtRisk(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, id atoll.MediumID) (string, error) {
	st, unclaimed := cat.State(), []atoll.MediumID{id}
	for key := range st.Defects {
		if key.Code == catalog.DefectUnclaimed && key.Medium != id {
			unclaimed = append(unclaimed, key.Medium)
		}
	}
	locked, err := cat.LockedMedia(ctx)
	if err != nil {
		return "", err
	}
	usesLocks := len(locked) > 0 || st.Overrides.MaxLock > 0 // Elsewhere, scripts go on discarding damaged logs.
	progress.From(ctx).Step("searching the log", progress.Records, 0)
	for _, other := range unclaimed {
		rec, damaged, err := loggedRecord(ctx, nodes, other)
		switch {
		case err != nil && other == id:
			return "", err
		case err == nil && other != id && !slices.ContainsFunc(rec.Ancestors, func(a catalog.Ancestor) bool { return a.Medium == id }):
		case rec.HoldsLocks(cat.Clock().Read()):
			return fmt.Sprintf("%q holds locks", rec.Name), nil
		case (damaged || err != nil) && usesLocks:
			return fmt.Sprintf("the log of medium %v cannot be read in full and may have a lock", other), nil
		}
	}
	return "", nil
}

// loggedRecord returns the newest readable record in a medium's log, which is zero if there is none.
func loggedRecord(ctx context.Context, nodes *stream.Nodes, id atoll.MediumID) (rec catalog.Medium, damaged bool, err error) {
	ctx, cancel := progress.WithTimeout(ctx, stepLimit)
	defer cancel()
	copies, err := nodes.List(ctx, id)
	if err != nil || len(copies) == 0 {
		return rec, false, err
	}
	f, err := medium.Find(ctx, nodes, id, 0, copies)
	if f.Record != nil {
		rec = *f.Record
	}
	if errors.Is(err, medium.ErrDamagedLog) {
		return rec, true, nil
	}
	return rec, false, err
}

// listUnclaimed returns all replicas of a medium that has no record.
func listUnclaimed(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, id atoll.MediumID) ([]stream.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	if err := cmp.Or(cat.State().Reconciled(), requireUnknown(ctx, cat, id)); err != nil {
		return nil, err
	}
	copies, err := nodes.List(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("every node must be up or removed: %w: %w", atoll.ErrUnavailable, err)
	}
	if len(copies) == 0 {
		return nil, errors.Join(fmt.Errorf("no node holds a segment of it: %w", atoll.ErrNotExist), cat.ClearDefect(ctx, unclaimedKey(id)))
	}
	return copies, nil
}

// requireUnknown returns ErrConflict if a medium has a record.
func requireUnknown(ctx context.Context, cat *catalog.Catalog, id atoll.MediumID) error {
	rec, err := cat.Medium(ctx, id)
	switch {
	case err == nil:
		return fmt.Errorf("the segments belong to %q: %w", rec.Name, atoll.ErrConflict)
	case errors.Is(err, atoll.ErrNotExist):
		return nil
	}
	return err
}
