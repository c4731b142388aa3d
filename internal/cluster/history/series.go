package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// Step is the time that a sample covers, and Keep how long it is kept.
	Step = 10 * time.Second
	Keep = 24 * time.Hour

	maxSamples = 8640 // This is Keep divided by Step.
)

// Sample is what the cluster did in one step, and its raw space at the end.
type Sample struct {
	Time int64 // Time is the sample's start in Unix ms, a multiple of the step.
	catalog.Activity
	Total, Used, Reclaimable int64
}

// Point is the sum of the samples in a longer step. Its space is that of the last one.
type Point struct {
	Sample
	Covered time.Duration // Covered is the time that the point's samples cover.
}

// series holds samples in time order, at most one for each time.
type series []Sample

func (s series) search(ms int64) (int, bool) {
	return slices.BinarySearchFunc(s, ms, func(e Sample, ms int64) int { return cmp.Compare(e.Time, ms) })
}

// between returns the samples that begin in [from, to), without copying them.
func (s series) between(from, to time.Time) series {
	first, _ := s.search(from.UnixMilli())
	end, _ := s.search(to.UnixMilli())
	return s[first:max(first, end)]
}

// put adds a sample in the place of any other of its time, as after the clock was set back.
func (s series) put(e Sample) series {
	i, found := s.search(e.Time)
	if found {
		s[i] = e
		return s
	}
	return slices.Insert(s, i, e)
}

// fill adds the samples of other for the times that s lacks.
func (s series) fill(other series) series {
	own := len(s)
	for _, e := range other {
		if _, found := s[:own].search(e.Time); !found {
			s = append(s, e)
		}
	}
	slices.SortFunc(s, func(a, b Sample) int { return cmp.Compare(a.Time, b.Time) })
	return s
}

// trim drops what is older than Keep. Of too many samples it drops first those that a wrong
// clock has left in the future.
func (s series) trim(now time.Time) series {
	old, _ := s.search(now.Add(-Keep).UnixMilli())
	s = s[old:]
	for len(s) > maxSamples && s[len(s)-1].Time > now.UnixMilli() {
		s = s[:len(s)-1]
	}
	return s[max(len(s)-maxSamples, 0):]
}

// points sums up samples of one step in points of another, which is a multiple of it.
func (s series) points(sampleStep, pointStep time.Duration) (out []Point) {
	for _, e := range s {
		begins := e.Time - e.Time%pointStep.Milliseconds()
		if len(out) == 0 || out[len(out)-1].Time != begins {
			out = append(out, Point{})
		}
		p := &out[len(out)-1]
		e.Time, e.Activity = begins, e.Activity.Plus(p.Activity)
		p.Sample, p.Covered = e, p.Covered+sampleStep
	}
	return out
}
