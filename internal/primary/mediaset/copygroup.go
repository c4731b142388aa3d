package mediaset

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// CopyGroup returns a new group for the copies of versions that were just made, or only the series if
// they are not of one instant. It ignores nil versions.
func CopyGroup(series string, size int, versions []*atollv1.Version) catalog.CopyGroup {
	versions = slices.DeleteFunc(slices.Clone(versions), func(v *atollv1.Version) bool { return v == nil })
	group := catalog.CopyGroup{Series: series, ID: NewID(), Size: size}
	for _, v := range versions {
		if v.Group == "" && len(versions) > 1 {
			return catalog.CopyGroup{Series: series}
		}
		if made := v.Time.AsTime(); made.After(group.Time) {
			group.Time = made
		}
	}
	if group.Time.IsZero() { // Followers take no versions.
		group.Time = time.Now().UTC()
	}
	return group
}
