package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
)

// versionService leaves the calls that background work needs too to manage.Versions.
type versionService struct {
	*manage.Versions
	cat       *catalog.Catalog
	media     *mediaset.Set
	router    *route.Router
	records   *manage.Records
	describer *describer
	finder    *finder
	writers   *nbdWriters
	tasks     *taskService
	calls     route.Forwarder
	monitor   *health.Monitor
	stats     *mediastats.Stats
	urls      func(r catalog.Medium, export string, keys bool) []string
	note      func(context.Context, catalog.Event)
	log       *slog.Logger
	isGateway bool
}

// findVersion finds the medium of NAME@VERSION and refuses a name without a
// version.
func (f *finder) findVersion(ctx context.Context, text string, _ any) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(text)
	if err == nil && spec.IsZero() {
		err = fmt.Errorf("%q names no version; want NAME@VERSION: %w", text, atoll.ErrInvalid)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, f.cat, name)
}

func (f *finder) findWithVersions(ctx context.Context, name string, r *atollv1.ListVersionsRequest) (catalog.Medium, error) {
	if name, version, found := strings.Cut(r.Name, "@"); found {
		return catalog.Medium{}, api.WithHint(fmt.Errorf("versions of %q: want a volume, not its version %q: %w", r.Name, version, atoll.ErrInvalid),
			fmt.Sprintf("%q shows all of them", "atoll versions "+name))
	}
	return naming.Find(ctx, f.cat, name)
}

func (f *finder) findToDeleteVersion(ctx context.Context, _ string, r *atollv1.DeleteVersionRequest) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(r.Name)
	switch {
	case err != nil:
	case spec.IsZero() && strings.Contains(r.Name, "@"):
		err = api.WithHint(fmt.Errorf("delete %q: that is the volume's current state, not a version: %w", r.Name, atoll.ErrInvalid),
			fmt.Sprintf("%q shows its versions", "atoll versions "+name))
	case spec.IsZero() != r.All:
		err = fmt.Errorf("delete %q: want NAME@VERSION for one version, or NAME for all: %w", r.Name, atoll.ErrInvalid)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, f.cat, name)
}

func (svc *versionService) ReleaseVersion(ctx context.Context, r *atollv1.ReleaseVersionRequest) (*atollv1.Version, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Version, error) {
		_, spec, err := naming.SplitSpec(r.Name)
		if err != nil {
			return nil, err
		}
		var out *atollv1.Version
		err = manage.Use(ctx, svc.media, rec, func(o *mediaset.Handle) error {
			v, err := medium.Version{}, error(nil)
			if spec.IsZero() {
				v, err = o.Backup(ctx, volume.BackupOptions{Props: manage.VersionProps(rec, nil)})
			} else {
				v, err = mediaset.Resolve(o, spec)
			}
			if err == nil {
				err = o.Volume().Settled(ctx)
			}
			if err != nil {
				return err
			}
			err = o.Medium().Edit(ctx, func(st *medium.State) error {
				if x := st.Find(v.Number); x == nil || x.Hidden() {
					return fmt.Errorf("version %d: %w", v.Number, atoll.ErrNotExist)
				}
				st.Release = v.Number
				return nil
			})
			out = manage.VersionMessage(svc.cat, rec, o.State(), v, nil)
			return err
		})
		if err != nil {
			return nil, err
		}
		return out, nil
	})
}

func (svc *versionService) RestoreVersion(ctx context.Context, r *atollv1.RestoreVersionRequest) (*atollv1.RestoreVersionResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.RestoreVersionResponse, error) {
		_, spec, err := naming.SplitSpec(r.Name)
		if err != nil {
			return nil, err
		}
		out := &atollv1.RestoreVersionResponse{}
		err = manage.Use(ctx, svc.media, rec, func(o *mediaset.Handle) error {
			defer svc.stats.Timed(rec.Kind, "restore")()
			v, err := mediaset.Resolve(o, spec)
			if err != nil {
				return err
			}
			if err := cmp.Or(checkRestoreSpec(rec, spec, v), o.RefuseObjectLock(ctx)); err != nil {
				return err
			}
			if err := svc.checkVersionOpens(ctx, rec, v); err != nil {
				return err
			}
			if public, err := svc.hasPublicACLs(ctx, rec, v); err != nil {
				return err
			} else if public {
				return svc.restoreWithACLs(ctx, rec, o, v, r.Backup, out)
			}
			return svc.writers.whileUnused(ctx, rec, o, func() error {
				if opts := undoVersion(rec, v, r.Backup); opts != nil {
					saved, err := o.Backup(ctx, *opts)
					if err != nil {
						return err
					}
					out.Saved = manage.VersionMessage(svc.cat, rec, o.State(), saved, nil)
				}
				if err := o.RestoreSaved(ctx, v.Number, out.Saved.GetNumber()); err != nil {
					return err
				}
				export.Of(o).ReconnectAttachments()
				out.Version = manage.VersionMessage(svc.cat, rec, o.State(), v, nil)
				return nil
			})
		})
		if mediaset.Unopenable(err) {
			out, err = svc.restoreUnopenable(ctx, rec, spec, r.Backup, err)
		}
		if err != nil {
			return nil, err
		}
		svc.log.Info("volume restored", "medium", rec.ID, "name", rec.Name, "ver", out.Version.Number)
		return out, nil
	})
}

// checkRestoreSpec refuses "last" if it stands for a version that a restore has saved.
func checkRestoreSpec(rec catalog.Medium, spec medium.VersionSpec, v medium.Version) error {
	if spec.Last && v.BeforeRestore() {
		return api.WithHint(fmt.Errorf("%s has only versions that restores saved; name one by its number: %w", naming.Called(rec), atoll.ErrInvalid),
			fmt.Sprintf("%q lists them", "atoll versions "+rec.Name))
	}
	return nil
}

// undoVersion describes the version that a restore to v saves, and is nil unless one is wanted.
func undoVersion(rec catalog.Medium, v medium.Version, wanted bool) *volume.BackupOptions {
	if !wanted {
		return nil
	}
	props := manage.VersionProps(rec, map[string]string{medium.PropBeforeRestore: "true"})
	return &volume.BackupOptions{Memo: "before the restore of " + naming.VersionLabel(v), Props: props}
}

// useState is UseVersions for an fn that reads the state which spec names. In a mirror, the current
// version stands for the working state.
func useState(ctx context.Context, media *mediaset.Set, rec catalog.Medium, spec medium.VersionSpec, fn func(*mediaset.Handle, medium.VersionSpec) error) error {
	return manage.UseVersions(ctx, media, rec, func(o *mediaset.Handle) error {
		if !spec.IsZero() || !mediaset.Mirrored(o.Medium().Info()) {
			return fn(o, spec)
		}
		var failed error // This is fn's error, whose ErrNotExist need not be about this version.
		_, err := mediaset.AtMirrorVersion(ctx, media, o.Medium().Info(), func(number uint64) (none struct{}, err error) {
			spec := medium.VersionSpec{Number: number}
			failed = fn(o, spec)
			if failed != nil {
				_, err = mediaset.Resolve(o, spec)
			}
			return none, err
		})
		if err != nil {
			return err
		}
		return failed
	})
}

// referencesLoss asks before a version of one of MiMei's media goes. Only the server with MiMei's sessions can tell
// whether another medium refers to it, and keep one from beginning to.
func (svc *versionService) referencesLoss(ctx context.Context, q *atollv1.DeleteVersionRequest) (*api.Loss, error) {
	rec, err := svc.finder.findToDeleteVersion(ctx, q.Name, q)
	if err != nil || q.DryRun || rec.Kind == catalog.KindVolume {
		return nil, err
	}
	if used, err := svc.usedByMiMei(ctx, rec); err != nil || !used {
		return nil, err
	}
	return &api.Loss{
		Summary: fmt.Sprintf("delete versions of %s even if MiMei's media refer to them", naming.Called(rec)),
		Items:   []string{"MMDelVers checks the references first"},
	}, nil
}

// usedByMiMei reports whether MiMei has made a medium, or one of its versions.
func (svc *versionService) usedByMiMei(ctx context.Context, rec catalog.Medium) (bool, error) {
	if naming.InMiMeiDir(rec.Name) {
		return true, nil
	}
	_, err := svc.cat.MediumByName(ctx, mimei.SystemName)
	if errors.Is(err, atoll.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	list, err := svc.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	return slices.ContainsFunc(list.GetVersions(), func(v *atollv1.Version) bool { return mimei.MadeVersion(v.Properties) }), err
}
