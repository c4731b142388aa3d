package mediastats

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// Stats adds up what the media of a server do. It is their mediaset.Observer.
type Stats struct {
	times *Times

	mu    sync.Mutex
	open  map[*mediaset.Handle]*counted
	total catalog.Activity // total covers all media that were ever open here.
}

// counted has a medium's counters as they were last read.
type counted struct {
	catalog.Activity
	files    *fs.FS // files is the file system whose operations were counted. A restore replaces it.
	requests int64  // requests is the count at the last sample of the load.
}

// New registers the histogram of operations.
func New(reg prometheus.Registerer) *Stats {
	return &Stats{times: newTimes(reg), open: map[*mediaset.Handle]*counted{}}
}

// Times returns the histograms of block operations.
func (s *Stats) Times() *Times { return s.times }

// Opened implements mediaset.Observer.
func (s *Stats) Opened(o *mediaset.Handle, took time.Duration) {
	s.times.vec.WithLabelValues(string(o.Medium().Info().Kind), "open").Observe(took.Seconds())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[o] = &counted{}
}

// Closing implements mediaset.Observer.
func (s *Stats) Closing(o *mediaset.Handle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count(o, s.open[o])
	delete(s.open, o)
}

// Activity returns what clients have done with media at this server since it started, except for Redis's commands.
func (s *Stats) Activity() catalog.Activity {
	s.mu.Lock()
	defer s.mu.Unlock()
	for o, last := range s.open {
		s.count(o, last)
	}
	a := s.total
	a.Reads, a.Writes, a.Flushes = observed(s.times.Read), observed(s.times.Write), observed(s.times.Flush)
	return a
}

// count adds what a medium has done since the last call. The caller holds s.mu.
func (s *Stats) count(o *mediaset.Handle, last *counted) {
	st := o.Volume().Stats()
	now := catalog.Activity{ReadBytes: st.ReadBytes, WrittenBytes: st.WriteBytes, Files: last.Files}
	if files, ok := o.Slot().Peek().(*fs.FS); ok {
		if files != last.files {
			last.files, last.Files = files, catalog.Operations{}
		}
		now.Files = catalog.Operations{}
		for _, d := range files.Done() {
			now.Files.Count, now.Files.Took = now.Files.Count+d.Count, now.Files.Took+d.Took
		}
	}
	s.total, last.Activity = s.total.Plus(now.Since(last.Activity)), now
}

// observed returns the count and the sum of a histogram of seconds.
func observed(o prometheus.Observer) catalog.Operations {
	var m dto.Metric
	if histogram, ok := o.(prometheus.Metric); !ok || histogram.Write(&m) != nil {
		return catalog.Operations{}
	}
	return catalog.Operations{Count: int64(m.Histogram.GetSampleCount()), Took: time.Duration(m.Histogram.GetSampleSum() * float64(time.Second))}
}
