package mediastats

import (
	"cmp"
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// sampleEvery is how often a server samples its load, and sampleWeight is the weight of the last sample.
	sampleEvery  = 5 * time.Second
	sampleWeight = 0.3
	// workBytes is how many bytes count as one more request.
	workBytes = 64 << 10
)

// ReportLoad measures the load of the open media and reports it to the other servers, until stopping
// is closed. It samples at the given interval, or at the default one for 0.
func (s *Stats) ReportLoad(ctx context.Context, stopping <-chan struct{}, session func() *catalog.Session, every time.Duration) {
	last := time.Now()
	for range retry.Every(ctx, cmp.Or(every, sampleEvery)) {
		select {
		case <-stopping:
			return
		default:
		}
		now, reported := s.sample(time.Since(last)), session().Process().Duty
		last = time.Now()
		if diff := max(now.Work-reported.Work, reported.Work-now.Work); diff > reported.Work/4+100 || now.Media != reported.Media {
			_ = session().SetDuty(ctx, now) // A later sample reports again.
		}
	}
}

// sample adds each medium's requests since the last call to its moving average, and returns the sum.
func (s *Stats) sample(since time.Duration) (sum catalog.Duty) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for o, last := range s.open {
		st := o.Volume().Stats()
		requests := st.Reads + st.Writes + st.Discards + st.Flushes + (st.ReadBytes+st.WriteBytes)/workBytes
		rate, before := float64(requests-last.requests)/max(since.Seconds(), 0.001), float64(o.Work())
		last.requests = requests
		o.SetWork(int64(before + sampleWeight*(rate-before)))
		sum.Media, sum.Work = sum.Media+1, sum.Work+o.Work()
	}
	return sum
}
