package volume

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The disk refuses its nth write, for each n in turn: once, or that and all later ones
// until the script has ended. The process then dies or goes on. Each page must have what
// was last made durable or something written later, and the volume must work again.
func TestNoSpaceAtEveryWrite(t *testing.T) {
	tiertest.Standard(t)
	stride := 3 // The four cases begin at different writes.
	if tiertest.FullSize() {
		stride = 1
	}
	eachMode(t, func(t *testing.T, mode Mode) {
		for kind := range 4 {
			lasting, crash, runs := kind&1 != 0, kind&2 != 0, 0
			for nth, hit := 1+kind%stride, true; hit && !t.Failed(); nth += stride {
				withSmallCluster(t, 1<<30, mode, func(c *smallCluster) { hit = runNoSpace(c, nth, lasting, crash) })
				if runs++; t.Failed() {
					t.Logf("at write %d, lasting %v, crash %v", nth, lasting, crash)
				}
			}
			if runs*stride < 20 {
				t.Errorf("the script made only %d writes", runs*stride)
			}
		}
	})
}

// pageModel knows what each page may hold: first what is certain to be durable, then
// what was written since or with an unknown outcome.
type pageModel struct {
	t    *testing.T
	d    *onDisk
	may  [8][]uint64
	last [8]uint64 // last holds each page's last acknowledged value.
}

// ok accepts the errors of a full disk.
func (m *pageModel) ok(err error) bool {
	m.t.Helper()
	if err != nil && !errors.Is(err, atoll.ErrNoSpace) {
		m.t.Fatalf("on a full disk: %v", err)
	}
	return err == nil
}

// done is like ok, for calls that wait, until ctx ends, for a version to be written.
func (m *pageModel) done(ctx context.Context, err error) bool {
	m.t.Helper()
	return (err == nil || ctx.Err() == nil) && m.ok(err)
}

// set writes n to a page, or discards it if n is 0.
func (m *pageModel) set(p int, n uint64) {
	m.t.Helper()
	b, off := page(n), int64(p)*atoll.BlockSize
	defer b.Release()
	var err error
	if n == 0 {
		err = m.d.Discard(m.t.Context(), off, atoll.BlockSize, false)
	} else {
		err = m.d.Write(m.t.Context(), b, b.Bytes(), off, false)
	}
	if !m.ok(err) {
		return // The write was refused, and so not made.
	}
	m.last[p], m.may[p] = n, append(m.may[p], n)
	if m.d.Mode() == Writethrough {
		m.may[p] = []uint64{n}
	}
}

func (m *pageModel) flush() {
	if m.ok(m.d.Flush(m.t.Context())) {
		for p, n := range m.last {
			m.may[p] = []uint64{n}
		}
	}
}

func (m *pageModel) compare() {
	m.t.Helper()
	for p, n := range m.last {
		if got := pageOf(m.t, m.d.Volume, pageNo(p)); got != n {
			m.t.Fatalf("page %d has %d, want %d", p, got, n)
		}
	}
}

func (m *pageModel) script() {
	ctx, cancel := context.WithTimeout(m.t.Context(), 30*time.Second)
	defer cancel()
	for p := range 4 {
		m.set(p, uint64(p+1))
	}
	m.flush()
	version, err := m.d.Backup(ctx, BackupOptions{})
	m.set(1, 11)
	m.set(2, 0)
	m.flush()
	m.done(ctx, m.d.Checkpoint(ctx))
	m.done(ctx, m.d.med.Roll(ctx, 0))
	m.set(5, 15)
	if m.done(ctx, err) {
		m.done(ctx, m.d.DeleteVersion(ctx, version.Number))
	}
	m.set(0, 0)
	m.flush()
	m.set(6, 16)
	m.compare()
}

// runNoSpace reports whether the script came to its nth write.
func runNoSpace(c *smallCluster, nth int, lasting, crash bool) bool {
	t, disk := c.t, c.Disk(c.IDs()[0])
	m := &pageModel{t: t, d: c.create("disk")}
	for p := range m.may {
		m.may[p] = []uint64{0}
	}
	rule := host.Rule{Ops: host.OpWrite | host.OpCreate, Nth: nth, Err: atoll.ErrNoSpace}
	if lasting {
		rule.Nth, rule.After = 0, nth-1
	}
	active := disk.Inject(rule)
	m.script()
	hit := active.Hits() > 0
	if crash {
		c.owner.Die()
	}
	disk.Heal()
	if crash {
		c.crash()
		for p := range m.last {
			if m.last[p] = pageOf(t, m.d.Volume, pageNo(p)); !slices.Contains(m.may[p], m.last[p]) {
				t.Fatalf("page %d has %d after a crash, want one of %v", p, m.last[p], m.may[p])
			}
		}
	}
	time.Sleep(10 * time.Second)
	data := bytes.Repeat([]byte{7}, chunkBytes)
	no(t, m.d.Write(t.Context(), nil, data, 1<<20, true))
	no(t, m.d.Checkpoint(t.Context()))
	m.compare()
	no(t, m.d.Check(t.Context()))
	no(t, m.d.Close(t.Context()))
	no(t, m.d.med.Close(t.Context()))
	return hit
}
