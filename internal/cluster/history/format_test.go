package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// goldenSamples are those of testdata/v1.history.
func goldenSamples() []Sample {
	return []Sample{
		{Time: 1_700_000_000_000, Total: 3 << 40, Used: 5 << 30, Reclaimable: 1 << 20, Activity: catalog.Activity{
			ReadBytes: 1, WrittenBytes: 2, Reads: catalog.Operations{Count: 3, Took: 4}, Writes: catalog.Operations{Count: 5, Took: 6},
			Flushes: catalog.Operations{Count: 7, Took: 8}, Files: catalog.Operations{Count: 9, Took: 10}, Commands: catalog.Operations{Count: 11, Took: 1 << 62},
		}},
		{Time: 1_700_000_010_000, Total: 3 << 40, Used: 4 << 30},
		{Time: 1_700_003_600_000},
	}
}

func golden(t testing.TB) []byte {
	p, err := os.ReadFile("testdata/v1.history")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestGoldenFile(t *testing.T) {
	if got, err := Decode(golden(t)); err != nil || !slices.Equal(got, goldenSamples()) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	if got := Encode(goldenSamples()); !bytes.Equal(got, golden(t)) {
		t.Errorf("encoded %x", got)
	}
}

func TestDamageIsDetected(t *testing.T) {
	whole := golden(t)
	for i := range whole {
		want, changed := atoll.ErrCorrupt, bytes.Clone(whole)
		if changed[i] ^= 0x10; i == 4 {
			want = atoll.ErrVersion
		}
		if _, err := Decode(changed); !errors.Is(err, want) {
			t.Errorf("byte %d changed: %v, want %v", i, err, want)
		}
		if _, err := Decode(whole[:i]); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("cut after %d bytes: %v", i, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(golden(f))
	f.Add(Encode(nil))
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) >= headerBytes { // A valid checksum lets the input reach the decoder.
			p = bytes.Clone(p)
			binary.LittleEndian.PutUint32(p[8:], checksum(p[12:]))
		}
		samples, err := Decode(p)
		if err != nil {
			return
		}
		if again, err := Decode(Encode(samples)); err != nil || !slices.Equal(again, samples) {
			t.Fatalf("no round trip: %v", err)
		}
		for i := 1; i < len(samples); i++ {
			if samples[i].Time <= samples[i-1].Time {
				t.Fatal("the times do not rise")
			}
		}
	})
}
