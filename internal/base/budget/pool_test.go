package budget

import (
	"errors"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const mib = 1 << 20

func TestTableFits(t *testing.T) {
	for _, memory := range []int64{MinMemory, 512 * mib, 1 << 30, 64 << 30} {
		p, fixed := New(memory), int64(0)
		for _, s := range p.shares {
			if s.kind <= buffers {
				fixed += s.Limit()
			}
		}
		if fixed+p.Share(Imports).Ceiling() > p.usable || heapLimit(memory)+programBytes != memory {
			t.Errorf("%d MiB: %d for requests and buffers, %d usable, %d of heap", memory/mib, fixed/mib, p.usable/mib, heapLimit(memory)/mib)
		}
	}
}

// greedy is a cache that is always full.
type greedy struct{ size int64 }

func (g *greedy) Used() int64    { return g.size }
func (g *greedy) Resize(n int64) { g.size = n }

// converge rebalances the pool as after several garbage collections, each of which finds the shares plus other bytes.
func converge(p *Pool, other int64) {
	for range 8 {
		u := usage{live: other, cycle: p.nextCycle}
		for _, s := range p.shares {
			u.live += s.Used()
		}
		p.balance(u)
	}
}

func TestCachesShrink(t *testing.T) {
	p := New(1 << 30)
	var blocks, records greedy
	p.Share(Blocks).SetCache(&blocks)
	p.Share(Records).SetCache(&records)
	check := func(when string, want int64) {
		t.Helper()
		for _, have := range []int64{blocks.size, records.size} {
			if have > want/2+p.usable/64 || have < want/2-p.usable/64 {
				t.Errorf("%s: caches of %d and %d MiB, want %d together", when, blocks.size/mib, records.size/mib, want/mib)
			}
		}
	}
	converge(p, 72*mib)
	check("at first", p.usable-72*mib)

	c := p.Share(NBD).Claim()
	if c.Set(200 * mib); len(p.grew) != 1 {
		t.Error("the pool does not hear of a large request")
	}
	p.balance(usage{}) // No garbage collection has run yet.
	check("with a request", p.usable-272*mib)
	c.Release()
	converge(p, 72*mib)
	check("after it", p.usable-72*mib)
	converge(p, 400*mib)
	check("with more that no share counts", p.usable-400*mib)
}

// The limits of requests fall when caches cannot shrink further, and rise when memory is free again.
func TestRequestLimitsShrinkLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(1 << 30)
		s := p.Share(Redis)
		if converge(p, p.usable*3/4); s.Limit() != s.Ceiling() {
			t.Errorf("limit %d of %d while a quarter is free", s.Limit(), s.Ceiling())
		}
		if converge(p, p.usable); s.Limit() != s.Ceiling()/4 {
			t.Errorf("limit %d of %d while nothing is free", s.Limit(), s.Ceiling())
		}
		hold(t, s, s.Ceiling()/2)
		_, done := await(t.Context(), s, s.Ceiling()/2)
		waited := s.Waiting()
		converge(p, 0)
		if synctest.Wait(); waited != 1 || len(done) != 1 {
			t.Errorf("%d waited, %d went on", waited, len(done))
		}
	})
}

// Commands displace caches, and get no more than everything else leaves, even if they count too little.
func TestCommandsGetTheRemainder(t *testing.T) {
	p := New(1 << 30)
	var blocks greedy
	p.Share(Blocks).SetCache(&blocks)
	s := p.Share(Commands)
	c := s.Claim()
	if converge(p, p.usable/4); !c.TryWithin(s.Ceiling()) {
		t.Fatalf("beside full caches, commands have %d of %d bytes", s.Limit(), s.Ceiling())
	}
	if converge(p, p.usable/4); blocks.size > p.usable/4+mib {
		t.Errorf("the cache keeps %d MiB", blocks.size/mib)
	}
	c.Set(p.usable / 4)
	if converge(p, p.usable*3/4); c.TryWithin(c.Held() + mib) {
		t.Error("a command grows although all memory is in use")
	}
	c.Release()
	if converge(p, p.usable); !c.TryWithin(s.Ceiling() / 4) {
		t.Error("no command runs while memory is short")
	}
}

func TestShort(t *testing.T) {
	p := New(1 << 30)
	for other, want := range map[int64]bool{500 * mib: false, 510 * mib: true} {
		converge(p, other)
		if p.Short() != want || p.MaxMedia() != 504 {
			t.Errorf("with %d MiB outside the shares: short is %t, and %d media may be open", other/mib, p.Short(), p.MaxMedia())
		}
	}
}

func TestHelpersAreCounted(t *testing.T) {
	p := New(1 << 30)
	release := p.CountHelper(100 * mib)
	proc := newProcess(p.memory)
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	if u := proc.measure(p.helpers.Load()); u.offHeap < 100*mib || proc.limit > proc.heap-100*mib {
		t.Errorf("%d MiB are outside the heap, which may have %d of %d", u.offHeap/mib, proc.limit/mib, proc.heap/mib)
	}
	if release(); p.helpers.Load() != 0 {
		t.Errorf("%d bytes are still counted", p.helpers.Load())
	}
}

func TestFairPart(t *testing.T) {
	for _, c := range []struct {
		used []int64
		want int64
	}{
		{[]int64{0, 0, 0}, 90}, {[]int64{5, 10, 20}, 60}, {[]int64{0, 90, 0}, 45}, {[]int64{0, 90, 10}, 40}, {[]int64{90, 90, 90}, 30},
	} {
		if have := fairPart(90, c.used, 0); have != c.want {
			t.Errorf("the first of %v gets %d of 90, want %d", c.used, have, c.want)
		}
	}
}

func TestAdmit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, small := New(MinMemory), New(MinMemory/2)
		for i := range 2 {
			if err := p.Admit(); err != nil {
				t.Errorf("after %d measurements: %v", i, err)
			}
			converge(p, MinMemory)
			converge(small, MinMemory)
			time.Sleep(exhaustedAfter)
		}
		if err := p.Admit(); !errors.Is(err, atoll.ErrUnavailable) || small.Admit() != nil {
			t.Errorf("with all memory in use: %v; below the minimum: %v", err, small.Admit())
		}
		if converge(p, MinMemory/4); p.Admit() != nil {
			t.Errorf("after memory was freed: %v", p.Admit())
		}
	})
}

func TestParts(t *testing.T) {
	s := NewCacheShare(Maps, 100)
	var a *Part
	a = s.Join(func() { a.Set(a.Limit()) })
	b := s.Join(nil)
	if a.Set(100); a.Limit() != 100 || b.Limit() != 50 {
		t.Errorf("limits %d and %d while the first has all", a.Limit(), b.Limit())
	}
	b.Add(30)
	if s.Resize(80); a.Used() != 50 || s.Used() != 80 {
		t.Errorf("the first keeps %d, both %d of 80", a.Used(), s.Used())
	}
	a.Leave()
	if a.Add(7); s.Used() != 30 || b.Limit() != 80 {
		t.Errorf("after the first left: %d used, limit %d", s.Used(), b.Limit())
	}
	buffers := NewShare(WriteCache, 100)
	for range 9 {
		buffers.Join(nil)
	}
	if limit := buffers.Join(nil).Limit(); limit != 50 {
		t.Errorf("one of ten may have %d of 100 bytes of buffers, want half", limit)
	}
}

func TestMetricsShowEveryShare(t *testing.T) {
	p, reg := New(1<<30), prometheus.NewRegistry()
	p.Register(reg)
	for i, s := range p.shares {
		s.Join(nil).Set(int64(i + 1))
	}
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	used := map[Name]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "atoll_memory_used_bytes" {
				used[Name(m.GetLabel()[0].GetValue())] = m.GetGauge().GetValue()
			}
		}
	}
	for i, row := range table() {
		if used[row.name] != float64(i+1) {
			t.Errorf("%s shows %v, want %d", row.name, used[row.name], i+1)
		}
	}
}
