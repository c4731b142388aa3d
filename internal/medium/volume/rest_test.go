package volume

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium"
)

// Compactions that time out on saturated disks take no more of their time than those that succeed.
func TestFailedCompactionRests(t *testing.T) {
	for _, free := range []int64{10, 80} {
		s := stock{Room: medium.Room{Total: 100, Free: free}}
		if failed, done := s.restAfter(10*time.Second, false, true), s.restAfter(10*time.Second, false, false); failed < done {
			t.Errorf("with %d %% free, the rest is %v after a failure and %v after a success", free, failed, done)
		}
		if s.restAfter(0, true, true) == 0 {
			t.Error("a compaction that fails immediately is repeated without a pause")
		}
	}
}
