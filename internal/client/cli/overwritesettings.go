package cli

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// checkKeptSettings refuses an overwrite whose flags ask for settings that the volume does not have. Those flags
// apply only if the import creates the volume.
func (o *ImportOptions) checkKeptSettings(v *atollv1.Volume) error {
	q := &o.Req
	otherClass := func(asked, has string) bool { return !atoll.NoClass(asked) && asked != "" && asked != has }
	for _, s := range []struct {
		flag    string
		differs bool
	}{
		{"size", !o.Exact && q.SizeBytes != v.SizeBytes},
		{"replicas", q.Replicas != 0 && q.Replicas != v.Replicas},
		{"redundancy", q.Redundancy != "" && q.Redundancy != v.Redundancy},
		{"min-replicas", q.MinReplicas != 0 && q.MinReplicas != v.MinReplicas},
		{"cache", q.Cache != "" && q.Cache != v.Cache},
		{"class", otherClass(q.DiskClass, v.DiskClass)},
		{"cold-class", otherClass(q.ColdClass, v.ColdClass)},
		{"cold-after", q.ColdAfter != nil && q.ColdAfter.AsDuration() != v.ColdAfter.AsDuration()},
		{"compress", q.Compress && !v.Compress},
	} {
		if s.differs {
			return api.WithHint(fmt.Errorf("volume %q exists with another --%s, which --overwrite does not change: %w", v.Name, s.flag, atoll.ErrInvalid),
				`leave the flag out, or first use "atoll volume set" or "atoll volume resize"`)
		}
	}
	return nil
}
