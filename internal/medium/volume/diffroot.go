package volume

import (
	"context"
	"fmt"
)

// Flat reports whether the version that OpenVersion has opened was taken after a Flatten.
func (v *Volume) Flat() bool { return v.durable.Load().info.Flat }

// DiffRoot is Diff for all of the version that OpenVersion has opened. root is that of another of
// the medium's versions, or of the version that it was cloned from.
func (v *Volume) DiffRoot(ctx context.Context, root []byte, fn func(off, n int64, zero bool) bool) error {
	from, err := parseRooted(v.pages, root)
	if err != nil {
		return err
	}
	to, err := parseRooted(v.pages, v.store.Root())
	if err == nil {
		err = diffMaps(ctx, from, to, extents{end: v.Size(), fn: fn})
	}
	if err != nil && err != errStop {
		return fmt.Errorf("compare versions of volume %v: %w", v.id, err)
	}
	return v.serving(ctx, "compare versions of")
}
