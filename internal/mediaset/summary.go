package mediaset

import (
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// Summary returns what a listing shows of the medium. It also works after the volume is closed.
func (o *Handle) Summary() catalog.Summary {
	st := o.State()
	s := catalog.Summary{Mapped: o.Volume.Stats().MappedBlocks * atoll.BlockSize, Release: st.Release}
	if last, err := st.Resolve(medium.VersionSpec{Last: true}); err == nil {
		s.Last = last.Number
	}
	s.Versions = len(Visible(st))
	return s
}
