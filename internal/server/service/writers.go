package service

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// A plain NBD client that has written to a volume caches what it believes to be there, and cannot be notified of a restore
// or a shrink. So these need a confirmation, and then fail the client's later requests. To close its connection would
// not do: QEMU would reconnect and go on.

// writersLeaveWait is how long a client that has just disconnected may take to be gone.
const writersLeaveWait = time.Second

// nbdWriters finds and fails the plain NBD clients of a volume, at all gateways.
type nbdWriters struct {
	cat     *catalog.Catalog
	router  *route.Router
	exports *export.Service
	session func() *catalog.Session
}

func (svc *versionService) restoreLoss(ctx context.Context, q *atollv1.RestoreVersionRequest) (*api.Loss, error) {
	rec, err := svc.finder.findVersion(ctx, q.Name, q)
	if err != nil {
		return nil, err
	}
	loss, err := svc.writers.writersLoss(ctx, rec)
	return loss.And(s3.RestoreLoss(settings.BucketRules.Of(rec), "", svc.cat.Clock().Now())), err
}

func (svc *volumeService) resizeLoss(ctx context.Context, q *atollv1.ResizeVolumeRequest) (*api.Loss, error) {
	if _, _, staging := naming.SplitName(q.Name); !q.Shrink || staging != "" { // An import has the volume to itself.
		return nil, nil
	}
	rec, err := svc.finder.findToResize(ctx, q.Name, q)
	if err != nil || q.SizeBytes >= rec.Size {
		return nil, err
	}
	return svc.writers.writersLoss(ctx, rec)
}

func (nw *nbdWriters) writersLoss(ctx context.Context, rec catalog.Medium) (*api.Loss, error) {
	if rec.Kind != catalog.KindVolume || settings.Of(rec).Exclusive || len(export.Attachments(rec)) > 0 {
		return nil, nil // Other media keep their clients coherent, and the call refuses these volumes as busy.
	}
	for deadline := time.Now().Add(writersLeaveWait); ; {
		writers, _, err := nw.askGateways(ctx, rec, true)
		if err != nil || len(writers) == 0 {
			return nil, err
		}
		if time.Now().After(deadline) || retry.Sleep(ctx, writersLeaveWait/10) != nil {
			summary := fmt.Sprintf("change volume %q under a client that has written to it, and fail all later requests of its NBD clients", rec.Name)
			return api.NewLoss(summary, writers, len(writers)), nil
		}
	}
}

// whileUnused runs fn, which replaces or cuts off a medium's data. If the call is confirmed, no earlier writer goes on.
func (nw *nbdWriters) whileUnused(ctx context.Context, rec catalog.Medium, o *mediaset.Handle, fn func() error) error {
	if rec.Kind == catalog.KindVolume && api.IsConfirmed(ctx) {
		if err := nw.failWriters(ctx, rec, export.Of(o)); err != nil {
			return err
		}
	}
	return export.Of(o).WhileDetached(ctx, fn)
}

// failWriters fails the volume's plain clients if one has written. It spares no writable connection, because one
// client may have several.
func (nw *nbdWriters) failWriters(ctx context.Context, rec catalog.Medium, v *export.Volume) error {
	writers, silent, err := nw.askGateways(ctx, rec, true)
	if err != nil || len(writers)+len(silent) == 0 {
		return err
	}
	if err := v.IfDetached(ctx, func() error { return nil }); err != nil { // A refused call must cut nobody off.
		return err
	}
	if len(writers) > 0 {
		if _, silent, err = nw.askGateways(ctx, rec, false); err != nil {
			return err
		}
	}
	for _, g := range silent {
		if err := v.FenceGateway(ctx, g); err != nil {
			return err
		}
	}
	return nil
}

// askGateways calls FailWriters at this server and at the others that have plain clients of a volume. It returns the
// writers in words, and the gateways that did not answer. Such a gateway counts as a writer while it has a lease.
func (nw *nbdWriters) askGateways(ctx context.Context, rec catalog.Medium, dryRun bool) (writers []string, silent []catalog.VolumeGateway, _ error) {
	gateways, err := nw.cat.VolumeGateways(ctx, rec.ID)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, clientsWait)
	defer cancel()
	q := &atollv1.FailWritersRequest{Name: rec.Name, DryRun: dryRun}
	own, err := nw.FailWriters(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	writers = own.Writers
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, g := range gateways {
		if g.RunsAt(nw.session().Process()) {
			continue
		}
		wg.Go(func() {
			theirs, answered := nw.askGateway(ctx, g, q)
			mu.Lock()
			defer mu.Unlock()
			if writers = append(writers, theirs...); !answered {
				silent = append(silent, g)
			}
		})
	}
	wg.Wait()
	slices.Sort(writers)
	return slices.Compact(writers), silent, nil
}

func (nw *nbdWriters) askGateway(ctx context.Context, g catalog.VolumeGateway, q *atollv1.FailWritersRequest) (writers []string, answered bool) {
	for _, p := range nw.cat.State().Processes {
		if !g.RunsAt(p) {
			continue
		}
		var r *atollv1.FailWritersResponse
		c, err := nw.router.Client(p)
		if err == nil {
			r, err = c.Volumes.FailWriters(api.Forwarding(ctx), q)
		}
		if err != nil {
			return []string{fmt.Sprintf("the clients of server %s, which could not be asked", p.Host)}, false
		}
		return r.Writers, true
	}
	return nil, false
}

func (nw *nbdWriters) FailWriters(ctx context.Context, q *atollv1.FailWritersRequest) (*atollv1.FailWritersResponse, error) {
	out := &atollv1.FailWritersResponse{}
	for _, c := range nw.exports.Writers(q.Name) {
		out.Writers = append(out.Writers, fmt.Sprintf("client %s at server %s, connected since %s UTC", c.Peer, nw.session().Process().Host, c.Since.UTC().Format(time.DateTime)))
	}
	if q.DryRun {
		return out, nil
	}
	return out, nw.exports.FailClients(ctx, q.Name)
}

func (svc *volumeService) FailWriters(ctx context.Context, r *atollv1.FailWritersRequest) (*atollv1.FailWritersResponse, error) {
	return svc.writers.FailWriters(ctx, r)
}
