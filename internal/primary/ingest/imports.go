package ingest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// silence is how long an import lives without a connection or a sign of life.
const silence = time.Minute

// BeginImport takes a volume for an NBD client that writes an image or a diff into it. first, which may be nil, runs
// when all others are kept out and nothing has changed yet.
func BeginImport(ctx context.Context, o *mediaset.Handle, r *atollv1.BeginImportRequest, first func(context.Context) error) (*mediaset.Exclusive, error) {
	check := func(ctx context.Context) error {
		if err := checkImport(ctx, o, r); err != nil || first == nil {
			return err
		}
		return first(ctx)
	}
	x, err := o.Exclusive(ctx, mediaset.ExclusiveOptions{Check: check, Rollback: !r.InPlace, Remote: true})
	if err != nil || r.SizeBytes == 0 || r.SizeBytes == o.Volume().Size() {
		return x, err
	}
	if err := o.Volume().Resize(ctx, r.SizeBytes); err != nil {
		return nil, errors.Join(err, x.Abort())
	}
	return x, nil
}

// BeforeImport describes the version that saves what an import overwrites. Like that of a restore, it does not become "last".
func BeforeImport(props map[string]string) volume.BackupOptions {
	all := map[string]string{medium.PropBeforeRestore: "true"}
	maps.Copy(all, props)
	return volume.BackupOptions{Memo: "before an import", Props: all}
}

// checkImport checks that the working state is what a diff starts from, and that its version is new.
func checkImport(ctx context.Context, o *mediaset.Handle, r *atollv1.BeginImportRequest) error {
	if st := o.State(); r.To != "" && st.Named(r.To) != nil {
		return api.WithHint(fmt.Errorf("volume %q has a version %q: %w", o.Name(), r.To, atoll.ErrExist), "the diff was already imported, or the version needs another name")
	}
	if r.From == "" {
		return nil
	}
	spec, err := medium.ParseSpec(r.From)
	if err != nil {
		return err
	}
	from, err := mediaset.Resolve(o, spec)
	if err != nil {
		return err
	}
	return unchanged(ctx, o, from)
}

// unchanged returns ErrConflict if the working state differs from a version.
func unchanged(ctx context.Context, o *mediaset.Handle, from medium.Version) error {
	differs := o.Volume().Size() != from.Size
	if !differs {
		err := o.Volume().Diff(ctx, from.Number, 0, 0, from.Size, func(int64, int64, bool) bool {
			differs = true
			return false
		})
		if err != nil {
			return err
		}
	}
	if differs {
		return api.WithHint(fmt.Errorf("volume %q was changed since version %s: %w", o.Name(), naming.VersionLabel(from), atoll.ErrConflict),
			"a diff applies only to its start version: restore the volume to that version first, which discards later writes")
	}
	return nil
}

// Seal makes the writes of a remote import durable, before its Commit. If r names a version, Seal
// makes it, and the import survives a crash from then on.
func Seal(ctx context.Context, x *mediaset.Exclusive, r *atollv1.CommitImportRequest) (medium.Version, error) {
	if err := x.Disconnect(ctx); err != nil {
		return medium.Version{}, err
	}
	if err := x.Handle().Volume().Flush(ctx); err != nil || r.To == "" {
		return medium.Version{}, err
	}
	props := map[string]string{mediaset.PropImport: x.ID()}
	maps.Copy(props, r.Properties)
	return x.Handle().Volume().Backup(ctx, volume.BackupOptions{Name: r.To, Memo: r.Memo, Protected: r.Protected, Props: props})
}

// FindImport finds a remote import to a volume, and touches it (mediaset.Exclusive.Touch).
// Permissions were checked for that volume, so an import to another is not found.
func FindImport(media *mediaset.Set, volume atoll.MediumID, id string, ending bool) (*mediaset.Exclusive, error) {
	if x := media.Lookup(volume).RemoteImport(id); x.Touch(ending) {
		return x, nil
	}
	return nil, api.WithHint(fmt.Errorf("import %s: %w", id, atoll.ErrNotExist), "it has ended: an inactive import is rolled back after a minute; start again")
}

// WatchImports expires remote imports until ctx ends.
func WatchImports(ctx context.Context, media *mediaset.Set, exports *export.Service) {
	for retry.Sleep(ctx, silence/12) == nil {
		ExpireImports(media, exports, silence)
	}
}

// ExpireImports aborts the remote imports whose clients have been silent for the given time.
func ExpireImports(media *mediaset.Set, exports *export.Service, after time.Duration) {
	connected := map[string]bool{}
	for _, c := range exports.Connections() {
		_, _, id := naming.SplitName(c.Export)
		connected[id] = true
	}
	for _, o := range media.Handles() {
		switch x := o.Import(); {
		case x == nil:
		case connected[x.ID()]:
			x.Touch(false)
		case x.Silence() >= after && x.Touch(true):
			o.Log().Warn("import rolled back: its client was inactive", "import", x.ID())
			if err := x.Abort(); err != nil {
				o.Log().Warn("import not rolled back yet; the next open does it", "err", err)
			}
		}
	}
}
