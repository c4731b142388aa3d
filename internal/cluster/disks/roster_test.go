package disks

import (
	"bytes"
	"encoding/binary"
	"maps"
	"os"
	"testing"

	"github.com/atollstore/atoll/internal/storage/segment"
)

func TestRosterFormat(t *testing.T) {
	want := roster{1: "host1", 10004: "h2"}
	golden, err := os.ReadFile("testdata/v1.roster")
	if err != nil {
		t.Fatal(err)
	}
	got, err := decodeRoster(golden)
	if err != nil || !maps.Equal(got, want) || !bytes.Equal(want.encode(), golden) {
		t.Fatalf("decoded %v, %v; encoded %x", got, err, want.encode())
	}
	for i := range golden {
		flipped := bytes.Clone(golden)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, golden[:i]} {
			if _, err := decodeRoster(damaged); err == nil {
				t.Errorf("%x is accepted", damaged)
			}
		}
	}
}

func FuzzRoster(f *testing.F) {
	f.Add([]byte(rosterHeader + "\x01\x00\x00\x00\x01\x00h"))
	f.Fuzz(func(t *testing.T, p []byte) {
		r, err := decodeRoster(binary.LittleEndian.AppendUint32(bytes.Clone(p), segment.CRC(p)))
		if err != nil {
			return
		}
		again, err := decodeRoster(r.encode())
		if err != nil || !maps.Equal(r, again) {
			t.Errorf("%v became %v, %v", r, again, err)
		}
	})
}
