package stream

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Long reads that are many at once are not taken for those of a slow disk, and
// short ones that take as long are.
func TestLoadOfLongReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for bytes, want := range map[int]bool{1 << 20: false, atoll.BlockSize: true} {
			var l load
			epoch := time.Now()
			for range 50 {
				began := l.begin(epoch)
				time.Sleep(9 * time.Millisecond)
				l.end(epoch, began, bytes)
			}
			if l.slow(epoch) != want {
				t.Errorf("after reads of %d bytes in 9 ms it counts as slow: %v", bytes, !want)
			}
		}
	})
}

// A local node is preferred also with many reads under way, until it is slow; and later tried again.
func TestLocalNodeIsPreferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l load
		epoch := time.Now()
		preferredAfter := func(took time.Duration) bool {
			for range 32 {
				defer l.end(epoch, l.begin(epoch), atoll.BlockSize)
			}
			time.Sleep(took)
			return l.preferred(epoch)
		}
		if preferredAfter(time.Millisecond); !preferredAfter(time.Millisecond) {
			t.Error("not preferred with 32 quick reads under way")
		}
		if preferredAfter(20 * time.Millisecond); preferredAfter(20*time.Millisecond) || l.preferred(epoch) {
			t.Error("preferred although it is slow")
		}
		if time.Sleep(time.Second); !l.preferred(epoch) {
			t.Error("never tried again")
		}
	})
}
