package tiertest

import (
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// round is a test whose end the caller decides.
type round struct {
	testing.TB
	cleanups []func()
}

func (r *round) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *round) end() {
	for _, f := range r.cleanups {
		f()
	}
}

func TestSeedRepeats(t *testing.T) {
	draw := func() []uint64 {
		r := &round{TB: t}
		defer r.end()
		return []uint64{Seed(r), Seed(r), SeedOr(r, 1)}
	}
	clear(drawn.count)
	t.Setenv("ATOLL_SEED", "7")
	for range 2 {
		if !slices.Equal(draw(), []uint64{7, 8, 7}) {
			t.Error("a round does not begin with ATOLL_SEED")
		}
	}
	t.Setenv("ATOLL_SEED", "")
	first, second := draw(), draw()
	if first[0] == second[0] || second[1] != second[0]+1 || second[2] != 1 {
		t.Errorf("two rounds without ATOLL_SEED: %v and %v", first, second)
	}
}

func TestTempDirOutlivesServers(t *testing.T) {
	var dir string
	new(slots).hold(t, t.Name())
	t.Cleanup(func() { // A server stops here.
		err := os.WriteFile(dir+"/last", nil, 0o600)
		if err != nil {
			t.Error(err)
		}
	})
	dir = t.TempDir()
}

func TestSlots(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"/slot.1", "/slot.2"} {
		if err := os.WriteFile(dir+name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		hold := func(process *slots, name string, want time.Duration) *round {
			t.Helper()
			r, begun := &round{TB: t}, time.Now()
			process.hold(r, name)
			waited := time.Since(begun).Round(time.Second)
			if waited != want {
				t.Errorf("%s waited %v, want %v", name, waited, want)
			}
			return r
		}
		one, other := &slots{dir: dir}, &slots{dir: dir}
		first := hold(one, "two/clusters", 0)
		defer hold(other, "another process", 0).end()
		second := hold(one, "two/clusters/subtest", 0)
		time.AfterFunc(time.Second, first.end)
		time.AfterFunc(3*time.Second, second.end)
		defer hold(one, "two/sibling", 3*time.Second).end()
		begun := time.Now()
		if slot, err := one.acquire(); err == nil || time.Since(begun) != maxSlotWait() {
			t.Errorf("with all slots taken, got %v and %v after %v", slot, err, time.Since(begun))
		}
		hold(&slots{}, "outside a run", 0).end()
	})
}
