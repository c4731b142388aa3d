package service

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestParseQuantity(t *testing.T) {
	type request = atollv1.ParseQuantityRequest
	type response = atollv1.ParseQuantityResponse
	for in, want := range map[*request]*response{
		{Size: "10GB"}: {Bytes: 1e10, VolumeBytes: 1e10 + 3072},
		{Size: "+1 GiB", CurrentBytes: proto.Int64(1 << 30)}: {Bytes: 2 << 30, VolumeBytes: 2 << 30},
		{Rate: "50 MiB/s"}:           {Bytes: 50 << 20},
		{Duration: "1d12h"}:          {Duration: durationpb.New(36 * time.Hour)},
		{Size: "+1G"}:                nil,
		{Size: "1G", Duration: "1h"}: nil,
		{}:                           nil,
	} {
		got, err := new(clusterService).ParseQuantity(t.Context(), in)
		if want == nil && !errors.Is(err, atoll.ErrInvalid) || want != nil && (err != nil || !proto.Equal(got, want)) {
			t.Errorf("%v: %v, %v; want %v", in, got, err, want)
		}
	}
}
