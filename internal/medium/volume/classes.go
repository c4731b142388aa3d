package volume

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// IndexBytes is the part at the start of a file system's volume that holds its index.
const IndexBytes = 1 << 40

// indexPages returns how many pages at the start of the volume stay off a cold class, and uncompressed.
func (v *Volume) indexPages() uint64 {
	if v.store.Info().Kind == catalog.KindFS {
		return IndexBytes / atoll.BlockSize
	}
	return 0
}

// recodesWhenShort reports whether recode goes on although space is short somewhere. It does if the
// shortage is on another disk class than the one that would take the data, or if compression relieves it.
// The medium then lists no conversion that would take more space (M12).
func (v *Volume) recodesWhenShort(s stock) bool {
	m, ok := v.store.(onMedium)
	if ok && m.Info().Policy.Compress {
		return true
	}
	sharesClasses := ok && m.SharesClasses()
	return sharesClasses && (!s.clean() || m.Info().Policy.ColdClass != "")
}

// prepareClasses lets Miscoded and Uncoded list the segments that belong on another disk class by now.
func (v *Volume) prepareClasses(ctx context.Context) (err error) {
	m, ok := v.store.(onMedium)
	if !ok || !m.Info().Policy.HasClasses() {
		return nil
	}
	if err := m.LearnAges(ctx); err != nil && ctx.Err() == nil {
		v.log.WarnContext(ctx, "data stays off the cold class until its age is known; retrying", "err", err)
	}
	// The second checkpoint drops the segments that only the manifest before the first kept.
	for i := 0; i < 2 && err == nil && m.OffClassAfterMark(); i++ {
		err = v.sealAndCheckpoint(ctx, m.Medium)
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

// Class returns the disk class that takes the volume's writes, or "" for any.
func (v *Volume) Class() string { return v.store.Info().Policy.Class }

// fullPart names what is full when the volume finds no space.
func (v *Volume) fullPart() string {
	if class := v.Class(); class != "" {
		return "disk class " + class
	}
	return "the cluster"
}
