package service

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// checkFields refuses a request in which one field takes the effect from another.
func checkFields(request any) error {
	switch q := request.(type) {
	case *atollv1.CreateVolumeRequest:
		kind, err := naming.ParseKind(q.Kind)
		return cmp.Or(err, checkCache(q.Cache, kind), refuseIf(kind != catalog.KindVolume, "for a file system or database", q, "limits"))
	case *atollv1.DiffRequest:
		return refuseIf(q.Keys, "with keys", q, "offset", "length")
	case *atollv1.DrainHostRequest:
		return refuseIf(q.Cancel, "with cancel", q, "remove")
	case *atollv1.ListExpiringCopiesRequest:
		return refuseIf(q.Rule != nil, "with a rule", q, "schedules")
	case *atollv1.PurgeTrashRequest:
		return cmp.Or(refuseIf(q.Id != "", "with an ID", q, "all", "expired_before"), refuseIf(q.All, "with all", q, "expired_before"))
	case *atollv1.SetNodeRequest:
		state := catalog.NodeState(q.State)
		return cmp.Or(refuseIf(state != catalog.NodeDraining, "unless the state is draining", q, "heir", "remove"),
			refuseIf(state != catalog.NodeRemoved, "unless the state is removed", q, "lost"))
	case *atollv1.SetRemoteScheduleRequest:
		return refuseIf(q.Off, "with off", q, "keep")
	case *atollv1.SetRemoteScrubRequest:
		return refuseIf(q.Off, "with off", q, "now")
	}
	return nil
}

// refuseIf refuses some fields of a request under a condition, which when describes.
func refuseIf(condition bool, when string, request proto.Message, fields ...protoreflect.Name) error {
	m := request.ProtoReflect()
	for _, name := range fields {
		if f := m.Descriptor().Fields().ByName(name); condition && m.Has(f) {
			return fmt.Errorf("the field %s has no effect %s: %w", f.JSONName(), when, atoll.ErrInvalid)
		}
	}
	return nil
}

// checkCache refuses a cache mode for a file system or database, which has caches of its own.
func checkCache(mode string, kind catalog.MediumKind) error {
	if mode != "" && kind != catalog.KindVolume {
		return fmt.Errorf("cache mode %.40q: a %s has no such setting: %w", mode, naming.KindName(kind), atoll.ErrInvalid)
	}
	return nil
}
