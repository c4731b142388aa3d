package medium

import (
	"cmp"
	"context"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// This file keeps a medium's record in its log from the first write on, whatever is compacted later.

// Roster lists the nodes that a cluster had at one revision of its catalog. It tells a restored catalog
// which nodes to wait for.
type Roster struct {
	Hosts      map[string][]atoll.NodeID `json:"hosts"`
	Generation int64                     `json:"generation,omitempty"`
	Rev        int64                     `json:"rev"`
}

// rosterOf returns the nodes that are not removed.
func rosterOf(st *catalog.State) Roster {
	r := Roster{Hosts: map[string][]atoll.NodeID{}, Generation: st.Generation, Rev: st.Rev}
	for id, n := range st.Nodes {
		if n.State != catalog.NodeRemoved {
			r.Hosts[n.Host] = append(r.Hosts[n.Host], id)
		}
	}
	for _, ids := range r.Hosts {
		slices.Sort(ids)
	}
	return r
}

// Newer returns the later of two rosters.
func (r Roster) Newer(other Roster) Roster {
	if cmp.Or(cmp.Compare(other.Generation, r.Generation), cmp.Compare(other.Rev, r.Rev)) > 0 {
		return other
	}
	return r
}

// submitFirstNote queues a note ahead of all other appends, so that no write is acknowledged before the log says
// whose it is. Nobody waits for the outcome: if this note fails, the one after the first append takes its place.
func (m *Medium) submitFirstNote(ctx context.Context, w *stream.Writer) {
	h := m.own.head()
	note := encodeNote(&h, m.noted(h))
	buf := host.Alloc(len(note))
	defer buf.Release()
	copy(buf.Bytes(), note)
	e := &stream.Entry{Verbatim: true}
	e.Add(segment.Record{Kind: kindNote, Blocks: uint16(len(note) / atoll.BlockSize), Key: uint64(h.Epoch)}, buf, buf.Bytes()[:len(note)])
	if w.Submit(ctx, e) != nil {
		e.Reset()
	}
}

// frameLength returns the length of a valid record without its padding.
func frameLength(p []byte) int { return int(le.Uint32(p[12:])) }

// withNote puts a note into the padding of a manifest's root, which older releases ignore. It leaves the note out
// if the two do not fit into a batch.
func withNote(root, note []byte) []byte {
	p := slices.Concat(root[:frameLength(root)], note[:frameLength(note)])
	if len(p) > atoll.MaxBatchBlocks*atoll.BlockSize {
		return root
	}
	return padded(p)
}

// noteBehind returns the record that follows a valid root of a manifest, or nil if there is none.
func noteBehind(root []byte) *noted {
	_, rec, _ := parseNote(root[frameLength(root):]) // Older releases wrote zeros there.
	return rec
}
