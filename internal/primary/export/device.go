package export

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// device is an open volume as gateways see it: its operations are timed, and it
// shows what changed since which version.
// It is a value, so all clients of one volume or version have equal devices, by which the gateway groups them.
type device struct {
	*volume.Volume
	ops     *mediastats.Times
	working *Volume        // working is nil for a version.
	view    *mediaset.View // view is nil for a working state.
}

var _ nbd.Versioned = device{}

// version returns the number of the device's version, 0 for the working state, and all versions.
func (d device) version() (uint64, medium.State) {
	if d.view != nil {
		return d.view.Version()
	}
	return 0, d.State()
}

// Read implements nbd.Device.
func (d device) Read(ctx context.Context, p []byte, off int64) error {
	d.working.count(ctx, len(p))
	begun := time.Now()
	err := d.Volume.Read(ctx, p, off)
	d.ops.Read.Observe(time.Since(begun).Seconds())
	return err
}

// Write implements nbd.Device.
func (d device) Write(ctx context.Context, b *host.Buffer, p []byte, off int64, fua bool) error {
	d.working.count(ctx, len(p))
	if d.working != nil {
		if err := d.working.quota.Reserve(ctx, int64(len(p))); err != nil {
			return err
		}
		if err := d.working.writers.begin(ctx); err != nil {
			return err
		}
		defer d.working.writers.end()
	}
	begun := time.Now()
	err := d.Volume.Write(ctx, b, p, off, fua)
	d.ops.Write.Observe(time.Since(begun).Seconds())
	return err
}

// Flush implements nbd.Device.
func (d device) Flush(ctx context.Context) error {
	begun := time.Now()
	err := d.Volume.Flush(ctx)
	d.ops.Flush.Observe(time.Since(begun).Seconds())
	if err == nil && d.working != nil {
		d.working.writers.flushed(ctx)
	}
	return err
}

// Discard implements nbd.Device.
func (d device) Discard(ctx context.Context, off, n int64, fua bool) error {
	d.working.count(ctx, 0)
	if d.working != nil {
		if err := d.working.writers.begin(ctx); err != nil {
			return err
		}
		defer d.working.writers.end()
	}
	begun := time.Now()
	err := d.Volume.Discard(ctx, off, n, fua)
	d.ops.Discard.Observe(time.Since(begun).Seconds())
	return err
}

// Zero implements nbd.Device.
func (d device) Zero(ctx context.Context, off, n int64, punch, fua bool) error {
	d.working.count(ctx, 0)
	if d.working != nil {
		if err := d.working.writers.begin(ctx); err != nil {
			return err
		}
		defer d.working.writers.end()
	}
	return d.Volume.Zero(ctx, off, n, punch, fua)
}

// Contexts implements nbd.Versioned.
func (d device) Contexts(context.Context) ([]string, error) {
	number, st := d.version()
	return contextNames(naming.Visible(st), number), nil
}

// contextNames lists what can be reported about the working state, or of one version:
// what changed since each older one.
func contextNames(versions []medium.Version, number uint64) []string {
	out := []string{nbd.ContextDepth}
	for _, v := range versions {
		if number == 0 || v.Number < number {
			out = append(out, nbd.SinceContext(naming.VersionLabel(v)))
		}
	}
	return out
}

// Status implements nbd.Versioned.
func (d device) Status(ctx context.Context, name string, off, n int64, fn func(n int64, flags uint32) bool) error {
	if name == nbd.ContextDepth {
		return d.Depth(ctx, off, n, func(n int64, depth int) bool { return fn(n, uint32(depth)) })
	}
	label, ok := nbd.SinceVersion(name)
	if !ok {
		return fmt.Errorf("metadata context %s: %w", name, atoll.ErrNotExist)
	}
	spec, err := medium.ParseSpec(label)
	if err != nil {
		return err
	}
	number, st := d.version()
	from, err := st.Resolve(spec)
	if err != nil {
		return err
	}
	return nbd.DirtyRuns(off, n, func(each func(off, n int64) bool) error {
		return d.Diff(ctx, from.Number, number, off, n, func(o, m int64, _ bool) bool { return each(o, m) })
	}, fn)
}
