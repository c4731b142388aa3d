package nbd

import (
	"testing"
	"time"
)

func TestLivenessNeedsTwoNewAcknowledgements(t *testing.T) {
	var l liveness
	for i, s := range []struct {
		at           time.Duration
		acked, total uint64
		proven       bool
	}{
		{0, 10, 20, false},
		{5 * proxyLag, 20, 30, false}, // These bytes were written before the first sample.
		{6 * proxyLag, 30, 30, false},
		{6*proxyLag + 1, 40, 40, false}, // A proxy may not have noticed yet.
		{7 * proxyLag, 50, 60, false},
		{8 * proxyLag, 60, 70, false},
		{9 * proxyLag, 70, 70, true},
	} {
		if got := l.observe(tcpProgress{acked: s.acked, total: s.total}, time.Unix(1, 0).Add(s.at)); got != s.proven {
			t.Errorf("sample %d: proven is %t", i, got)
		}
	}
}

func TestOnlyWaitsForTheClientCountAsSilence(t *testing.T) {
	var silence clientSilence
	for i, s := range []struct {
		acked, total, reads uint64
		arriving            bool
		want                time.Duration
	}{
		{10, 10, 1, false, 0},
		{10, 10, 1, false, 0}, // The request waits for storage.
		{10, 30, 1, false, time.Second},
		{10, 30, 1, false, 2 * time.Second},
		{20, 30, 1, false, 0},
		{30, 30, 2, true, 0},
		{30, 30, 2, true, time.Second}, // The rest of a payload is missing.
		{30, 30, 3, true, 0},
	} {
		p := tcpProgress{drained: true, acked: s.acked, total: s.total}
		if got := silence.observe(p, s.arriving, s.reads, time.Unix(int64(i), 0)); got != s.want {
			t.Errorf("sample %d: silent for %v, want %v", i, got, s.want)
		}
	}
}
