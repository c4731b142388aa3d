package history

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// fakeCluster has processes by the names of their servers.
type fakeCluster struct {
	mu        sync.Mutex
	created   time.Time
	processes map[string]catalog.Process
	cutOff    bool
	peer      *Recorder
	fetches   int
}

func newCluster(servers ...string) *fakeCluster {
	c := &fakeCluster{created: time.Now(), processes: map[string]catalog.Process{}}
	for _, name := range servers {
		c.start(name)
	}
	return c
}

func (c *fakeCluster) change(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *fakeCluster) start(server string) {
	c.change(func() { c.processes[server] = catalog.Process{Member: server, Started: time.Now()} })
}

// publish sets how many bytes a server has written.
func (c *fakeCluster) publish(server string, written int64) {
	c.change(func() {
		p := c.processes[server]
		p.Activity.WrittenBytes = written
		c.processes[server] = p
	})
}

func (c *fakeCluster) Publish(context.Context) error { return nil }

func (c *fakeCluster) State() (*catalog.State, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	st := &catalog.State{Cluster: catalog.Cluster{Created: c.created}, Processes: map[atoll.UUID]catalog.Process{}}
	for name, p := range c.processes {
		st.Processes[atoll.UUID{name[0]}] = p
	}
	st.Nodes = map[atoll.NodeID]catalog.Node{1: {Up: true, Report: catalog.NodeReport{Total: 100 << 30, Free: 99 << 30}}}
	return st, !c.cutOff
}

func (c *fakeCluster) Fetch(_ context.Context, from time.Time) [][]byte {
	if c.fetches++; c.peer == nil {
		return nil
	}
	return [][]byte{[]byte("not a history"), c.peer.Samples(from)}
}

func start(t *testing.T, c Cluster, path string) *Recorder {
	r := Start(Options{Cluster: c, Path: path, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { _ = r.Close() })
	return r
}

func tempFile(t *testing.T) string { return filepath.Join(t.TempDir(), "history") }

// inBubble runs a test in virtual time. It begins just after the middle of a step, so that each
// step that passes adds one sample.
func inBubble(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(Step * 6 / 10)
		test(t)
	})
}

func pass(steps int) { time.Sleep(time.Duration(steps) * Step) }

func wantWritten(t *testing.T, r *Recorder, want ...int64) {
	t.Helper()
	points, _ := r.Points(t.Context(), time.Now(), time.Hour)
	var got []int64
	for _, p := range points {
		got = append(got, p.WrittenBytes)
	}
	if !slices.Equal(got, want) {
		t.Errorf("written: %v, want %v", got, want)
	}
}

func TestServersComeAndGo(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster("a", "b")
		c.publish("b", 1000) // These bytes predate the recording.
		r := start(t, c, tempFile(t))
		c.publish("a", 5)
		c.publish("b", 1002)
		pass(1)
		lost := c.processes["b"] // Its session ends.
		c.change(func() { delete(c.processes, "b") })
		pass(1)
		c.change(func() { c.processes["b"] = lost })
		c.publish("b", 0) // The next session's record is empty at first.
		pass(1)
		c.publish("b", 1005)
		pass(1)
		c.start("b")
		c.publish("b", 40)
		pass(1)
		wantWritten(t, r, 7, 0, 0, 3, 40)
	})
}

func TestLateSamplesShareWhatHappened(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster("a")
		r := start(t, c, tempFile(t))
		outage := func(steps int, written int64) {
			c.change(func() { c.cutOff = true })
			pass(steps)
			c.publish("a", written)
			c.change(func() { c.cutOff = false })
			pass(1)
		}
		outage(2, 10)
		wantWritten(t, r, 3, 3, 4)
		outage(20, 1000) // An outage this long leaves a gap, and no peak.
		pass(1)
		wantWritten(t, r, 3, 3, 4, 0)
	})
}

func TestRestartAndGaps(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, path := newCluster("a", "b"), tempFile(t)
		r, other := start(t, c, path), start(t, c, tempFile(t))
		c.publish("a", 1)
		pass(1)
		wantWritten(t, r, 1)
		if err := r.Close(); err != nil || c.fetches != 0 {
			t.Errorf("without a gap: %d fetches, %v", c.fetches, err)
		}
		c.publish("b", 2)
		pass(3)
		r = start(t, c, path)
		c.publish("b", 5)
		pass(1)
		wantWritten(t, r, 1, 3)
		c.peer = other
		wantWritten(t, r, 1, 3) // The recorder has just asked for a peer's history, and does not ask again yet.
		pass(fillSteps)
		wantWritten(t, r, 1, 2, 0, 0, 3, 0, 0, 0, 0, 0, 0)
	})
}

func TestKeepsOneDay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, path := newCluster("a"), tempFile(t)
		var day series
		for i := range int64(maxSamples) {
			day = append(day, Sample{Time: time.Now().Truncate(Step).Add(-Keep).UnixMilli() + i*Step.Milliseconds(), Activity: catalog.Activity{ReadBytes: 10}})
		}
		if err := store(path, Encode(day), 0); err != nil {
			t.Fatal(err)
		}
		r := start(t, c, path)
		time.Sleep(saveEvery + Step)
		if saved, err := load(path); err != nil || len(saved) > maxSamples || saved[len(saved)-1].Used != 1<<30 || saved[0].Time < day[30].Time {
			t.Errorf("a crash would leave %d samples, %v", len(saved), err)
		}
		points, step := r.Points(t.Context(), time.Now(), Keep)
		if p := points[1]; step != 4*time.Minute || len(points) > pointsInRange+1 || p.Covered != step || p.ReadBytes != 240 {
			t.Errorf("%d points of %v, the second %+v", len(points), step, p)
		}
	})
}

func TestWrongClockDoesNotCrowdOutThePresent(t *testing.T) {
	now := time.Now()
	var s series
	for i := range int64(maxSamples) {
		s = append(s, Sample{Time: now.Add(Keep).UnixMilli() + i})
	}
	if s = s.put(Sample{Time: now.UnixMilli()}).trim(now); len(s) != maxSamples || s[0].Time != now.UnixMilli() {
		t.Errorf("%d samples from %d on", len(s), s[0].Time)
	}
}

func TestBadDisksDoNoHarm(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, path := newCluster("a"), tempFile(t)
		if err := os.WriteFile(path, []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := store(path, Encode(nil), math.MaxInt64); !errors.Is(err, atoll.ErrNoSpace) {
			t.Errorf("short of space: %v", err)
		}
		if err := os.Mkdir(path+".tmp", 0o700); err != nil { // The next write fails.
			t.Fatal(err)
		}
		r := start(t, c, path)
		c.publish("a", 1)
		pass(1)
		r.save()
		wantWritten(t, r, 1)
		left, _ := filepath.Glob(path + "*")
		if old, _ := os.ReadFile(path); string(old) != "damaged" || len(left) != 1 {
			t.Errorf("a failed write left %q in %v", old, left)
		}
		r.save()
		if saved, err := load(path); err != nil || len(saved) != 1 {
			t.Errorf("the next write: %v, %v", saved, err)
		}
	})
}
