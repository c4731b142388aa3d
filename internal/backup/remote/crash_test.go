package remote

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Each operation fails at each of its requests: before or after the store has done it, and only
// there or from there on, as in a crash.
func TestFailureAtEveryStep(t *testing.T) {
	tiertest.Standard(t)
	ctx, start := t.Context(), newMemory()
	r, v1 := create(t, start, nil).small(), firstVersion(14)
	v2 := v1.next(func(v *version) { v.write(1, 10) })
	v3 := v2.next(func(v *version) { v.write(3, 4); v.write(9, 5); delete(v.seeds, 0) })
	first := copyOf(t, r, v1)
	second := copyOf(t, r, v2)
	check(t, r.Forget(ctx, first.ID))
	for name, operation := range map[string]func(*Remote) error{
		"copy": func(r *Remote) error {
			_, err := r.Copy(ctx, v3, v3.options())
			return err
		},
		"prune": func(r *Remote) error {
			_, err := r.Prune(ctx, PruneOptions{Medium: testMedium})
			return err
		},
		"verify": func(r *Remote) error {
			_, err := r.Verify(ctx, VerifyOptions{ReadData: true})
			return err
		},
		"restore": func(r *Remote) error { return restores(r, second.ID, v2) },
	} {
		for mode := range 4 {
			done, crash := mode&1 != 0, mode&2 != 0
			for step := int64(1); ; step++ {
				store := start.clone()
				var requests atomic.Int64
				var matters atomic.Bool
				err := operation(r.on(hooked{store, func(op, _ string, request func() error) error {
					n := requests.Add(1)
					if n < step || n > step && !crash {
						return request()
					}
					if n == step && done {
						_ = request() // its outcome is lost
					}
					if op != "delete" || name != "copy" {
						matters.Store(true)
					}
					return errInjected
				}}))
				if requests.Load() < step {
					check(t, err)
					break
				}
				if matters.Load() != (err != nil) || err != nil && !errors.Is(err, errInjected) {
					t.Fatalf("%s, mode %d, step %d: %v", name, mode, step, err)
				}
				after := r.on(store)
				check(t, restores(after, second.ID, v2))
				check(t, allRestore(after, v1.history))
				if name == "copy" || name == "prune" {
					must(after.Prune(ctx, PruneOptions{}))(t)
					check(t, restores(after, copyOf(t, after, v3).ID, v3))
					forgetAll(t, after, store)
				} else if notes := store.names(damagePrefix); len(notes) > 0 {
					t.Fatalf("%s took a failure for damage: %v", name, notes)
				}
			}
		}
	}
}

// scheduler lets one request of several processes run at a time.
type scheduler struct {
	mu      sync.Mutex
	waiting map[int][]chan bool // The key is the process. Sending false kills it.
}

func (s *scheduler) process(number int, store *memory, changed *atomic.Bool) hooked {
	var killed atomic.Bool
	return hooked{store, func(op, name string, request func() error) error {
		turn := make(chan bool)
		s.mu.Lock()
		s.waiting[number] = append(s.waiting[number], turn)
		s.mu.Unlock()
		if !<-turn {
			killed.Store(true)
		}
		if killed.Load() {
			return errInjected
		}
		if op == "delete" && !strings.HasPrefix(name, refsPrefix) || op == "put" && strings.HasSuffix(name, string(stageCopy)) {
			changed.Store(true)
		}
		return request()
	}}
}

// run goes on until no process is left. It stays with one for a while, so the others have long pauses.
func (s *scheduler) run(random *rand.Rand, between func()) {
	current, stay := 0, 2+random.IntN(30)
	for {
		synctest.Wait()
		between()
		var ready []int
		for number, turns := range s.waiting {
			if len(turns) > 0 {
				ready = append(ready, number)
			}
		}
		if len(ready) == 0 {
			return
		}
		slices.Sort(ready)
		if len(s.waiting[current]) == 0 || random.IntN(stay) == 0 {
			current = ready[random.IntN(len(ready))]
		}
		i := random.IntN(len(s.waiting[current]))
		turn := s.waiting[current][i]
		s.waiting[current] = slices.Delete(s.waiting[current], i, i+1)
		turn <- random.IntN(400) > 0
	}
}

// Writers, prunes, retention, restores and checks run concurrently in any order, and are killed. After
// every step all that is listed restores.
func TestInterleavings(t *testing.T) {
	tiertest.Standard(t)
	for seed := range rounds(10) {
		synctest.Test(t, func(t *testing.T) { interleave(t, seed) })
	}
}

func interleave(t *testing.T, seed uint64) {
	ctx, store, random := context.Background(), newMemory(), rand.New(rand.NewPCG(seed, 3))
	r := create(t, store, nil).small()
	versions := []*version{firstVersion(16)}
	for i := range 4 {
		versions = append(versions, versions[i].mutate(random))
	}
	history := versions[0].history
	first := copyOf(t, r, versions[0])
	_, _ = r.on(stopAfter(store, 1)).Copy(ctx, versions[1], versions[1].options()) // This copy may be resumed later.

	write := func(r *Remote, round int) error {
		_, err := r.Copy(ctx, versions[1+round], versions[1+round].options())
		return err
	}
	prune := func(r *Remote, round int) error {
		_, err := r.Prune(ctx, PruneOptions{Medium: testMedium, Grace: time.Duration((seed + uint64(round)) % 2)})
		return err
	}
	forget := func(r *Remote, round int) error {
		if round == 0 && seed%3 == 0 {
			return r.Forget(ctx, first.ID)
		}
		return forgetOlder(ctx, r, 1)
	}
	read := func(r *Remote, round int) error {
		if round%2 == 0 {
			_, err := r.Verify(ctx, VerifyOptions{ReadData: round == 0})
			return err
		}
		if err := allRestore(r, history); !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
		return nil
	}
	s := &scheduler{waiting: map[int][]chan bool{}}
	var changed atomic.Bool
	for number, steps := range [][]func(*Remote, int) error{{write}, {write, forget}, {forget, prune}, {prune}, {read}} {
		own := r.on(s.process(number, store, &changed))
		go func() {
			for round := range 4 {
				for _, step := range steps {
					err := step(own, round)
					if err != nil && !errors.Is(err, errInjected) && !errors.Is(err, atoll.ErrConflict) && !errors.Is(err, atoll.ErrBusy) {
						t.Errorf("seed %d, process %d: %v", seed, number, err)
					}
				}
			}
		}()
	}
	s.run(random, func() {
		if changed.Swap(false) && !t.Failed() {
			if err := allRestore(r, history); err != nil {
				t.Error(fmt.Errorf("seed %d: %w", seed, err))
			}
		}
	})
	if t.Failed() {
		t.FailNow()
	}
	check(t, restores(r, copyOf(t, r, versions[4]).ID, versions[4]))
	forgetAll(t, r, store)
}
