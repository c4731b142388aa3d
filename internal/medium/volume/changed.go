package volume

import (
	"context"
	"errors"
	"maps"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// versionPair names two versions that were compared. from is 0 for the empty volume.
type versionPair struct{ from, to uint64 }

// Changed returns, by version number, the bytes of data in the Diff of each version from the one before it in the
// list. It leaves out a pair of which one was deleted meanwhile. Versions never change, so the volume
// remembers the counts, also those of a call that fails, and the next call reads only the maps of new pairs.
func (v *Volume) Changed(ctx context.Context, list []medium.Version) (map[uint64]int64, error) {
	counts, known := make(map[uint64]int64, len(list)), v.knownChanges()
	defer v.hist.changed.Store(&known)
	var pair versionPair
	for i := range list {
		pair = versionPair{pair.to, list[i].Number}
		bytes, ok := known[pair]
		if !ok {
			err := v.Diff(ctx, pair.from, pair.to, 0, list[i].Size, func(_, n int64, zero bool) bool {
				if !zero {
					bytes += n
				}
				return true
			})
			if errors.Is(err, atoll.ErrNotExist) {
				continue
			}
			if err != nil {
				return nil, err
			}
		}
		known[pair], counts[pair.to] = bytes, bytes
	}
	return counts, nil
}

// knownChanges returns a copy of the remembered counts, without those of removed versions.
func (v *Volume) knownChanges() map[versionPair]int64 {
	last := v.hist.changed.Load()
	if last == nil {
		return map[versionPair]int64{}
	}
	known, st := maps.Clone(*last), v.store.State()
	maps.DeleteFunc(known, func(p versionPair, _ int64) bool {
		return st.Find(p.to) == nil || p.from != 0 && st.Find(p.from) == nil
	})
	return known
}
