package transfer

import (
	"bytes"
	"context"
	"slices"
	"time"
)

// FirstData returns the offset of the volume's first byte that is not zero, -1 if it has none.
// The volume's map includes what a clone inherited and what is not flushed yet. The timeout
// bounds the search in each 2 GiB.
func (d *NBD) FirstData(ctx context.Context, timeout time.Duration) (int64, error) {
	const step = 2 << 30 // The step bounds the list of extents.
	for off := int64(0); off < d.Size(); off += step {
		limited, cancel := context.WithTimeout(ctx, timeout)
		at, err := d.firstDataIn(limited, off, min(step, d.Size()-off))
		cancel()
		if at >= 0 || err != nil {
			return at, err
		}
	}
	return -1, nil
}

// firstDataIn is FirstData for a range. It reads only what is mapped, which may be zeros too.
func (d *NBD) firstDataIn(ctx context.Context, off, n int64) (int64, error) {
	var mapped [][2]int64
	err := d.Holes(ctx, off, n, func(n int64, hole bool) bool {
		if !hole {
			mapped = append(mapped, [2]int64{off, off + n})
		}
		off += n
		return true
	})
	if err != nil || len(mapped) == 0 {
		return -1, err
	}
	buf, zeros := make([]byte, 1<<20), make([]byte, 1<<20)
	for _, r := range mapped {
		for at := r[0]; at < r[1]; at += int64(len(buf)) {
			p := buf[:min(int64(len(buf)), r[1]-at)]
			if err := d.ReadAt(ctx, p, at); err != nil {
				return -1, err
			}
			if !bytes.Equal(p, zeros[:len(p)]) {
				return at + int64(slices.IndexFunc(p, func(b byte) bool { return b != 0 })), nil
			}
		}
	}
	return -1, nil
}
