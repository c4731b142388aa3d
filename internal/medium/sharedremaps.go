package medium

import (
	"runtime"
	"slices"
	"sync"
	"weak"

	"github.com/atollstore/atoll/internal/atoll"
)

// sharedRemaps maps a remapKey to a weak.Pointer[remap], for as long as a clone or view uses that remap.
var sharedRemaps sync.Map

type remapKey struct {
	medium  atoll.MediumID
	ordinal atoll.Ordinal
	ref     Ref
}

// shareRemap returns r, which was read from ref, or an equal remap that is already in use.
func shareRemap(ref Ref, r *remap) *remap {
	key, ours := remapKey{r.Medium, r.Ordinal, ref}, weak.Make(r)
	if found, ok := sharedRemaps.LoadOrStore(key, ours); ok {
		other := found.(weak.Pointer[remap]).Value()
		if other != nil && slices.Equal(other.bits, r.bits) && slices.Equal(other.runs, r.runs) {
			return other
		}
		sharedRemaps.Store(key, ours)
	}
	runtime.AddCleanup(r, func(key remapKey) { sharedRemaps.CompareAndDelete(key, ours) }, key)
	return r
}
