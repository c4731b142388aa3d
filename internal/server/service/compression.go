package service

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// withCompression returns c with the setting that a request has. Without it and a cold class, the age goes too.
func withCompression(c catalog.Classes, compress *bool) catalog.Classes {
	if compress != nil {
		c.Compress = *compress
		if !c.Cools() {
			c.ColdAfter = 0
		}
	}
	return c
}

// checkCompression refuses to compress a database.
func checkCompression(compress bool, kind catalog.MediumKind) error {
	if compress && kind == catalog.KindDB {
		return api.WithHint(fmt.Errorf("compression is for volumes and file systems: %w", atoll.ErrInvalid), "a database compresses its tables already")
	}
	return nil
}

// compressionMessage returns nil for a medium that neither asks for compression nor has compressed data.
func compressionMessage(compress bool, s catalog.CompressionSummary) *atollv1.Compression {
	if !compress && s.Stored == 0 {
		return nil
	}
	return &atollv1.Compression{PlainBytes: s.Plain, StoredBytes: s.Stored, SavedBytes: s.Saved(), WaitingBytes: s.Waiting, SkippedBytes: s.Skipped}
}

func (svc *volumeService) EstimateCompression(ctx context.Context, r *atollv1.EstimateCompressionRequest) (*atollv1.EstimateCompressionResponse, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.EstimateCompressionResponse, error) {
		if err := checkCompression(true, rec.Kind); err != nil {
			return nil, err
		}
		o, err := svc.media.Acquire(ctx, rec)
		if err != nil {
			return nil, err
		}
		defer o.Release()
		e, err := o.Volume().EstimateCompression(ctx)
		if err != nil {
			return nil, naming.Named(err, rec)
		}
		return &atollv1.EstimateCompressionResponse{PlainBytes: e.Plain, StoredBytes: e.Stored, SampledBytes: e.Sampled}, nil
	})
}
