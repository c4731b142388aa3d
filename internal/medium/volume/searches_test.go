package volume

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/medium"
)

// searchedStore claims a number of segments, and counts those that searches visit.
type searchedStore struct {
	Store
	segments int
	visited  atomic.Int64
}

func (s *searchedStore) Garbage() medium.Garbage { return medium.Garbage{Segments: s.segments} }

func (s *searchedStore) Victims(int) []medium.Victim {
	s.visited.Add(int64(s.segments))
	return nil
}

func (s *searchedStore) Miscoded(limit int) []medium.Victim { return s.Victims(limit) }

func TestLargeVolumesSearchSeldom(t *testing.T) {
	visitedInAnHour := func(segments int) (visited int64) {
		synctest.Test(t, func(t *testing.T) {
			s := &searchedStore{Store: newMemStore(1<<20, 1), segments: segments}
			v := mustOpen(t, s, Options{})
			defer v.Abort()
			time.Sleep(time.Hour + time.Second)
			visited = s.visited.Swap(0)
			v.Reclaim()
			synctest.Wait()
			if s.visited.Load() == 0 {
				t.Errorf("with %d segments, Reclaim starts no search", segments)
			}
		})
		return visited
	}
	small, large := visitedInAnHour(1<<14), visitedInAnHour(10<<14)
	if large == 0 || 2*large > 3*small {
		t.Errorf("searches visit %d segments, and %d in a volume that is ten times as large", small, large)
	}
}
