package replay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	modelWriters = 4
	modelRegion  = 12 // Each writer has this many bytes.
)

// model is what a disk with a volatile cache may hold. The cluster's lock guards it.
type model struct {
	c       *cluster
	d       *Device
	current []byte
	allowed [][]byte // Each byte may have its value at the last flush, or a later one.
}

// Through random faults no request fails, reads see the last write, flushed data is on the
// disk, and nothing older than a flush is ever stored again.
func TestModel(t *testing.T) {
	tiertest.Standard(t)
	seeds := uint64(60)
	if tiertest.FullSize() {
		seeds = 3000
	}
	dials := 0
	for seed := range seeds {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { dials += runModel(t, seed) })
		})
	}
	t.Logf("%d connections", dials)
}

// runModel returns the number of connections that it took.
func runModel(t *testing.T, seed uint64) int {
	const size = modelWriters * modelRegion
	c := newCluster(t, seed, size)
	c.older = float64(seed%3) / 2
	m := &model{c: c, current: make([]byte, size), allowed: make([][]byte, size)}
	for i := range m.allowed {
		m.allowed[i] = []byte{0}
	}
	c.applied = func(off int, b byte) {
		if !slices.Contains(m.allowed[off], b) {
			t.Errorf("byte %d: %d overwrites flushed data %v", off, b, m.allowed[off])
		}
	}
	limit := int64(4+seed%4*20) * atoll.BlockSize
	m.d = c.open(Options{MaxBytes: limit, Timeout: time.Hour})
	ctx, stop := context.WithCancel(t.Context())
	var writers, faults sync.WaitGroup
	faults.Go(func() { m.injectFaults(ctx, rand.New(rand.NewPCG(seed, 100)), limit) })
	for w := range modelWriters {
		writers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(1+w)))
			for i := 1; i < 120 && !t.Failed(); i++ {
				if err := m.step(rng, w*modelRegion, byte(i)); err != nil {
					t.Errorf("writer %d, step %d: %v", w, i, err)
				}
			}
		})
	}
	writers.Wait()
	stop()
	faults.Wait()
	c.wg.Wait() // Delayed requests have now been applied, if they can.
	for w := range modelWriters {
		if err := errors.Join(m.read(w*modelRegion), m.flush(w*modelRegion)); err != nil {
			t.Error(err)
		}
	}
	c.Lock()
	defer c.Unlock()
	return c.dials
}

func (m *model) injectFaults(ctx context.Context, rng *rand.Rand, limit int64) {
	c := m.c
	for retry.Sleep(ctx, time.Duration(rng.Int64N(int64(100*time.Millisecond)))) == nil {
		m.d.log.mu.Lock()
		if m.d.log.mu.held > limit {
			c.t.Errorf("the log holds %d bytes, more than %d", m.d.log.mu.held, limit)
		}
		m.d.log.mu.Unlock()
		switch n := rng.IntN(20); {
		case n == 0:
			c.locked(c.freeze)
			_ = retry.Sleep(ctx, 4*time.Second)
		case n == 1:
			c.locked(func() { c.refuse = atoll.ErrUnreachable; c.cut() })
			_ = retry.Sleep(ctx, 2*time.Second)
			c.locked(func() { c.refuse = nil })
		default:
			c.locked([]func(){c.cut, c.move, c.crash}[n%3])
		}
	}
}

func (m *model) step(rng *rand.Rand, region int, value byte) error {
	ctx, n := m.c.t.Context(), 1+rng.IntN(modelRegion/2)
	off := region + rng.IntN(modelRegion-n+1)
	change := func(value byte) {
		m.c.locked(func() {
			for i := off; i < off+n; i++ {
				m.current[i], m.allowed[i] = value, append(m.allowed[i], value)
			}
		})
	}
	switch rng.IntN(20) {
	case 0:
		return m.flush(region)
	case 1, 2, 3, 4:
		return m.read(region)
	case 5:
		change(0)
		return m.d.Zero(ctx, int64(off), int64(n))
	case 6:
		change(0)
		return m.d.Trim(ctx, int64(off), int64(n))
	}
	change(value)
	p := bytes.Repeat([]byte{value}, n)
	defer clear(p) // The device must have a copy.
	return m.d.WriteAt(ctx, p, int64(off))
}

func (m *model) read(region int) error {
	got, want := make([]byte, modelRegion), m.current[region:][:modelRegion]
	err := m.d.ReadAt(m.c.t.Context(), got, int64(region))
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("read %v, want %v", got, want)
	}
	return err
}

func (m *model) flush(region int) error {
	if err := m.d.Flush(m.c.t.Context()); err != nil {
		return err
	}
	m.c.Lock()
	defer m.c.Unlock()
	for i := region; i < region+modelRegion; i++ {
		if m.allowed[i] = []byte{m.current[i]}; m.c.disk[i] != m.current[i] {
			return fmt.Errorf("byte %d is %d on the disk after a flush, want %d", i, m.c.disk[i], m.current[i])
		}
	}
	return nil
}

// bubble runs a test with a cluster of 16 bytes.
func bubble(t *testing.T, o Options, test func(t *testing.T, c *cluster, d *Device)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 16)
		test(t, c, c.open(o))
	})
}

func put(t *testing.T, d *Device, text string) {
	t.Helper()
	if err := d.WriteAt(t.Context(), []byte(text), 0); err != nil {
		t.Fatal(err)
	}
}

func get(t *testing.T, d *Device, n int) string {
	t.Helper()
	p := make([]byte, n)
	if err := d.ReadAt(t.Context(), p, 0); err != nil {
		t.Fatal(err)
	}
	return string(p)
}

func TestConcurrentWritesKeepTheirOrder(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		for round := range 50 {
			var wg sync.WaitGroup
			for i := range 6 {
				wg.Go(func() {
					if err := d.WriteAt(t.Context(), bytes.Repeat([]byte{byte(round*5 + i)}, 6), int64(2*i)); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			before := get(t, d, 16)
			c.locked(c.crash)
			if after := get(t, d, 16); after != before {
				t.Fatalf("round %d: read %x before the crash and %x after it", round, before, after)
			}
		}
	})
}

// Another client's later write stays when nothing was lost.
func TestNoReplayWithoutLoss(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		for _, fault := range []func(){c.cut, c.move} {
			put(t, d, "mine")
			c.locked(func() { copy(c.memory, "hers"); fault() })
			if got := get(t, d, 4); got != "hers" {
				t.Errorf("read %q", got)
			}
		}
	})
}

func TestNoReplayOverAnotherClient(t *testing.T) {
	overtake := func(c *cluster) {
		copy(c.memory, "hers")
		copy(c.disk, "hers")
		c.overtaken = true
	}
	t.Run("fails if writes may be lost", func(t *testing.T) {
		bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
			put(t, d, "mine")
			c.locked(func() { overtake(c); c.crash() })
			for range 2 {
				if err := d.Flush(t.Context()); !errors.Is(err, ErrOvertaken) || string(c.memory[:4]) != "hers" {
					t.Errorf("flush: %v; the volume holds %q", err, c.memory)
				}
				time.Sleep(time.Minute)
			}
		})
	})
	t.Run("also after a later promotion", func(t *testing.T) {
		bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
			put(t, d, "mine")
			c.locked(func() { overtake(c); c.flushErr = atoll.ErrUnavailable; c.cut() })
			time.Sleep(time.Second)
			c.locked(func() { c.overtaken, c.flushErr = false, nil; c.crash() })
			if err := d.Flush(t.Context()); !errors.Is(err, ErrOvertaken) {
				t.Errorf("flush: %v", err)
			}
		})
	})
	t.Run("goes on if the primary still had them", func(t *testing.T) {
		bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
			put(t, d, "mine")
			c.locked(func() { overtake(c); c.shared = true; c.cut() })
			get(t, d, 4)
			c.locked(c.crash)
			if got := get(t, d, 4); got != "hers" {
				t.Errorf("read %q", got)
			}
			put(t, d, "0123456789abcdef")
			c.locked(c.crash)
			if got := get(t, d, 16); got != "0123456789abcdef" {
				t.Errorf("read %q after a shared write", got)
			}
		})
	})
}

// A replay gives the result of the changes, and sends no byte twice.
func TestEffect(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var changes []Change
		want, got := make([]byte, 24), make([]byte, 24)
		for i := range rng.IntN(12) {
			off := rng.IntN(len(want))
			data := make([]byte, 1+rng.IntN(min(8, len(want)-off)))
			for j := range data {
				data[j] = byte(1 + 8*i + j)
			}
			changes = append(changes, Change{Off: int64(off), N: int64(len(data)), Data: data})
			copy(want[off:], data)
		}
		for _, c := range effect(changes) {
			if c.N == 0 || !bytes.Equal(got[c.Off:][:c.N], make([]byte, c.N)) {
				t.Fatalf("of %v, %v is empty or overlaps another part", changes, c)
			}
			copy(got[c.Off:], c.Data)
		}
		if !bytes.Equal(got, want) {
			t.Fatalf("%v give %v, want %v", changes, got, want)
		}
	}
}

func TestWritethroughKeepsNothing(t *testing.T) {
	bubble(t, Options{Writethrough: true}, func(t *testing.T, c *cluster, d *Device) {
		put(t, d, "mine")
		c.locked(func() { copy(c.disk, "hers"); c.crash() })
		if got := get(t, d, 4); got != "hers" {
			t.Errorf("read %q", got)
		}
	})
}

func TestBackgroundFlush(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		put(t, d, "0123456789abcdef")
		time.Sleep(2 * flushAfter)
		c.locked(func() {
			if string(c.disk) != "0123456789abcdef" {
				t.Errorf("the disk holds %q", c.disk)
			}
		})
	})
}

func TestTimeout(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		put(t, d, "kept")
		c.locked(func() { c.refuse = atoll.ErrUnreachable; clear(c.disk); c.crash(); c.cut() })
		for _, want := range []time.Duration{DefaultTimeout, 0} {
			begun := time.Now()
			if err := d.Flush(t.Context()); !errors.Is(err, atoll.ErrTimeout) || time.Since(begun).Round(time.Second) != want {
				t.Errorf("flush after %v: %v; want a timeout after %v", time.Since(begun), err, want)
			}
		}
		c.locked(func() { c.refuse = nil })
		time.Sleep(time.Second)
		if got := get(t, d, 4); got != "kept" {
			t.Errorf("read %q when the volume is back", got)
		}
	})
}

func TestStopWaiting(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		d.StopWaiting() // This has no effect on a later pause.
		c.locked(func() { c.refuse = atoll.ErrUnreachable; c.cut() })
		time.AfterFunc(time.Minute, d.StopWaiting)
		begun := time.Now()
		if err := d.Zero(t.Context(), 0, 1); !errors.Is(err, atoll.ErrTimeout) || time.Since(begun) != time.Minute {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}

func TestFencedPermanently(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		put(t, d, "lost")
		c.locked(func() { c.refuse = atoll.ErrIdentity; c.cut() })
		time.Sleep(time.Second)
		c.locked(func() { c.refuse = nil })
		time.Sleep(time.Second)
		for _, err := range []error{d.Flush(t.Context()), d.Zero(t.Context(), 0, 1), d.ReadAt(t.Context(), make([]byte, 1), 0)} {
			if !errors.Is(err, atoll.ErrIdentity) {
				t.Errorf("got %v", err)
			}
		}
	})
}

// The volume's own errors reach the caller, and cost neither the connection nor the log.
func TestFullVolume(t *testing.T) {
	bubble(t, Options{MaxBytes: 2 * atoll.BlockSize}, func(t *testing.T, c *cluster, d *Device) {
		if err := d.WriteAt(t.Context(), []byte("beyond"), 16); !errors.Is(err, atoll.ErrNoSpace) {
			t.Errorf("write: %v", err)
		}
		c.locked(func() { c.flushErr = atoll.ErrNoSpace })
		put(t, d, "one")
		put(t, d, "two")
		for _, err := range []error{d.Flush(t.Context()), d.WriteAt(t.Context(), []byte("six"), 0)} {
			if !errors.Is(err, atoll.ErrNoSpace) {
				t.Errorf("got %v", err)
			}
		}
		c.locked(func() { c.flushErr = nil; clear(c.disk); c.crash() })
		if got := get(t, d, 3); got != "two" || c.dials != 2 {
			t.Errorf("read %q on connection %d", got, c.dials)
		}
	})
}

// With WaitForSpace no request fails on a full volume, whichever step lacks the space.
func TestWaitForSpace(t *testing.T) {
	for name, fill := range map[string]func(*cluster){
		"write":  func(c *cluster) { c.memory = nil },
		"flush":  func(c *cluster) { c.flushErr = atoll.ErrNoSpace },
		"replay": func(c *cluster) { c.memory = nil; c.crash() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, Options{WaitForSpace: true, MaxBytes: 2 * atoll.BlockSize}, func(t *testing.T, c *cluster, d *Device) {
				put(t, d, "first")
				for range 3 { // Each shortage has the whole timeout.
					c.locked(func() { fill(c) })
					begun := time.Now()
					time.AfterFunc(DefaultTimeout/2, func() { c.locked(func() { c.memory, c.flushErr = make([]byte, 16), nil }) })
					for _, text := range []string{"one", "two", "three"} {
						put(t, d, text)
					}
					if err := d.Flush(t.Context()); err != nil || time.Since(begun) < DefaultTimeout/2 || string(c.disk[:5]) != "three" {
						t.Fatalf("after %v the disk has %q: %v", time.Since(begun), c.disk, err)
					}
					put(t, d, "first")
				}
			})
		})
	}
}

// Once a wait for space has ended, later requests do not begin another.
func TestWaitForSpaceEnds(t *testing.T) {
	for _, limit := range []time.Duration{time.Minute, DefaultTimeout} {
		bubble(t, Options{WaitForSpace: true}, func(t *testing.T, c *cluster, d *Device) {
			d.StopWaiting() // This has no effect on a later shortage.
			c.locked(func() { c.memory = nil })
			if limit < DefaultTimeout {
				time.AfterFunc(limit, d.StopWaiting)
			}
			begun := time.Now()
			_ = d.Zero(t.Context(), 0, 1) // Its own deadline may come first.
			time.Sleep(time.Second)
			for range 5 {
				if err := d.Zero(t.Context(), 0, 1); !errors.Is(err, atoll.ErrNoSpace) || time.Since(begun).Round(10*time.Second) != limit {
					t.Errorf("after %v, want %v: %v", time.Since(begun), limit, err)
				}
			}
		})
	}
}

func TestRefusedReplayFailsImmediately(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		put(t, d, "kept")
		c.locked(func() { c.memory = nil; c.crash() })
		begun := time.Now()
		if err := d.Flush(t.Context()); !errors.Is(err, atoll.ErrNoSpace) || time.Since(begun) > time.Second {
			t.Errorf("flush after %v: %v", time.Since(begun), err)
		}
		c.locked(func() { c.memory = make([]byte, 16) })
		time.Sleep(time.Second)
		if got := get(t, d, 4); got != "kept" {
			t.Errorf("read %q when there is space again", got)
		}
	})
}

func TestSlowVolumeKeepsItsConnection(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		c.locked(func() { c.delay = 2 * time.Minute })
		if put(t, d, "slow"); c.dials != 1 {
			t.Errorf("%d connections", c.dials)
		}
	})
}

func TestFrozenGatewayIsLeft(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		c.locked(c.freeze)
		begun := time.Now()
		if put(t, d, "soon"); time.Since(begun) > stallTime+3*pingAfter {
			t.Errorf("the write took %v", time.Since(begun))
		}
	})
}

func TestResize(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, c *cluster, d *Device) {
		c.locked(func() { c.memory = make([]byte, 32); c.cut() })
		if <-d.Resized(); d.Size() != 32 {
			t.Errorf("the size is %d", d.Size())
		}
	})
}
