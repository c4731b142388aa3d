package disks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A reconciliation waits for enough of the nodes that it knows to see all their data. A node that it did not know may have
// later writes of a medium, under segment names that the medium has dropped or used again since. If that node served, they would
// be deleted as leftovers or strays. Segments of unknown media are safe, and can be adopted.

// checkMissed returns catalog.ErrMissed for a disk that a reconciliation has missed, if it holds data of a known medium.
// It precedes the disk's registration.
func (d *Set) checkMissed(ctx context.Context, k *Disk) error {
	n := d.cat.State().Nodes[k.id.Node]
	if k.id.Node == 0 || n.ID != 0 && !n.Missed {
		return nil
	}
	if !n.Missed {
		if holds, err := d.holdsKnownMedium(ctx, k); err != nil || !holds {
			return err
		}
	}
	err := d.cat.EnterLateNode(ctx, catalog.Node{ID: k.id.Node, Path: k.Path, Member: d.dataDir.ID(), Host: d.session().Process().Host})
	if errors.Is(err, catalog.ErrMissed) {
		_ = d.History.record(k.Path, k.id.Node) // Only the advice of status needs it.
	}
	return err
}

// holdsKnownMedium reports whether a disk whose node is not running has data of a medium with a record.
func (d *Set) holdsKnownMedium(ctx context.Context, k *Disk) (_ bool, err error) {
	n, err := d.openNode(k, k.id.Node)
	if err != nil {
		return false, fmt.Errorf("%w: %w", errNoStart, err)
	}
	defer func() { err = errors.Join(err, n.Close()) }()
	for after := (atoll.SegmentID{}); ; {
		page, err := n.List(ctx, after, 1000)
		if err != nil || len(page) == 0 {
			return false, err
		}
		media := map[atoll.MediumID]bool{}
		for _, s := range page {
			if after = s.Seg; s.Length > 0 || s.Damaged {
				media[s.Seg.Medium] = true
			}
		}
		if known, err := d.cat.MediaOf(ctx, slices.Sorted(maps.Keys(media))); err != nil || len(known) > 0 {
			return len(known) > 0, err
		}
	}
}

// missedFix is the advice for a disk that was refused with catalog.ErrMissed.
func missedFix(host, path string, id atoll.NodeID) string {
	return fmt.Sprintf(`stop the clients; if nothing was written since the restore, stop all servers, repeat the restore, and start this one before the last of the others; `+
		`to discard the disk's data instead, empty it, and on %s: "atoll node replace %d %s"`, host, id, path)
}
