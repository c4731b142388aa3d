package locate

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// golden returns a request and its piece.
func golden(t testing.TB) []byte {
	text, err := os.ReadFile("testdata/v2.locate")
	if err != nil {
		t.Fatal(err)
	}
	p, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestGolden(t *testing.T) {
	in := bytes.NewReader(golden(t))
	tag, r, err := readRequest(in)
	if err != nil || tag != 9 || r != (Request{Volume: 1, Handle: atoll.UUID{2}, Item: 3, Off: 4094, Size: 4099, Flags: KeepAtime}) {
		t.Fatalf("request %d: %+v, %v", tag, r, err)
	}
	run := func(at int64, o atoll.Ordinal, block atoll.BlockNo, checks ...uint16) volume.LocatedRun {
		e := medium.Extent{Segment: atoll.SegmentID{Medium: 1, Ordinal: o, Copyset: 6}, Block: block, Blocks: atoll.BlockNo(len(checks))}
		return volume.LocatedRun{At: at, Located: volume.Located{Extents: []medium.Extent{e}, Checks: checks}}
	}
	want := Piece{Skip: 4094, Size: 4099, Runs: []volume.LocatedRun{run(0x3000, 5, 7, 0xabcd, 0x1234), run(0x9000, 8, 1, 0x5678)}}
	p, err := ReadPiece(in)
	if err != nil || !reflect.DeepEqual(p, want) {
		t.Fatalf("piece %+v, %v", p, err)
	}
	for _, p.Size = range []int{1, 4098, 4099 + 4096} {
		if _, err := ReadPiece(bytes.NewReader(p.AppendTo(nil))); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("three pages for %d bytes: %v", p.Size, err)
		}
	}
}

func FuzzExchange(f *testing.F) {
	f.Add(golden(f))
	f.Fuzz(func(t *testing.T, data []byte) {
		in := bytes.NewReader(data)
		tag, r, badRequest := readRequest(in)
		p, badPiece := ReadPiece(in)
		if badRequest != nil || badPiece != nil {
			return
		}
		again := p.AppendTo(r.encode(tag))
		if p.bufferSize() > MaxBytes || !bytes.Equal(again, data[:len(data)-in.Len()]) {
			t.Errorf("%x needs %d bytes, and is encoded again as %x", data, p.bufferSize(), again)
		}
	})
}
