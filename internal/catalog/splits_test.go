package catalog

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func catSplits(t *testing.T, p pair) {
	must(p.a.Init(p.ctx, Cluster{ID: atoll.UUID{1}, Level: Level}))(t)
	s := openSession(t, p.a, "a")
	defer s.Close(p.ctx)
	for n := range byte(4) {
		must(p.a.RegisterNode(p.ctx, s, disk(n+1)))(t)
	}
	whole := must(p.a.EnsureCopyset(p.ctx, []atoll.NodeID{1, 2, 3}))(t)
	shards := must(p.a.ShardCopyset(p.ctx, whole, 2))(t)
	waitState(t, p.a, func(st *State) bool { return st.Copysets[shards.ID].Data == 2 })
	if !shards.Retired || must(p.a.ShardCopyset(p.ctx, whole, 2))(t).ID != shards.ID {
		t.Errorf("the set for shards takes replicas, or is not found again: %+v", shards)
	}

	_, half, err := p.a.SplitCopyset(p.ctx, whole)
	wantErr(t, err, nil)
	_, _, err = p.a.SplitCopyset(p.ctx, whole)
	wantErr(t, err, atoll.ErrConflict)
	_, err = p.b.StartMove(p.ctx, whole, Move{Old: 1, New: 4})
	wantErr(t, err, atoll.ErrConflict)
	head := must(p.a.Acquire(p.ctx, must(p.a.CreateMedium(p.ctx, volume("v")))(t).ID, s))(t)
	_, err = p.a.SwapHead(p.ctx, head, whole.ID)
	wantErr(t, err, atoll.ErrBusy)

	half = must(p.a.StartMove(p.ctx, half, Move{Old: 1, New: 4}))(t)
	_, _, err = p.a.SplitCopyset(p.ctx, half)
	wantErr(t, err, atoll.ErrInvalid)
	half = must(p.a.FinishMove(p.ctx, must(p.a.SettleMove(p.ctx, half, 4))(t), 4))(t)
	for _, set := range []Copyset{whole, half} {
		if !half.Retired || must(p.a.EnsureCopyset(p.ctx, set.Nodes))(t).ID == set.ID {
			t.Errorf("copyset %v takes new segments after a split", set.ID)
		}
	}
}

// The records and the hash are a stored format: if they changed, segments would be looked for on the wrong nodes.
func TestStoredSplits(t *testing.T) {
	const stored = `[{"id":1,"nodes":[1],"version":1,"retired":true,"splits":[2,3]},` +
		`{"id":2,"nodes":[1],"version":1,"retired":true,"part":{"root":1,"depth":1,"bits":1},"splits":[4]},` +
		`{"id":3,"nodes":[1],"version":1,"retired":true,"part":{"root":1,"depth":2,"bits":2}},` +
		`{"id":4,"nodes":[1],"version":1,"retired":true,"part":{"root":1,"depth":2,"bits":3}}]`
	a, b := Copyset{ID: 1, Nodes: []atoll.NodeID{1}, Version: 1}.Halves(2)
	a, c := a.Halves(3)
	b, d := b.Halves(4)
	text := string(must(json.Marshal([]Copyset{a, b, c, d}))(t))
	if text != stored {
		t.Errorf("the records are %s", text)
	}
	hash := SplitHash(atoll.SegmentID{Medium: 0x0123456789abcdef, Ordinal: 7})
	if hash != 0x60708c05 {
		t.Errorf("the hash is %#x", hash)
	}
	st := &State{Copysets: map[atoll.CopysetID]Copyset{1: a, 2: b, 3: c, 4: d}}
	for o := range atoll.Ordinal(100) {
		seg := atoll.SegmentID{Medium: 5, Ordinal: o, Copyset: 1}
		in := slices.DeleteFunc(st.PartsOf(1, 0), func(s Copyset) bool { return !s.Contains(seg) })
		want := atoll.CopysetID(SplitHash(seg)%4 + 1)
		if len(in) != 1 || in[0].ID != want || st.CopysetOf(seg).ID != want {
			t.Fatalf("segment %v is in %v and found in %v, want %v", seg, in, st.CopysetOf(seg).ID, want)
		}
	}
}
