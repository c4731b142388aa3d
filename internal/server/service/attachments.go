package service

import (
	"context"
	"fmt"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// maxAttachmentHost bounds an attachment's host, which is a node's DNS name under Kubernetes.
	maxAttachmentHost = pki.MaxHostName
	// maxAttachmentText bounds an attachment's slot, and the ID of a freeze.
	maxAttachmentText = 128
)

func (svc *volumeService) AttachVolume(ctx context.Context, r *atollv1.AttachVolumeRequest) (*atollv1.AttachVolumeResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.AttachVolumeResponse, error) {
		id, err := parseAttachmentID(r.Id)
		if err != nil {
			return nil, err
		}
		if r.Host == "" || len(r.Host) > maxAttachmentHost || len(r.Slot) > maxAttachmentText || strings.ContainsFunc(r.Host+r.Slot, unicode.IsControl) {
			return nil, fmt.Errorf("attach volume %q: want a host of 1 to %d printable bytes, and a slot of at most %d: %w", rec.Name, maxAttachmentHost, maxAttachmentText, atoll.ErrInvalid)
		}
		a := export.Attachment{ID: id, Host: r.Host, Slot: r.Slot, Exclusive: r.Exclusive, Created: time.Now().UTC()}
		var fenced []export.Attachment
		err = manage.Use(ctx, svc.media, rec, func(o *mediaset.Handle) (err error) {
			fenced, err = export.Of(o).Attach(ctx, a, r.Force)
			return err
		})
		if err != nil {
			return nil, err
		}
		return &atollv1.AttachVolumeResponse{Fenced: svc.noteFenced(ctx, rec, fenced)}, nil
	})
}

func (svc *volumeService) FenceVolume(ctx context.Context, r *atollv1.FenceVolumeRequest) (*atollv1.FenceVolumeResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (_ *atollv1.FenceVolumeResponse, err error) {
		var id atoll.UUID
		if r.Id != "" {
			if id, err = parseAttachmentID(r.Id); err != nil {
				return nil, err
			}
		}
		var fenced []export.Attachment
		err = manage.Use(ctx, svc.media, rec, func(o *mediaset.Handle) (err error) {
			fenced, err = export.Of(o).Fence(ctx, id)
			return err
		})
		if mediaset.Unopenable(err) {
			fenced, err = svc.fenceUnopenable(ctx, rec, id)
		}
		if err != nil {
			return nil, err
		}
		return &atollv1.FenceVolumeResponse{Fenced: svc.noteFenced(ctx, rec, fenced)}, nil
	})
}

func parseAttachmentID(text string) (id atoll.UUID, err error) {
	if id.UnmarshalText([]byte(text)) != nil || id.IsZero() {
		return id, fmt.Errorf("attachment id %.40q: want 32 hexadecimal digits, not all zero: %w", text, atoll.ErrInvalid)
	}
	return id, nil
}

// noteFenced records an event for each attachment and returns their messages.
func (svc *volumeService) noteFenced(ctx context.Context, rec catalog.Medium, fenced []export.Attachment) []*atollv1.Attachment {
	for _, a := range fenced {
		svc.note(ctx, catalog.Event{Kind: "medium", Text: "attachment on " + a.Host + " fenced", Object: rec.Name, MediumKind: rec.Kind})
	}
	return attachmentMessages(fenced, nil)
}

// attachmentMessages describes attachments. o is their volume if it is open here, else nil.
func attachmentMessages(list []export.Attachment, o *mediaset.Handle) (out []*atollv1.Attachment) {
	for _, a := range list {
		out = append(out, &atollv1.Attachment{
			Id: a.ID.String(), Host: a.Host, Exclusive: a.Exclusive, Created: timestamppb.New(a.Created), Connected: o != nil && export.Of(o).Connected(a.ID),
		})
	}
	return out
}
