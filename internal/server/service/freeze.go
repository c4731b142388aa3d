package service

import (
	"context"
	"fmt"
	"strings"
	"unicode"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// A medium's primary relays freezes from whoever takes a version to the machines that use the
// medium, so that these need no open port. FreezeVolume and WatchFreeze wait for a long time, and
// are therefore forwarded past the router's limit on concurrent calls.

// maxFreezeError bounds the reason of a failed freeze.
const maxFreezeError = 1024

func (svc *volumeService) FreezeVolume(ctx context.Context, r *atollv1.FreezeVolumeRequest) (*atollv1.FreezeVolumeResponse, error) {
	if err := checkFreezeText("id", r.Id, maxAttachmentText); err != nil {
		return nil, err
	}
	rec, err := naming.Find(ctx, svc.cat, r.Name)
	if err != nil {
		return nil, err
	}
	ctx, cancel := svc.untilStopping(ctx)
	defer cancel()
	if primary, err := svc.router.ForwardTarget(ctx, rec.ID); err != nil {
		return nil, err
	} else if primary != nil {
		return primary.Volumes.FreezeVolume(api.Forwarding(ctx), r)
	}
	out := &atollv1.FreezeVolumeResponse{}
	return out, manage.Use(ctx, svc.media, rec, func(o *mediaset.Handle) (err error) {
		if rec.Kind != catalog.KindVolume {
			out.Hosts = svc.freezes.watchers(rec.ID)
		}
		for _, a := range export.Attachments(rec) {
			if export.Of(o).Connected(a.ID) {
				out.Hosts = append(out.Hosts, a.Host)
			}
		}
		if err := svc.freezes.freeze(ctx, rec.ID, r.Id, out.Hosts); err != nil {
			return fmt.Errorf("freeze %s: %w", naming.Called(rec), err)
		}
		return nil
	})
}

func (svc *volumeService) ThawVolume(ctx context.Context, r *atollv1.ThawVolumeRequest) (*atollv1.ThawVolumeResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.ThawVolumeResponse, error) {
		svc.freezes.thaw(rec.ID, r.Id)
		return &atollv1.ThawVolumeResponse{}, nil
	})
}

func (svc *volumeService) WatchFreeze(ctx context.Context, r *atollv1.WatchFreezeRequest) (*atollv1.WatchFreezeResponse, error) {
	if err := checkFreezeText("host", r.Host, maxAttachmentHost); err != nil {
		return nil, err
	}
	if len(r.Id) > maxAttachmentText || len(r.Error) > maxFreezeError {
		return nil, fmt.Errorf("watch freezes: want an id of at most %d bytes and an error of at most %d: %w", maxAttachmentText, maxFreezeError, atoll.ErrInvalid)
	}
	rec, err := naming.Find(ctx, svc.cat, r.Name)
	if err != nil {
		return nil, err
	}
	ctx, cancel := svc.untilStopping(ctx)
	defer cancel()
	if primary, err := svc.router.ForwardTarget(ctx, rec.ID); err != nil {
		return nil, err
	} else if primary != nil {
		return primary.Volumes.WatchFreeze(api.Forwarding(ctx), r)
	}
	id, err := svc.freezes.watch(ctx, rec.ID, r.Host, freezeAnswer{id: r.Id, failure: r.Error}, func() bool { return svc.media.Has(rec.ID) })
	return &atollv1.WatchFreezeResponse{Id: id}, err
}

func checkFreezeText(field, text string, limit int) error {
	if text == "" || len(text) > limit || strings.ContainsFunc(text, unicode.IsControl) {
		return fmt.Errorf("%s of a freeze: want 1 to %d printable bytes: %w", field, limit, atoll.ErrInvalid)
	}
	return nil
}

// untilStopping returns a context that also ends when the server begins to stop, or after the
// longest time that a call about a freeze can take.
func (svc *volumeService) untilStopping(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, freezeWait+atoll.RequestTimeout)
	go func() {
		select {
		case <-svc.stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
