package settings

import (
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// CheckLevel refuses settings that a user asks for while the cluster's format level is too low for one of them.
// The error is atoll.ErrUnsupported.
func (s Settings) CheckLevel(st *catalog.State) error {
	for _, d := range declarations() {
		if r := d.declared(); d.isSet(&s) && st.Cluster.Level < r.level {
			return st.RequireLevel(r.level, r.what, atoll.ErrUnsupported)
		}
	}
	return nil
}

// Fit changes the settings of a copy or a mirror, which come from another cluster, so that a cluster of a format level
// can keep them with s.Redundancy. It returns a note for each change, in which name stands for the medium.
func (s *Settings) Fit(name string, level int) (notes []string) {
	for _, d := range declarations() {
		if r := d.declared(); d.isSet(s) && level < r.level {
			d.reset(s)
			notes = append(notes, fmt.Sprintf("%s loses a setting here: %s needs format level %d, and the cluster has %d", name, r.what, r.level, level))
		}
	}
	if most := s.Redundancy.Replicas; s.MinReplicas > most {
		notes = append(notes, fmt.Sprintf("%s gets min-replicas %d: its redundancy does not allow %d", name, most, s.MinReplicas))
		s.MinReplicas = most
	}
	return notes
}
