package nbd

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/lend"
)

// borrower spoils and forfeits each buffer that is lent to it.
type borrower struct {
	Device
	loans atomic.Int32
}

func (d *borrower) Read(ctx context.Context, p []byte, off int64) error {
	l := lend.Of(ctx, p)
	if l == nil {
		return d.Device.Read(ctx, p, off)
	}
	d.loans.Add(1)
	clear(p)
	l.Forfeit()
	return ctx.Err()
}

func TestLargeReadsLendTheirBuffers(t *testing.T) {
	sh, m := newShelf("plain", 1<<20)
	dev := &borrower{Device: m}
	sh.add("disk", dev, Info{})
	_, uri := serveUnix(t, sh, "disk", Options{})
	c, want := dial(t, uri, DialOptions{}), bytes.Repeat([]byte{7}, lend.MinBytes)
	if err := c.WriteAt(t.Context(), want, 0, false); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{lend.MinBytes / 2, lend.MinBytes} {
		got := make([]byte, size)
		if err := c.ReadAt(t.Context(), got, 0); err != nil || !bytes.Equal(got, want[:size]) {
			t.Errorf("a read of %d bytes differs; error: %v", size, err)
		}
	}
	if got := dev.loans.Load(); got != 1 {
		t.Errorf("%d buffers were lent", got)
	}
}
