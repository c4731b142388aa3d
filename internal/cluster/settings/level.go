package settings

import (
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
