package cluster

import (
	"slices"
	"time"
)

// focus narrows a run to the conditions in which one bug can show, so that a few seeds find it instead of hundreds.
// The run has three servers and the usual clients and judges. The seed draws whatever the focus leaves empty.
type focus struct {
	episodes        []func(*world)
	kinds           []*kind
	actions, faults []string // A storm draws only from these.
	redundancies    []string
}

func only(episodes ...func(*world)) *focus { return &focus{episodes: episodes} }

func (f *focus) times(n int) *focus {
	f.episodes = slices.Repeat(f.episodes, n)
	return f
}

func (f *focus) of(kinds ...*kind) *focus {
	f.kinds = kinds
	return f
}

func (f *focus) doing(actions ...string) *focus {
	f.actions = actions
	return f
}

func (f *focus) under(faults ...string) *focus {
	f.faults = faults
	return f
}

func (f *focus) with(redundancies ...string) *focus {
	f.redundancies = redundancies
	return f
}

func (f *focus) run(w *world) {
	w.drawPlan()
	w.plan.longestFault, w.plan.redundancies = time.Minute, f.redundancies
	if f.kinds != nil {
		w.plan.kinds = f.kinds
	}
	if f.actions != nil {
		w.plan.actions = withNames(w, actions, f.actions, func(a action) string { return a.name })
	}
	if f.faults != nil {
		w.plan.faults = withNames(w, faults, f.faults, func(f fault) string { return f.name })
	}
	w.startCluster()
	w.addRemote()
	for _, trouble := range f.episodes {
		w.episode(trouble)
	}
}

// withNames returns the elements that have the given names.
func withNames[T any](w *world, all []T, names []string, nameOf func(T) string) []T {
	some := filter(all, func(x T) bool { return slices.Contains(names, nameOf(x)) })
	if len(some) != len(names) {
		w.failf("one of %q does not exist", names)
	}
	return some
}

// longOutage has one fault last for many attempts to write.
func (w *world) longOutage() {
	w.logf("episode: long outage")
	w.inject(pick(w, w.plan.faults...), pick(w, w.machines...), 10*time.Minute)
}
