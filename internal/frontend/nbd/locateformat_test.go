package nbd

import (
	"bytes"
	"encoding/hex"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/export"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// goldenExchange returns a request of a protocol and its answer.
func goldenExchange(t testing.TB, protocol string) []byte {
	text, err := os.ReadFile("testdata/v1." + protocol)
	if err != nil {
		t.Fatal(err)
	}
	p, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestLocateGolden(t *testing.T) {
	in := bytes.NewReader(goldenExchange(t, "locate"))
	r, err := readLocateRequest(in)
	if err != nil || r != (export.LocateRequest{Volume: 1, Attachment: atoll.UUID{2}, Generation: 3, Off: 4096, Pages: 3}) {
		t.Fatalf("request %+v, %v", r, err)
	}
	want := volume.Located{
		Extents: []medium.Extent{{Segment: atoll.SegmentID{Medium: 1, Ordinal: 5, Copyset: 6}, Block: 7, Blocks: 2}, {Blocks: 1}},
		Checks:  []uint16{0xabcd, 0x1234, 0},
	}
	if got, err := volume.ReadLocated(in, r.Pages); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("answer %+v, %v", got, err)
	}
	if _, err := volume.ReadLocated(bytes.NewReader(want.AppendTo(nil)), 2); err == nil {
		t.Error("an answer for more pages than were asked for is accepted")
	}
}

func FuzzLocate(f *testing.F) {
	f.Add(goldenExchange(f, "locate"))
	f.Fuzz(func(t *testing.T, p []byte) {
		in := bytes.NewReader(p)
		r, err := readLocateRequest(in)
		if err != nil {
			return
		}
		l, err := volume.ReadLocated(in, r.Pages)
		if again := l.AppendTo(appendLocateRequest(nil, r)); err == nil && !bytes.Equal(again, p[:len(p)-in.Len()]) {
			t.Errorf("%x is encoded again as %x", p, again)
		}
	})
}
