package ingest

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// PropMirrorSnapshot is the property of the hidden versions that mirrors make: the snapshot's ID.
const PropMirrorSnapshot = "atoll.mirror-snapshot"

// PropMirrorProtected says that a version is protected only because its mirror's source has protected it.
const PropMirrorProtected = "atoll.mirror-protected"

// MakeMirrored closes a medium's working state to clients, and keeps all acknowledged writes. It
// returns ErrBusy for a volume that has clients.
func MakeMirrored(ctx context.Context, o *mediaset.Handle, mirror string) error {
	if mediaset.Mirrored(o.Medium().Info()) {
		return nil
	}
	x, err := o.Exclusive(ctx, mediaset.ExclusiveOptions{})
	if err != nil {
		return err
	}
	if err := o.Volume().Flush(ctx); err != nil {
		return errors.Join(err, x.Abort())
	}
	return x.Commit(ctx, func(m *catalog.Medium) { settings.Mirror.Set(m, mirror) })
}

// takeMirrored takes a mirrored medium. It returns nil for any other.
func takeMirrored(ctx context.Context, o *mediaset.Handle) (*mediaset.Exclusive, error) {
	if !mediaset.Mirrored(o.Medium().Info()) {
		return nil, nil
	}
	return o.Exclusive(ctx, mediaset.ExclusiveOptions{Receiving: true, Check: func(context.Context) error {
		return fmt.Errorf("%s has just become writable: %w", naming.Called(o.Medium().Info()), atoll.ErrBusy)
	}})
}

// DiscardReceived makes the working state of a mirrored medium that of a version.
func DiscardReceived(ctx context.Context, o *mediaset.Handle, number uint64) error {
	x, err := takeMirrored(ctx, o)
	if x == nil {
		return err
	}
	defer x.Abort()
	version, err := mediaset.Resolve(o, medium.VersionSpec{Number: number})
	if err == nil {
		err = resetTo(ctx, o, number)
	}
	if size := version.Props[propImageSize]; err == nil && size != o.Medium().Info().Props[propImageSize] {
		err = o.Medium().Update(ctx, func(m *catalog.Medium) { setImageSize(m, size) })
	}
	return err
}

// MakeWritable opens the working state of a mirrored medium to clients, as it is.
func MakeWritable(ctx context.Context, o *mediaset.Handle) error {
	x, err := takeMirrored(ctx, o)
	if x == nil {
		return err
	}
	return x.Commit(ctx, func(m *catalog.Medium) { settings.Mirror.Set(m, "") })
}

// SnapshotProps returns the properties of the version that a medium gets for a mirror's snapshot.
func SnapshotProps(rec catalog.Medium, snapshot string) map[string]string {
	props := map[string]string{PropMirrorSnapshot: snapshot}
	if size := rec.Props[propImageSize]; size != "" {
		props[propImageSize] = size
	}
	return props
}
