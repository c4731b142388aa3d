package volume

import (
	"context"

	"github.com/atollstore/atoll/internal/atoll"
)

// prepareClasses lets Miscoded and Uncoded list the segments that belong on another disk class by now.
func (v *Volume) prepareClasses(ctx context.Context) error {
	m, ok := v.store.(onMedium)
	if !ok || !m.Info().Policy.HasClasses() {
		return nil
	}
	err := m.LearnAges(ctx)
	// The second checkpoint drops the segments that only the manifest before the first kept.
	for i := 0; i < 2 && err == nil && m.OffClassAfterMark(); i++ {
		if err = m.SealOpen(ctx); err == nil {
			err = v.checkpoint(ctx)
		}
	}
	return err
}

// encodes reports whether a segment is compacted into a coded one.
func (v *Volume) encodes(o atoll.Ordinal) bool {
	if m, ok := v.store.(onMedium); ok {
		return m.Encodes(o)
	}
	return v.store.Info().Policy.IsCoded()
}

// fullPart names what is full when the volume finds no space.
func (v *Volume) fullPart() string {
	if class := v.store.Info().Policy.Class; class != "" {
		return "disk class " + class
	}
	return "the cluster"
}
