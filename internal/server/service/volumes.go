package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
)

// volumeService serves VolumeService.
type volumeService struct {
	cat       *catalog.Catalog
	media     *mediaset.Set
	router    *route.Router
	policies  *manage.Policies
	records   *manage.Records
	remover   *manage.Remover
	describer *describer
	finder    *finder
	writers   *nbdWriters
	checker   *Checker
	calls     route.Forwarder
	monitor   *health.Monitor
	logins    *auth.Service
	quotas    *quota.Service
	stats     *mediastats.Stats
	session   func() *catalog.Session
	note      func(context.Context, catalog.Event)
	stopping  <-chan struct{}
	wg        *sync.WaitGroup
	log       *slog.Logger
	isGateway bool
	freezes   freezeSet
}

func (svc *volumeService) CreateVolume(ctx context.Context, r *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	if err := catalog.ValidateName(r.Name); err != nil {
		return nil, err
	}
	kind, err := naming.ParseKind(r.Kind)
	if err != nil {
		return nil, err
	}
	if kind != catalog.KindVolume && r.SizeBytes == 0 {
		r.SizeBytes = atoll.MaxVolumeSize // This is only address space, and takes no disk space.
	}
	if err := volume.CheckSize(r.SizeBytes); err != nil {
		return nil, err
	}
	if r.Owner != "" {
		if err := catalog.CheckUserName(r.Owner); err != nil {
			return nil, err
		}
	}
	limits, err := quota.ChangeLimits(qos.Limits{}, r.Limits)
	if err != nil {
		return nil, err
	}
	policy, err := svc.policies.Redundancy(r.Redundancy, int(r.Replicas))
	if err != nil {
		return nil, err
	}
	classes := changeClasses(catalog.Classes{Compress: r.Compress}, &r.DiskClass, &r.ColdClass, r.ColdAfter)
	if err := cmp.Or(checkCompression(r.Compress, kind), checkClasses(svc.cat, withClasses(policy, classes), catalog.Policy{})); err != nil {
		return nil, err
	}
	m := catalog.Medium{
		Name: r.Name, Kind: kind, State: catalog.MediumLive, Owner: cmp.Or(r.Owner, catalog.Root), Size: r.SizeBytes,
		Created: time.Now().UTC(),
	}
	asked := settings.Settings{Cache: settings.CacheMode(r.Cache), Description: r.Description, Redundancy: policy, Classes: classes, Limits: limits}
	asked.MinReplicas, asked.Exclusive, asked.Compress = int(r.MinReplicas), r.Exclusive, r.Compress
	if err := settings.Create(&m, asked, r.Properties); err != nil {
		return nil, err
	}
	if err := checkParent(ctx, svc.cat, r.Name, r.NoParents); err != nil {
		return nil, err
	}
	api.NoteKind(ctx, r.Name, string(kind))
	defer svc.stats.Timed(kind, "create")()
	rec, err := medium.Create(ctx, svc.media.MediumOptions(), m)
	if err != nil {
		return nil, svc.explainHomeConflict(ctx, m, naming.Named(naming.Taken("create "+naming.KindName(kind), r.Name, err), m))
	}
	return svc.describer.describe(rec), nil
}

func (svc *volumeService) ListVolumes(ctx context.Context, r *atollv1.ListVolumesRequest) (*atollv1.ListVolumesResponse, error) {
	limit := int(r.Limit)
	if limit <= 0 || limit > maxPage {
		limit = maxPage
	}
	media, err := svc.listMedia(ctx, r.Kind, r.After, limit)
	if err != nil {
		return nil, err
	}
	page := &atollv1.ListVolumesRequest{Kind: r.Kind, After: r.After, Limit: int32(limit)}
	svc.describer.addRemoteUsage(ctx, media, func(ctx context.Context, c *api.Client) ([]*atollv1.Volume, error) {
		r, err := c.Volumes.ListVolumes(ctx, page)
		return r.GetVolumes(), err
	})
	out := &atollv1.ListVolumesResponse{Volumes: media}
	if len(media) == limit {
		out.Next = media[limit-1].Name
	}
	return out, nil
}

const (
	// allKinds selects media of every kind in a listing.
	allKinds = "all"
	// maxPage is the most media that one call lists.
	maxPage = 1000
)

// listMedia lists a page of media without asking other servers.
func (svc *volumeService) listMedia(ctx context.Context, what, after string, limit int) ([]*atollv1.Volume, error) {
	kind, err := naming.ParseKind(what)
	if err != nil && what != allKinds {
		return nil, err
	}
	var out []*atollv1.Volume
	g := svc.describer.localState()
	for scan := limit; len(out) < limit; scan = maxPage { // Small pages would be many if the kind is rare.
		recs, err := svc.cat.Media(ctx, after, scan)
		if err != nil {
			return nil, err
		}
		for _, r := range recs {
			wantedKind := r.Kind == kind || what == allKinds
			if wantedKind && r.State == catalog.MediumLive && len(out) < limit {
				out = append(out, svc.describer.describeAt(g, r))
			}
		}
		if len(recs) < scan {
			break
		}
		after = recs[len(recs)-1].Name
	}
	return out, svc.describer.addHeads(ctx, out)
}

func (f *finder) findWorkingState(ctx context.Context, name string, _ *atollv1.GetVolumeRequest) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(name)
	if err == nil && !spec.IsZero() {
		err = api.WithHint(fmt.Errorf("volume %q: a version was named: %w", name, atoll.ErrInvalid), "\"atoll versions "+name+"\" shows its versions")
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, f.cat, name)
}

func (svc *volumeService) GetVolume(ctx context.Context, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
	v, err := route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) { return svc.getVolumeHere(ctx, rec, r) })
	if err != nil || len(v.Urls) > 0 || v.Kind != string(catalog.KindVolume) || !svc.isGateway {
		return v, err
	}
	// The primary is no gateway, such as a leader that has opened the volume for a schedule or a mirror.
	if rec, err := svc.cat.MediumByName(ctx, v.Name); err == nil && rec.ID.String() == v.Id {
		v.Urls = svc.describer.mediumURLs(rec, true)
	}
	return v, nil
}

// getVolumeHere is GetVolume at the primary, or at any server if that does not answer.
func (svc *volumeService) getVolumeHere(ctx context.Context, rec catalog.Medium, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
	if r.Open {
		o, err := svc.media.Acquire(ctx, rec)
		if err != nil {
			return nil, err
		}
		defer o.Release()
	}
	v := svc.describer.describe(rec)
	if v.Mirror != "" { // Clients open this version, so its number must not lag.
		v.MirrorVersion, _ = mediaset.MirrorVersion(ctx, svc.cat, rec)
	}
	if rec.Parent != nil {
		v.Parent, v.KeptBytes = svc.parentName(ctx, *rec.Parent), svc.keptFor(ctx, rec)
		shared, err := svc.monitor.SharedRedundancy(ctx, rec)
		if err != nil {
			return nil, err
		}
		v.SharedRedundancy = shared
	}
	if h, err := svc.cat.Head(ctx, rec.ID); err == nil {
		svc.describer.addHead(v, h)
	}
	return v, nil
}

// parentName returns NAME@VERSION of a clone's parent, with the parent's id if it has no name any more.
func (svc *volumeService) parentName(ctx context.Context, p catalog.Parent) string {
	m, err := svc.cat.Medium(ctx, p.Medium)
	if err != nil || m.State != catalog.MediumLive {
		return fmt.Sprintf("%v@%d", p.Medium, p.Version)
	}
	if o := svc.media.Lookup(p.Medium); o != nil {
		st := o.State()
		if v := st.Find(p.Version); v != nil && !v.Hidden() {
			return m.Name + "@" + naming.VersionLabel(*v)
		}
	}
	return fmt.Sprintf("%s@%d", m.Name, p.Version)
}

func (f *finder) findToResize(ctx context.Context, name string, r *atollv1.ResizeVolumeRequest) (catalog.Medium, error) {
	if err := volume.CheckSize(r.SizeBytes); err != nil {
		return catalog.Medium{}, err
	}
	vol, version, _ := naming.SplitName(name)
	if version != "" {
		return catalog.Medium{}, fmt.Errorf("resize %q: a version cannot be resized: %w", name, atoll.ErrReadOnly)
	}
	return naming.FindVolume(ctx, f.cat, vol)
}

// ResizeVolume runs at the primary. An import that is under way resizes its
// volume under the name of its export.
func (svc *volumeService) ResizeVolume(ctx context.Context, r *atollv1.ResizeVolumeRequest) (*atollv1.Volume, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) {
		vol, _, staging := naming.SplitName(r.Name)
		size, shrink := r.SizeBytes, r.Shrink
		if size < rec.Size && !shrink {
			return nil, api.WithHint(fmt.Errorf("resize volume %q from %s to %s would discard the data beyond the new size: %w", vol, atoll.FormatSize(rec.Size), atoll.FormatSize(size), atoll.ErrInvalid),
				"pass --shrink to confirm")
		}
		o, err := svc.media.Acquire(ctx, rec)
		if err != nil {
			return nil, err
		}
		defer o.Release()
		if err := o.Admit(staging); err != nil {
			return nil, err
		}
		defer svc.stats.Timed(rec.Kind, "resize")()
		resize := func() error { return o.Volume().Resize(ctx, size) }
		switch {
		case size >= o.Volume().Size():
			err = resize()
		case staging != "":
			err = export.Of(o).WhileDetached(ctx, resize)
		default:
			err = svc.writers.whileUnused(ctx, rec, o, resize)
		}
		if err != nil {
			return nil, naming.Named(err, rec)
		}
		export.Of(o).ReconnectAttachments()
		if rec, err = svc.cat.Medium(ctx, rec.ID); err != nil {
			return nil, err
		}
		return svc.describer.describe(rec), nil
	})
}

// explainHomeConflict replaces the error of creating m if the cause is that a user's numbered databases and a medium,
// such as a bucket, both need the user's name. The remedy is in the message, because Redis shows no hints.
func (svc *volumeService) explainHomeConflict(ctx context.Context, m catalog.Medium, err error) error {
	home := catalog.HomeOf(m.Owner)
	number, below := strings.CutPrefix(m.Name, home+"/")
	numbered := below && atoll.IsNumberedDatabase(number)
	if m.Owner == catalog.Root || m.Name != home && !numbered || !errors.Is(err, atoll.ErrExist) && !errors.Is(err, atoll.ErrInvalid) {
		return err
	}
	e, _ := svc.cat.Entry(ctx, home) // After a failure the first error stands.
	switch {
	case numbered && e.Medium != nil:
		return fmt.Errorf("the numbered databases of user %q need the directory %q, but that is the name of a %s; rename that, or log in to Redis as another user: %w",
			m.Owner, home, naming.KindName(e.Medium.Kind), atoll.ErrInvalid)
	case !numbered && e.Dir != nil:
		return api.WithHint(fmt.Errorf("create %s: that name is taken by the directory for the numbered Redis databases of user %q: %w", naming.Called(m), m.Owner, atoll.ErrExist),
			"choose another name than the user's")
	}
	return err
}

func (svc *volumeService) DeleteVolume(ctx context.Context, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	return svc.remover.DeleteVolume(ctx, r)
}

func (svc *volumeService) LogRecord(ctx context.Context, r *atollv1.LogRecordRequest) (*atollv1.LogRecordResponse, error) {
	return svc.records.LogRecord(ctx, r)
}
