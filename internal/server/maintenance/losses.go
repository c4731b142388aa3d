package maintenance

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

const (
	// lossPage is how many heads a search for losses reads at a time.
	lossPage = 1000
	// The leader looks for dead copysets every reassignEvery, and rests searchRest times as long as a
	// search took, up to searchRestMax.
	reassignEvery = time.Second
	searchRest    = 20
	searchRestMax = 5 * time.Minute
)

// Extent says how much of a medium is lost.
type Extent string

// These are the extents of a loss.
const (
	LostAll     Extent = "all"     // The manifest is lost, so the medium does not open.
	LostPart    Extent = "part"    // Some segments are lost.
	LostShared  Extent = "shared"  // An ancestor of the clone has a loss.
	LostUnknown Extent = "unknown" // The manifest cannot be read now.
)

// Loss is what a medium has on copysets that cannot be read.
type Loss struct {
	Medium   catalog.Medium
	Extent   Extent
	Bytes    int64 // Bytes is the length of the sealed segments of a LostPart.
	Unsealed bool  // A LostPart also has segments of unknown length.

	sets []atoll.CopysetID // The medium may have segments on these.
}

// FindLosses returns the media that may have unreadable data on the copysets of a node that is down. It includes
// the trash and deleted parents of clones, and opens no medium.
func FindLosses(ctx context.Context, cat *catalog.Catalog, nodes *stream.Nodes, st *catalog.State, id atoll.NodeID) ([]Loss, error) {
	s := newLossSearch(cat, nodes, st, controller.UnreadableWithout(st, id))
	for _, set := range st.Copysets {
		if slices.Contains(set.Nodes, id) {
			s.sets[set.ID] = true
		}
	}
	if err := s.addAll(ctx); err != nil {
		return nil, err
	}
	out := slices.Collect(maps.Values(s.found))
	for _, m := range s.clones {
		if slices.ContainsFunc(m.Ancestors, func(a catalog.Ancestor) bool { return s.found[a.Medium].Extent != "" }) {
			out = append(out, Loss{Medium: m, Extent: LostShared})
		}
	}
	return out, nil
}

// lossSearch holds one search for losses.
type lossSearch struct {
	opts   medium.Options
	st     *catalog.State
	sets   map[atoll.CopysetID]bool // These copysets are searched.
	short  map[atoll.CopysetID]bool // These of them may have too few members even for verified segments.
	found  map[atoll.MediumID]Loss
	clones []catalog.Medium // These have no loss of their own.

	// If users is not nil, it gets the first medium found on each copyset, which is then searched no further.
	users map[atoll.CopysetID]atoll.MediumID
}

func newLossSearch(cat *catalog.Catalog, nodes *stream.Nodes, st *catalog.State, short []catalog.Copyset) *lossSearch {
	s := &lossSearch{opts: medium.Options{Catalog: cat, Nodes: nodes}, st: st, short: map[atoll.CopysetID]bool{}, found: map[atoll.MediumID]Loss{}}
	for _, set := range short {
		s.short[set.ID] = true
	}
	s.sets = maps.Clone(s.short)
	return s
}

// addAll goes through the media by ID. A listing by name would miss a medium that is renamed meanwhile.
func (s *lossSearch) addAll(ctx context.Context) error {
	for after := atoll.MediumID(0); len(s.sets) > 0; {
		heads, err := s.opts.Catalog.Heads(ctx, after, lossPage)
		if err == nil {
			err = s.addPage(ctx, heads)
		}
		if err != nil || len(heads) < lossPage {
			return err
		}
		after = heads[len(heads)-1].Medium
	}
	return nil
}

func (s *lossSearch) addPage(ctx context.Context, heads []catalog.Head) error {
	ids := make([]atoll.MediumID, len(heads))
	for i, h := range heads {
		ids[i] = h.Medium
	}
	records, err := s.opts.Catalog.LookUpMedia(ctx, ids)
	if err != nil {
		return err
	}
	for _, h := range heads {
		progress.From(ctx).Add(progress.Media, 1)
		m, decoded := records[h.Medium]
		if !decoded {
			m = &catalog.Medium{ID: h.Medium, Name: h.Medium.String()}
		}
		if m == nil || m.State == catalog.MediumDeleting {
			continue
		}
		if l := s.lossOf(ctx, h); len(l.sets) > 0 {
			l.Medium = *m
			s.found[m.ID] = l
			s.noteUser(l)
		} else if m.Parent != nil {
			s.clones = append(s.clones, *m)
		}
	}
	return ctx.Err()
}

func (s *lossSearch) noteUser(l Loss) {
	if s.users == nil {
		return
	}
	for _, id := range l.sets {
		s.users[id] = l.Medium.ID
		delete(s.sets, id)
		delete(s.short, id)
	}
}

// lost reports whether a copyset is one of those in question, and has too few members left for so many data shards.
// Unverified members do not count.
func (s *lossSearch) lost(set catalog.Copyset, data int, unverified ...atoll.NodeID) bool {
	if len(unverified) == 0 {
		return s.short[set.ID] && !controller.CanRead(s.st, set.Nodes, max(data, set.Data))
	}
	whole := slices.DeleteFunc(slices.Clone(set.Nodes), func(id atoll.NodeID) bool { return slices.Contains(unverified, id) })
	return s.sets[set.ID] && !controller.CanRead(s.st, whole, max(data, set.Data))
}

// incomplete reports whether a medium is known to have unverified replicas or shards.
func (s *lossSearch) incomplete(h catalog.Head) bool {
	_, recorded := s.st.Defects[catalog.DefectKey{Medium: h.Medium, Code: catalog.DefectIncomplete}]
	return recorded || slices.ContainsFunc(h.Sealed, func(seg catalog.Sealed) bool { return len(seg.Unverified) > 0 })
}

// lossOf returns a medium's own loss, which has no sets if there is none.
func (s *lossSearch) lossOf(ctx context.Context, h catalog.Head) Loss {
	l := Loss{Extent: LostUnknown, sets: s.candidates(h)}
	if h.Manifest != nil {
		set := s.st.CopysetOf(h.Manifest.Seg)
		if s.lost(set, 0) {
			return Loss{Extent: LostAll, sets: append(l.sets, set.ID)}
		}
		if set.ID != 0 && !controller.CanRead(s.st, set.Nodes, 0) {
			return l
		}
	}
	if len(l.sets) == 0 {
		return l
	}
	placed, err := medium.RecordedPlacement(ctx, s.opts, s.st, h.Medium)
	if err != nil {
		return l
	}
	l = Loss{Extent: LostPart}
	l.Unsealed = slices.ContainsFunc(h.Unsealed, func(u catalog.Unsealed) bool { return s.lost(s.st.CopysetOf(u.Seg), 0) })
	for _, p := range placed {
		if s.lost(s.st.Copysets[p.Copyset], p.Code.Data, p.Unverified...) {
			l.sets = append(l.sets, p.Copyset)
			l.Bytes += p.NodeBytes * int64(max(1, p.Code.Data))
		}
	}
	return l
}

// candidates returns the copysets on which a medium may have a loss, as far as its head shows.
func (s *lossSearch) candidates(h catalog.Head) (out []atoll.CopysetID) {
	incomplete := s.incomplete(h)
	summarized := h.Summary != nil && h.Summary.Copysets != nil
	if !summarized || len(h.Unsealed) > 0 {
		if incomplete {
			return slices.Collect(maps.Keys(s.sets))
		}
		return slices.Collect(maps.Keys(s.short))
	}
	for _, use := range h.Summary.Copysets {
		for _, set := range s.st.PartsOf(use.ID, use.Splits) {
			if s.lost(set, use.Data) || incomplete && s.sets[set.ID] {
				out = append(out, set.ID)
			}
		}
	}
	return out
}

// reassign has the leader give live members to the dead copysets that no medium uses (controller D12).
func (w *Worker) reassign(ctx context.Context) {
	w.opts.Jobs.Paced(ctx, reassignEvery, searchPause, periodic.Job{Name: "reassign the copysets of lost nodes", If: w.leadsVerified, Run: w.reassignOnce})
}

func searchPause(took time.Duration, _ error) time.Duration {
	return min(reassignEvery+searchRest*took, searchRestMax)
}

func (w *Worker) reassignOnce(ctx context.Context) error {
	st := w.cat.State()
	dead := controller.DeadCopysets(st, time.Now(), w.opts.RepairFrom)
	if len(dead) == 0 {
		w.deadSetUsers = nil
		return nil
	}
	s := newLossSearch(w.cat, w.nodes, st, dead)
	s.users = map[atoll.CopysetID]atoll.MediumID{}
	known, err := w.cat.HeadsOf(ctx, slices.Compact(slices.Sorted(maps.Values(w.deadSetUsers))))
	if err != nil {
		return err
	}
	if err := s.addPage(ctx, slices.Collect(maps.Values(known))); err != nil {
		return err
	}
	if err := s.addAll(ctx); err != nil {
		return err
	}
	w.deadSetUsers = s.users
	return controller.ReassignEmpty(ctx, w.cat, w.log, st, slices.DeleteFunc(dead, func(set catalog.Copyset) bool { return !s.sets[set.ID] }))
}
