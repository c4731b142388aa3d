package catalog

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Records behaves like a map, and later changes do not show in a copy.
func TestRecordsAreSnapshots(t *testing.T) {
	type snapshot struct {
		records Records[int, int]
		model   map[int]int
	}
	const keys = 3 * recordShards
	random, now := rand.New(rand.NewPCG(1, 2)), snapshot{model: map[int]int{}}
	var all []snapshot
	for i := range 10 * keys {
		if i%keys == 0 {
			all = append(all, snapshot{now.records, maps.Clone(now.model)})
		}
		if key := random.IntN(keys); i%3 == 0 {
			now.records.Delete(key)
			delete(now.model, key)
		} else {
			now.records.Set(key, i)
			now.model[key] = i
		}
	}
	for i, s := range append(all, now) {
		if s.records.Len() != len(s.model) || !maps.Equal(maps.Collect(s.records.All()), s.model) {
			t.Errorf("snapshot %d differs from its model; they have %d and %d records", i, s.records.Len(), len(s.model))
		}
		for key := range keys {
			want, exists := s.model[key]
			if got, found := s.records.Lookup(key); got != want || found != exists {
				t.Fatalf("snapshot %d has %d, %v at %d; want %d, %v", i, got, found, key, want, exists)
			}
		}
	}
}

// follower applies changes as the watch does.
type follower struct {
	t    *testing.T
	raw  *raw
	view *view
}

func newFollower(t *testing.T) *follower {
	r := &raw{kvs: map[string]KeyValue{}}
	return &follower{t, r, must(newView(r))(t)}
}

// put writes empty records under the keys in one batch, and returns the new state.
func (f *follower) put(keys ...string) *State {
	var events []KeyEvent
	for _, key := range keys {
		events = append(events, KeyEvent{KeyValue: KeyValue{Key: key, Value: encode("", struct{}{}), Mod: f.raw.rev + 1}})
	}
	f.view = f.view.clone(events)
	for _, ev := range events {
		if err := f.raw.apply(f.view, ev); err != nil {
			f.t.Fatal(err)
		}
	}
	return &f.view.State
}

func copyAndJobKeys(medium int) []string {
	return []string{remoteCopyKey(RemoteCopyKey{atoll.MediumID(medium + 1), "vault"}), fmt.Sprint(remoteJobPrefix, medium)}
}

func TestCostOfChangeIsIndependentOfOtherCopies(t *testing.T) {
	cost := func(media int) uint64 {
		const changes = 200
		f := newFollower(t)
		for i := range media {
			f.put(copyAndJobKeys(i)...)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range changes {
			f.put(copyAndJobKeys(i)...)
		}
		runtime.ReadMemStats(&after)
		if copies, jobs := f.view.RemoteCopies.Len(), f.view.RemoteJobs.Len(); copies != media || jobs != media {
			t.Errorf("%d media have %d copies and %d jobs", media, copies, jobs)
		}
		return (after.TotalAlloc - before.TotalAlloc) / changes
	}
	few, many := cost(MaxRemoteCopies/10), cost(MaxRemoteCopies)
	t.Logf("a change allocates %d bytes among few media, and %d among ten times as many", few, many)
	if many > 2*few {
		t.Error("the cost has more than doubled")
	}
}

func TestSameExceptCopies(t *testing.T) {
	f := newFollower(t)
	for _, c := range []struct {
		keys []string
		want bool
	}{
		{copyAndJobKeys(1), true},
		{append(copyAndJobKeys(1), processPrefix+"p"), false},
		{[]string{mirrorPrefix + "m"}, false},
		{[]string{remotePrefix + "vault"}, false},
		{nil, false}, // Watchers rely on this wake-up for their retries.
	} {
		earlier := f.put(copyAndJobKeys(2)...)
		f.put(c.keys...)
		if got := f.put(copyAndJobKeys(3)...).SameExceptCopies(earlier); got != c.want {
			t.Errorf("after %q: %v", c.keys, got)
		}
	}
	if reloaded := must(newView(f.raw))(t); reloaded.SameExceptCopies(&f.view.State) || reloaded.SameExceptCopies(nil) {
		t.Error("a reloaded state passes for an earlier one")
	}
}
