package node

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func testMark() ScrubMark {
	return ScrubMark{
		After: testSeg(12), Begun: time.Unix(1700000000, 5).UTC(), Whole: time.Unix(1600000000, 0).UTC(), Bytes: 1 << 40,
		Now: ScrubFound{Damaged: 3, Repaired: 2}, Last: ScrubFound{Damaged: 7, Repaired: 7},
	}
}

// The progress of the scrub survives a restart, and its loss does no harm.
func TestScrubMark(t *testing.T) {
	fs := dirFS(t)
	n := openNode(t, fs)
	if m := n.ScrubMark(); m != (ScrubMark{}) {
		t.Errorf("of a new disk: %+v", m)
	}
	for range 2 {
		if err := n.SetScrubMark(testMark()); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = openNode(t, fs)
	if m := n.ScrubMark(); m != testMark() {
		t.Errorf("after a restart: %+v", m)
	}
	f, err := fs.Open(scrubFile)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{1}, 50); err != nil {
		t.Fatal(err)
	}
	if m := n.ScrubMark(); m != (ScrubMark{}) {
		t.Errorf("damaged: %+v", m)
	}
}

// TestScrubGolden holds the scrub mark to testdata/v1.scrub.
func TestScrubGolden(t *testing.T) {
	const path = "testdata/v1.scrub"
	if *rewrite {
		if err := os.WriteFile(path, encodeScrub(testMark()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	p, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if m, err := parseScrub(p); err != nil || m != testMark() {
		t.Errorf("%+v, %v", m, err)
	}
}

func FuzzScrub(f *testing.F) {
	f.Add(encodeScrub(testMark()))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, p []byte) {
		m, err := parseScrub(p)
		switch {
		case err == nil:
			if again, err := parseScrub(encodeScrub(m)); err != nil || again != m {
				t.Errorf("%+v became %+v, %v", m, again, err)
			}
		case !errors.Is(err, atoll.ErrCorrupt) && !errors.Is(err, atoll.ErrVersion):
			t.Error(err)
		}
	})
}
