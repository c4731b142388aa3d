package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// GetPermissions has no rules of its own. It makes up a request for each call, and asks the code that authorizes real ones.

// These bound one GetPermissions, which reads the catalog for each pair of a call and a medium.
const (
	maxProbedCalls = 32
	maxProbedMedia = 100
)

// probe is a call that GetPermissions was asked about.
type probe struct {
	call string
	row  *rpc
	kind protoreflect.MessageType
}

func (svc *insightService) GetPermissions(ctx context.Context, r *atollv1.GetPermissionsRequest) (*atollv1.GetPermissionsResponse, error) {
	if len(r.Calls) > maxProbedCalls || len(r.Names) > maxProbedMedia {
		return nil, fmt.Errorf("permissions for %d calls and %d media: want at most %d and %d: %w",
			len(r.Calls), len(r.Names), maxProbedCalls, maxProbedMedia, atoll.ErrTooLarge)
	}
	probes, err := svc.rpcs.probes(r.Calls)
	if err != nil {
		return nil, err
	}
	who, out := api.CallerOf(ctx), &atollv1.GetPermissionsResponse{}
	if !who.Root {
		if out.Directory, err = svc.logins.Directory(ctx, who.Name); err != nil {
			return nil, err
		}
	}
	if len(r.Names) == 0 {
		out.Calls, err = allowedCalls(probes, func(p probe) error { return svc.gate.authorizeQuietly(ctx, who, p.kind.New().Interface()) })
		return out, err
	}
	for _, name := range r.Names {
		p, err := svc.permissionsFor(ctx, who, name, path.Join(out.Directory, "new"), probes)
		if err == nil {
			out.Media = append(out.Media, p)
		} else if !errors.Is(err, atoll.ErrDenied) && naming.UnlessMissing(err) != nil {
			return nil, err
		}
	}
	return out, nil
}

// probes finds calls by their names.
func (t rpcTable) probes(calls []string) (list []probe, err error) {
	for request, row := range t {
		if row == nil || !slices.Contains(calls, path.Base(row.procedure)) {
			continue
		}
		kind, err := protoregistry.GlobalTypes.FindMessageByName(request)
		if err != nil {
			return nil, err
		}
		list = append(list, probe{path.Base(row.procedure), row, kind})
	}
	for _, call := range calls {
		if !slices.ContainsFunc(list, func(p probe) bool { return p.call == call }) {
			return nil, fmt.Errorf("the API has no call %.64q: %w", call, atoll.ErrInvalid)
		}
	}
	slices.SortFunc(list, func(x, y probe) int { return cmp.Compare(x.call, y.call) })
	return list, nil
}

// about returns a request that concerns a medium. If the call gives something a name, that is newName.
func (p probe) about(name, newName string) proto.Message {
	m := p.kind.New()
	switch field := m.Descriptor().Fields().ByName(cmp.Or(p.row.medium, "path")); {
	case field == nil || field.Kind() != protoreflect.StringKind:
	case field.IsList():
		m.Mutable(field).List().Append(protoreflect.ValueOfString(name))
	default:
		m.Set(field, protoreflect.ValueOfString(name))
	}
	switch q := m.Interface().(type) {
	case *atollv1.RenameRequest:
		q.To = newName
	case *atollv1.CloneVersionRequest:
		q.Name = newName
	}
	return m.Interface()
}

// permissionsFor returns ErrDenied if the caller may not read the medium.
func (svc *insightService) permissionsFor(ctx context.Context, who api.Caller, name, newName string, probes []probe) (*atollv1.Permissions, error) {
	rec, err := svc.cat.MediumByName(ctx, name)
	if err != nil {
		return nil, err
	}
	permit := func(act auth.Action) error {
		return svc.logins.Permit(ctx, auth.FromCaller(who), auth.Credential{}, act, naming.KindName(rec.Kind), rec)
	}
	if err := permit(auth.Read); err != nil {
		return nil, err
	}
	out := &atollv1.Permissions{Id: rec.ID.String(), Name: rec.Name, HoldsLocks: rec.HoldsLocks(svc.cat.Clock().Read()), ObjectLock: rec.HasObjectLock()}
	switch err := permit(auth.Write); {
	case errors.Is(err, atoll.ErrDenied):
		out.ReadOnly = "its owner has granted only read access"
	case err != nil:
		return nil, err
	case mediaset.Mirrored(rec):
		out.ReadOnly = "it follows another cluster as a mirror"
	case mediaset.Receiving(rec):
		out.ReadOnly = "its restore has not finished"
	}
	out.Calls, err = allowedCalls(probes, func(p probe) error {
		request := p.about(rec.Name, newName)
		if svc.stateRefuses(rec, request) {
			return atoll.ErrDenied
		}
		return svc.gate.authorizeQuietly(ctx, who, request)
	})
	return out, err
}

// allowedCalls returns the calls for which check returns nil. It fails for any error that is no refusal.
func allowedCalls(probes []probe, check func(probe) error) (calls []string, err error) {
	for _, p := range probes {
		if err := check(p); err == nil {
			calls = append(calls, p.call)
		} else if !errors.Is(err, atoll.ErrDenied) && naming.UnlessMissing(err) != nil {
			return nil, err
		}
	}
	return calls, nil
}

// authorizeQuietly is the part of Authorize that needs no further arguments. It records no event.
func (gate *Gate) authorizeQuietly(ctx context.Context, who api.Caller, request any) error {
	if err := gate.checkRow(ctx, who, request); err != nil || manage.OnServerMachine(ctx) { // There, guardLocks only leaves an event.
		return err
	}
	return gate.guardLocks(ctx, who, request)
}

// stateRefuses reports whether a medium refuses a call from anyone, by the checks that the call itself makes.
func (svc *insightService) stateRefuses(rec catalog.Medium, request any) bool {
	switch request.(type) {
	case *atollv1.CreateVersionRequest, *atollv1.ReleaseVersionRequest, *atollv1.FlattenRequest, *atollv1.ResizeVolumeRequest,
		*atollv1.AttachVolumeRequest, *atollv1.SetBucketRulesRequest:
		return mediaset.Receiving(rec)
	case *atollv1.RestoreVersionRequest, *atollv1.BeginImportRequest:
		return mediaset.Receiving(rec) || rec.HasObjectLock()
	case *atollv1.UpdateVersionRequest, *atollv1.DeleteVersionRequest, *atollv1.CloneVersionRequest:
		return mediaset.Receiving(rec) && !mediaset.Mirrored(rec)
	case *atollv1.SetPropertiesRequest:
		return mediaset.Mirrored(rec)
	case *atollv1.MoveToTrashRequest, *atollv1.DeleteVolumeRequest:
		return manage.RefuseInMirror(svc.cat, rec) != nil || rec.HasObjectLock()
	}
	return false
}
