package manage

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// An unavailable medium leaves the others a group. Media that work only alone get versions that form none.
func TestSnapshotAvailable(t *testing.T) {
	for _, together := range []bool{true, false} {
		take := func(media ...catalog.Medium) (made []*atollv1.Version, err error) {
			if slices.ContainsFunc(media, func(m catalog.Medium) bool { return m.Name == "lost" }) || len(media) > 1 && !together {
				return nil, atoll.ErrUnavailable
			}
			for _, m := range media {
				v := &atollv1.Version{Medium: m.Name}
				if len(media) > 1 {
					v.Group = "g"
				}
				made = append(made, v)
			}
			return made, nil
		}
		discarded := false
		got, errs := snapshotAvailable([]catalog.Medium{{Name: "a"}, {Name: "lost"}, {Name: "b"}}, take, func([]*atollv1.Version) { discarded = true })
		if got[0].GetMedium() != "a" || got[1] != nil || got[2].GetMedium() != "b" || errs[0] != nil || errs[1] == nil || errs[2] != nil {
			t.Errorf("together %v: versions %v, errors %v", together, got, errs)
		}
		if group := mediaset.CopyGroup("r", 3, got); (group.ID != "") != together || discarded != together {
			t.Errorf("together %v: group %+v, probes discarded: %v", together, group, discarded)
		}
	}
}
