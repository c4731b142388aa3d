package medium

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func compressedPart() *tablePart {
	return &tablePart{medium: 5, serial: 9, rows: []row{
		{3, entry{State: stateLive, Lane: catalog.Hot, Copyset: 1, Length: 900, Size: 1024, Live: 880, Incompressible: true}},
		{4, entry{State: stateLive, Lane: catalog.Bulk, Copyset: 1, Length: 12, Size: 1024}},
		{9, entry{State: stateLive, Lane: catalog.Shards, Code: catalog.Code{Data: 4, Parity: 2}, Copyset: 2, Length: 5001, Size: 1204, Stored: 1204, Salt: 77, Unverified: []atoll.NodeID{6}}},
	}}
}

func sampleLengths() *lengthsPage {
	lengths := make([]uint16, pageFrames)
	for i := range lengths {
		lengths[i] = uint16(atoll.BlockSize - i*i%atoll.BlockSize)
	}
	return newLengthsPage(5, 9, 1, 123_456, lengths)
}

func sampleBlock() (p []byte) {
	for i := 0; len(p) < atoll.BlockSize; i++ {
		p = fmt.Appendf(p, "line %d of a log\n", i*i)
	}
	return p[:atoll.BlockSize]
}

func TestCompressionFormats(t *testing.T) {
	p := compressedPart().encode()
	golden(t, "v6.chunk", p)
	if got, err := parseTablePart(p); err != nil || !reflect.DeepEqual(got, compressedPart()) {
		t.Errorf("part: %v\n got %+v", err, got)
	}
	p = sampleLengths().encode()
	golden(t, "v1.lengths", p)
	got, err := parseLengthsPage(p)
	if err != nil || len(p) != atoll.BlockSize || !reflect.DeepEqual(got, sampleLengths()) {
		t.Fatalf("page of %d bytes: %v", len(p), err)
	}
	at := int64(123_456)
	for i, n := range got.lengths {
		if from, to := got.frame(i); from != at || to != at+int64(n) {
			t.Fatalf("frame %d is from %d to %d, want %d bytes at %d", i, from, to, n, at)
		}
		at += int64(n)
	}
}

// A newer zstd library may write other frames, so the golden one is only decoded.
func TestGoldenFrame(t *testing.T) {
	const path = "testdata/v1.frame"
	codec, scratch := newBlockCodec(), make([]byte, decodeSpace)
	if *rewrite {
		golden(t, "v1.frame", codec.appendFrame(nil, sampleBlock()))
	}
	frame, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := codec.decode(frame, scratch); err != nil || !bytes.Equal(got, sampleBlock()) || len(frame) > atoll.BlockSize/2 {
		t.Errorf("frame of %d bytes: %v", len(frame), err)
	}
	bad := map[string][]byte{
		"cut":   frame[:len(frame)-1],
		"short": codec.encoder.EncodeAll(sampleBlock()[1:], nil),
		"long":  codec.encoder.EncodeAll(make([]byte, 1<<20), nil),
		"twice": append(bytes.Clone(frame), frame...),
	}
	for name, p := range bad {
		if _, err := codec.decode(p, scratch); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("%s frame: %v", name, err)
		}
	}
}

func TestImpossibleCompressedEntries(t *testing.T) {
	for name, change := range map[string]func(*entry){
		"without a code":       func(e *entry) { e.Code, e.Lane = catalog.Code{}, catalog.Hot },
		"with unequal shards":  func(e *entry) { e.Stored++ },
		"shorter than lengths": func(e *entry) { e.Stored = 4 },
		"too long":             func(e *entry) { e.Length = atoll.MaxSegmentBlocks + 1 },
	} {
		part := compressedPart()
		change(&part.rows[2].entry)
		if _, err := parseTablePart(part.encode()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("entry %s: %v", name, err)
		}
	}
}

func FuzzLengths(f *testing.F) {
	f.Add(newLengthsPage(1, 2, 0, 8192, []uint16{1, atoll.BlockSize, 700}).encode()[:lengthsFixed+6])
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < lengthsFixed {
			return
		}
		p = bytes.Clone(p)
		le.PutUint32(p[12:], uint32(len(p)))
		le.PutUint32(p[8:], frameCRC(p))
		g, err := parseLengthsPage(p)
		if err != nil {
			return
		}
		if _, end := g.frame(len(g.lengths) - 1); end != g.end {
			t.Errorf("the last frame ends at %d, not at %d", end, g.end)
		}
		if again, err := parseLengthsPage(g.encode()); err != nil || !reflect.DeepEqual(again, g) {
			t.Errorf("the page does not survive another round: %v", err)
		}
	})
}

func FuzzFrame(f *testing.F) {
	codec := newBlockCodec()
	f.Add(codec.appendFrame(nil, sampleBlock()))
	f.Add(codec.appendFrame(nil, make([]byte, atoll.BlockSize)))
	f.Fuzz(func(t *testing.T, p []byte) {
		scratch, block := make([]byte, decodeSpace), make([]byte, atoll.BlockSize)
		if got, err := codec.decode(p, scratch); err == nil && len(got) != atoll.BlockSize {
			t.Errorf("a frame gives %d bytes", len(got))
		}
		copy(block, p)
		frame := codec.appendFrame(nil, block)
		if got, err := codec.decode(frame, scratch); err != nil || !bytes.Equal(got, block) || len(frame) > atoll.BlockSize {
			t.Errorf("a block does not survive its frame of %d bytes: %v", len(frame), err)
		}
	})
}
