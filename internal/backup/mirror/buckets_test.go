package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func goldenBuckets(t testing.TB) []byte {
	data, err := os.ReadFile("testdata/buckets-1.json")
	if err != nil {
		t.Fatal(err)
	}
	return bytes.TrimSpace(data)
}

func TestBucketsGolden(t *testing.T) {
	want := goldenBuckets(t)
	offer, err := parseBuckets(string(want), 2)
	if got, _ := json.Marshal(offer); err != nil || !bytes.Equal(got, want) {
		t.Errorf("wrote %s (%v), want %s", got, err, want)
	}
	if _, err := parseBuckets(string(want), 1); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a bucket beyond the mirror's media: %v", err)
	}
}

func FuzzBuckets(f *testing.F) {
	f.Add(string(goldenBuckets(f)))
	f.Fuzz(func(t *testing.T, text string) {
		offer, _ := parseBuckets(text, 2)
		for _, b := range offer.Buckets {
			if b.Index < 0 || b.Index > 1 || b.Owner.Name == "" {
				t.Errorf("accepted %+v", b)
			}
		}
	})
}
