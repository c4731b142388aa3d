package mirror

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

const page = atoll.BlockSize

// image is a version in memory, with the ranges in which it differs from its base.
type image struct {
	data    []byte
	changes []*atollv1.Extent
}

func (m image) Changes(_ context.Context, from int64, fn func(off, n int64, hole bool) bool) error {
	for _, e := range m.changes {
		if off, end := max(e.Offset, from), e.Offset+e.Length; off < end && !fn(off, end-off, e.Zero) {
			break
		}
	}
	return nil
}

func (m image) ReadAt(_ context.Context, p []byte, off int64) error {
	copy(p, m.data[off:])
	return nil
}

// Batches are valid, and give the version also if the stream breaks after each of them.
func TestBatchesResume(t *testing.T) {
	base := make([]byte, 16<<20)
	random := rand.NewChaCha8([32]byte{})
	random.Read(base)
	version := image{data: slices.Clone(base)}
	change := func(off, n int64, zero bool) {
		version.changes = append(version.changes, &atollv1.Extent{Offset: off, Length: n, Zero: zero})
		if clear(version.data[off : off+n]); !zero {
			random.Read(version.data[off : off+n])
		}
	}
	change(0, 2*batchBytes+page, false)
	for i := range int64(batchExtents + 100) {
		change(4<<20+2*i*page, page, i%8 != 0)
	}
	change(16<<20-page, page, false)

	cut := errors.New("cut")
	var at int64
	streams := 0
	for done := false; !done; streams++ {
		err := sendChanges(t.Context(), version, at, func(batch *atollv1.GetMirrorPagesResponse) (err error) {
			if at, err = checkBatch(batch, at, int64(len(base))); err != nil {
				return err
			}
			done = batch.Done
			return errors.Join(cut, eachExtent(batch, func(e *atollv1.Extent, data []byte) error {
				clear(base[e.Offset : e.Offset+e.Length])
				copy(base[e.Offset:], data)
				return nil
			}))
		})
		if !errors.Is(err, cut) {
			t.Fatal(err)
		}
	}
	if streams != 4 || !bytes.Equal(base, version.data) {
		t.Errorf("after %d streams, want 4, the copy is equal: %v", streams, bytes.Equal(base, version.data))
	}
}

func badBatches() map[string]*atollv1.GetMirrorPagesResponse {
	batch := func(data int, extents ...*atollv1.Extent) *atollv1.GetMirrorPagesResponse {
		return &atollv1.GetMirrorPagesResponse{Extents: extents, Data: make([]byte, data)}
	}
	return map[string]*atollv1.GetMirrorPagesResponse{
		"empty":           batch(0),
		"before":          batch(page, &atollv1.Extent{Length: page}),
		"beyond":          batch(page, &atollv1.Extent{Offset: 1 << 20, Length: page}),
		"overflow":        batch(0, &atollv1.Extent{Offset: page, Length: 1<<63 - page, Zero: true}),
		"negative":        batch(0, &atollv1.Extent{Offset: 2 * page, Length: -page, Zero: true}),
		"unaligned":       batch(page, &atollv1.Extent{Offset: page + 1, Length: page}),
		"overlapping":     batch(0, &atollv1.Extent{Offset: page, Length: 2 * page, Zero: true}, &atollv1.Extent{Offset: 2 * page, Length: page, Zero: true}),
		"too little data": batch(page, &atollv1.Extent{Offset: page, Length: 2 * page}),
		"too much data":   batch(page, &atollv1.Extent{Offset: page, Length: page, Zero: true}),
	}
}

func TestBadBatches(t *testing.T) {
	for name, batch := range badBatches() {
		if _, err := checkBatch(batch, page, 1<<20); !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// What checkBatch admits lies within the medium.
func FuzzBatch(f *testing.F) {
	seeds := badBatches()
	seeds["good"] = &atollv1.GetMirrorPagesResponse{Extents: []*atollv1.Extent{{Offset: page, Length: page}}, Data: make([]byte, page)}
	for _, batch := range seeds {
		wire, _ := proto.Marshal(batch)
		f.Add(wire)
	}
	f.Fuzz(func(t *testing.T, wire []byte) {
		batch := &atollv1.GetMirrorPagesResponse{}
		if proto.Unmarshal(wire, batch) != nil {
			return
		}
		end, err := checkBatch(batch, page, 1<<20)
		if err != nil {
			return
		}
		_ = eachExtent(batch, func(e *atollv1.Extent, data []byte) error {
			if e.Offset < page || e.Offset+e.Length > end || end > 1<<20 || !e.Zero && int64(len(data)) != e.Length {
				t.Errorf("admitted %v with %d bytes, up to %d", e, len(data), end)
			}
			return nil
		})
	})
}

func TestSurplusVersions(t *testing.T) {
	have := held{{Snapshot: "a", Number: 1}, {Snapshot: "b", Number: 2}, {Snapshot: "c", Number: 3}, {Snapshot: "d", Number: 4}}
	snapshot := func(id string, number uint64) []catalog.MirrorSnapshot {
		return []catalog.MirrorSnapshot{{ID: id, Versions: []uint64{number}}}
	}
	for name, c := range map[string]struct {
		m    catalog.Mirror
		want []uint64
	}{
		"current and pending stay": {catalog.Mirror{Role: catalog.MirrorFollower, Snapshots: snapshot("b", 2), Pending: &catalog.PendingSnapshot{ID: "d"}}, []uint64{1, 3}},
		"restored catalog":         {catalog.Mirror{Role: catalog.MirrorSource, Snapshots: snapshot("older", 9)}, nil},
		"restored, without any":    {catalog.Mirror{Role: catalog.MirrorFollower}, nil},
		"first copy restarted":     {catalog.Mirror{Role: catalog.MirrorFollower, GivenUp: "c", Pending: &catalog.PendingSnapshot{ID: "d"}}, []uint64{3}},
		"removed":                  {catalog.Mirror{Role: catalog.MirrorRemoving, Snapshots: snapshot("d", 4)}, []uint64{1, 2, 3, 4}},
	} {
		c.m.Media = []atoll.MediumID{7}
		if got := surplus(c.m, 7, have); !slices.Equal(got, c.want) {
			t.Errorf("%s: deletes %v, want %v", name, got, c.want)
		}
	}
	whole := wholeSnapshots([]held{have, {{Snapshot: "c", Number: 8}}})
	if len(whole) != 1 || whole[0].ID != "c" || !slices.Equal(whole[0].Versions, []uint64{3, 8}) {
		t.Errorf("whole snapshots: %v", whole)
	}
}

// The record may be older than the medium, whose versions are 1, 2 and 3.
func TestRecordBehindMedium(t *testing.T) {
	have := held{{Snapshot: "a", Number: 1}, {Snapshot: "b", Number: 2}, {Snapshot: "c", Number: 3}}
	demoted := medium.Version{Number: 3, Flags: medium.FlagInternal, Props: map[string]string{propDemoted: "true"}}
	for _, c := range []struct {
		role        catalog.MirrorRole
		current     string
		overwritten bool
		resetTo     uint64
		revealed    bool
	}{
		{catalog.MirrorSource, "b", false, 0, false}, // A demotion was rolled back.
		{catalog.MirrorSource, "b", true, 3, false},
		{catalog.MirrorDemoting, "b", false, 0, false},
		{catalog.MirrorDemoting, "b", true, 3, false},
		{catalog.MirrorRemoving, "b", true, 3, false},
		{catalog.MirrorFollower, "b", true, 0, true},
		{catalog.MirrorFollower, "c", false, 0, false},
		{catalog.MirrorPromoting, "b", true, 2, true},
		{catalog.MirrorPromoting, "gone", false, 3, true},
	} {
		m := catalog.Mirror{Role: c.role, Snapshots: []catalog.MirrorSnapshot{{ID: c.current}}}
		if to, revealed := resetTarget(m, have, c.overwritten), forgotten(m, have.number(c.current), demoted); to != c.resetTo || revealed != c.revealed {
			t.Errorf("%+v: resets to %d, reveals: %v", c, to, revealed)
		}
	}
}

func TestRepeatedDemotionKeepsTheBase(t *testing.T) {
	var m catalog.Mirror
	for _, id := range strings.Fields("base offered c d e f g") {
		m.Pending = &catalog.PendingSnapshot{ID: id}
		appendSnapshot(&m, nil)
	}
	if len(m.Snapshots) != maxSnapshots || commonBase(m.Snapshots, []string{"base", "offered", "theirs"}) != 1 || m.Current().ID != "g" {
		t.Errorf("snapshots: %v", m.Snapshots)
	}
}

// No refusal of an address or a credential quotes a secret.
func TestBadRemotes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "login")
	for _, c := range []struct{ address, login string }{
		{"atoll://bob:hunter2@127.0.0.1:7400", "atoll1:hash:hunter2"},
		{"atoll://127.0.0.1", "atoll1:hash:hunter2"},
		{"atoll://127.0.0.1:7400,", "atoll1:hash:hunter2"},
		{"atoll://127.0.0.1:7400/path", "atoll1:hash:hunter2"},
		{"atoll://127.0.0.1:7400", "hunter2"},
		{"atoll://127.0.0.1:7400", "bob:hunter2"}, // The CA is missing.
		{"atoll://127.0.0.1:7400", "atoll1:hash:hunter2\nmore"},
	} {
		if err := os.WriteFile(file, []byte(c.login+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := newDialer(nil).connect(catalog.Remote{Name: "east", Address: c.address, CredentialsFile: file})
		if !errors.Is(err, atoll.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v: %v", c, err)
		}
	}
}

// The other cluster may run another release. The golden file is a stream of pages: each message
// in binary protobuf behind its length.
func TestPagesGolden(t *testing.T) {
	version := image{data: bytes.Repeat([]byte("page"), page), changes: []*atollv1.Extent{{Length: page, Zero: true}, {Offset: 2 * page, Length: page}}}
	layout := ingest.Layout{Kind: catalog.KindDB, Size: 4 * page, Level: 5, Keyspace: "typed", ImageSize: "16000"}
	var sent bytes.Buffer
	send := func(m *atollv1.GetMirrorPagesResponse) error {
		_, err := protodelim.MarshalTo(&sent, m)
		return err
	}
	if err := errors.Join(send(&atollv1.GetMirrorPagesResponse{Layout: layoutMessage(layout)}), sendChanges(t.Context(), version, 0, send)); err != nil {
		t.Fatal(err)
	}
	golden, err := os.ReadFile("testdata/pages-1.bin")
	if err != nil || !bytes.Equal(sent.Bytes(), golden) {
		t.Fatalf("sent %x, want %x: %v", sent.Bytes(), golden, err)
	}
	var first, batch atollv1.GetMirrorPagesResponse
	in := bytes.NewReader(golden)
	if err := errors.Join(protodelim.UnmarshalFrom(in, &first), protodelim.UnmarshalFrom(in, &batch)); err != nil {
		t.Fatal(err)
	}
	if end, err := checkBatch(&batch, 0, layout.Size); err != nil || end != 3*page || !batch.Done || layoutOf(first.Layout) != layout {
		t.Errorf("read %v, and pages up to %d: %v", first.Layout, end, err)
	}
}
