package maintenance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Segments are unclaimed if their medium has no record. Only restored metadata can lack one, but a node may bring
// such segments at any later time. So the leader searches each node once when it comes up.

// unclaimedRetry is the pause after a search that has failed.
const unclaimedRetry = time.Minute

// watchUnclaimed keeps the defects of unclaimed segments up to date while this server leads.
func (w *Worker) watchUnclaimed(ctx context.Context) {
	searched := map[atoll.NodeID]atoll.UUID{} // These processes served the nodes at their search.
	w.opts.Jobs.Paced(ctx, leadEvery, periodic.Pauses(leadEvery, unclaimedRetry), periodic.Job{
		Name: "search for unclaimed segments", If: w.leadsVerified, Else: func() { clear(searched) },
		Run: func(ctx context.Context) error { return w.searchUnclaimed(ctx, w.cat.State(), searched) },
	})
}

// searchUnclaimed lists the nodes that have come up. If any has come or gone, it also reviews the earlier findings.
func (w *Worker) searchUnclaimed(ctx context.Context, st *catalog.State, searched map[atoll.NodeID]atoll.UUID) error {
	now, media := map[atoll.NodeID]atoll.UUID{}, map[atoll.MediumID]bool{}
	var failed error
	for _, id := range slices.Sorted(maps.Keys(st.Nodes)) {
		n := st.Nodes[id]
		switch {
		case n.State == catalog.NodeRemoved:
			now[id] = atoll.UUID{}
		case !answers(n):
		case searched[id] == n.Process:
			now[id] = n.Process
		default:
			err := addMediaOn(ctx, w.nodes, id, media)
			if err == nil {
				now[id] = n.Process
			}
			failed = errors.Join(failed, err)
		}
	}
	if maps.Equal(now, searched) {
		return failed
	}
	for key := range st.Defects {
		if key.Code == catalog.DefectUnclaimed {
			media[key.Medium] = true
		}
	}
	if err := w.reportUnclaimed(ctx, slices.Sorted(maps.Keys(media))); err != nil {
		return err
	}
	clear(searched)
	maps.Copy(searched, now)
	return failed
}

// addMediaOn adds the media of which a node holds segments. It skips all but a page of each medium's segments.
func addMediaOn(ctx context.Context, nodes *stream.Nodes, id atoll.NodeID, media map[atoll.MediumID]bool) error {
	node, err := nodes.Node(id)
	if err != nil {
		return err
	}
	for after := (atoll.SegmentID{}); ; {
		limited, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
		page, err := node.List(limited, after, 1000)
		cancel()
		if err != nil || len(page) == 0 {
			return err
		}
		for _, s := range page {
			media[s.Seg.Medium] = true
		}
		after = atoll.SegmentID{Medium: page[len(page)-1].Seg.Medium, Ordinal: ^atoll.Ordinal(0), Copyset: ^atoll.CopysetID(0)}
	}
}

// reportUnclaimed sets or clears the defect of unclaimed segments for each of some media.
func (w *Worker) reportUnclaimed(ctx context.Context, media []atoll.MediumID) error {
	if len(media) == 0 {
		return nil
	}
	known := map[atoll.MediumID]bool{}
	err := w.cat.EachRecord(ctx, func(m catalog.Medium) error {
		known[m.ID] = true
		return nil
	})
	if err != nil {
		return err
	}
	for _, id := range media {
		if known[id] {
			err = w.cat.ClearDefect(ctx, unclaimedKey(id))
		} else {
			err = w.reviewUnclaimed(ctx, id)
		}
		if err != nil && !errors.Is(err, atoll.ErrTooLarge) {
			return err
		}
	}
	return nil
}

func unclaimedKey(id atoll.MediumID) catalog.DefectKey {
	return catalog.DefectKey{Medium: id, Code: catalog.DefectUnclaimed}
}

// reviewUnclaimed lists a medium without a record again, because its deletion may just have ended. Empty segments do
// not count: a node that hung can create them after a deletion.
func (w *Worker) reviewUnclaimed(ctx context.Context, id atoll.MediumID) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	copies, unlisted := w.nodes.List(ctx, id)
	bytes := storedBytes(copies)
	if bytes == 0 && unlisted != nil {
		return nil
	}
	if bytes == 0 {
		return w.cat.ClearDefect(ctx, unclaimedKey(id))
	}
	d := w.cat.State().Defects[unclaimedKey(id)]
	d.Name, d.Detail = id.String(), atoll.HumanSize(bytes)+" on all disks"
	f, _ := medium.Find(ctx, w.nodes, id, 0, copies) // The name is only a help.
	if f.Record != nil {
		d.Detail += fmt.Sprintf(", last named %q", f.Record.Name)
	}
	if d == w.cat.State().Defects[unclaimedKey(id)] {
		return nil
	}
	return w.cat.SetDefect(ctx, unclaimedKey(id), d)
}

func storedBytes(copies []stream.Copy) (bytes int64) {
	for _, c := range copies {
		if c.Damaged { // Its length is not known.
			bytes += max(c.Size, c.Length).Bytes()
		} else {
			bytes += c.Length.Bytes()
		}
	}
	return bytes
}
