package attach

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxOverlayBytes bounds the blocks that an Overlay has changed.
const maxOverlayBytes = 512 << 20

// Overlay is a disk whose changes stay in memory, over one that is only read. It lets a file
// system replay its journal on a version.
type Overlay struct {
	base    Disk
	sealed  atomic.Bool
	writing sync.Mutex // Writes are serialized, because each reads the blocks at its edges.
	blocks  sync.Map   // blocks maps an offset to an immutable []byte.
	bytes   int64      // bytes is guarded by writing.
}

// NewOverlay returns a writable overlay without changes. base's size is a multiple of 4 KiB.
func NewOverlay(base Disk) *Overlay { return &Overlay{base: base} }

// Seal makes the overlay read-only.
func (o *Overlay) Seal() { o.sealed.Store(true) }

// Size implements Disk.
func (o *Overlay) Size() int64 { return o.base.Size() }

// ReadOnly implements Disk.
func (o *Overlay) ReadOnly() bool { return o.sealed.Load() }

// ReadAt implements Disk.
func (o *Overlay) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := o.base.ReadAt(ctx, p, off); err != nil {
		return err
	}
	for at := off - off%atoll.BlockSize; at < off+int64(len(p)); at += atoll.BlockSize {
		if block, ok := o.blocks.Load(at); ok {
			copy(p[max(at-off, 0):], block.([]byte)[max(off-at, 0):])
		}
	}
	return nil
}

// WriteAt implements Disk.
func (o *Overlay) WriteAt(ctx context.Context, p []byte, off int64) error {
	if o.ReadOnly() {
		return fmt.Errorf("write to an overlay: %w", atoll.ErrReadOnly)
	}
	o.writing.Lock()
	defer o.writing.Unlock()
	for len(p) > 0 {
		at, block := off-off%atoll.BlockSize, make([]byte, atoll.BlockSize)
		if at != off || len(p) < len(block) {
			if err := o.ReadAt(ctx, block, at); err != nil {
				return err
			}
		}
		if _, changed := o.blocks.Load(at); !changed {
			if o.bytes >= maxOverlayBytes {
				return fmt.Errorf("change more than %s in memory: %w", atoll.FormatSize(maxOverlayBytes), atoll.ErrNoSpace)
			}
			o.bytes += atoll.BlockSize
		}
		n := copy(block[off-at:], p)
		o.blocks.Store(at, block)
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// Zero implements Disk.
func (o *Overlay) Zero(ctx context.Context, off, n int64) error {
	zeros := make([]byte, min(n, 1<<20))
	for end := off + n; off < end; off += int64(len(zeros)) {
		if err := o.WriteAt(ctx, zeros[:min(end-off, int64(len(zeros)))], off); err != nil {
			return err
		}
	}
	return nil
}

// Trim implements Disk. It keeps the contents, because a trim is only advisory.
func (*Overlay) Trim(context.Context, int64, int64) error { return nil }

// Flush implements Disk.
func (*Overlay) Flush(context.Context) error { return nil }
