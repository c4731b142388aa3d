package s3

import (
	"bytes"
	"encoding/hex"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
)

func goldenPiece(t testing.TB) []byte {
	text, err := os.ReadFile("testdata/v1.locate")
	if err != nil {
		t.Fatal(err)
	}
	p, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPieceGolden(t *testing.T) {
	p, err := readPiece(bytes.NewReader(goldenPiece(t)))
	if err != nil || p.skip != 4094 || p.size != 4099 || len(p.runs) != 2 || p.runs[1].At != 0x9000 ||
		p.runs[0].Extents[0].Block != 7 || p.runs[1].Checks[0] != 0x5678 {
		t.Fatalf("piece %+v, %v", p, err)
	}
	for _, size := range []int{4098, 4099 + 4096} {
		p.size = size
		if _, err := readPiece(bytes.NewReader(p.encode())); err == nil || size > 4099 && !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("three pages for %d bytes: %v", size, err)
		}
	}
}

func FuzzPiece(f *testing.F) {
	f.Add(goldenPiece(f))
	f.Fuzz(func(t *testing.T, data []byte) {
		in := bytes.NewReader(data)
		p, err := readPiece(in)
		if err == nil && (p.pages() > maxPiecePages || !bytes.Equal(p.encode(), data[:len(data)-in.Len()])) {
			t.Errorf("%x has %d pages, and is encoded again as %x", data, p.pages(), p.encode())
		}
	})
}
