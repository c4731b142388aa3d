package frontend

import (
	"context"
	"errors"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

// ControlOptions are the control API, and what gateways need of it besides its calls. Only Rights checks permissions.
type ControlOptions struct {
	api.Services
	Rights         api.Rights
	Auditor        api.Auditor
	ListMedia      func(ctx context.Context, kind, after string, limit int) ([]*atollv1.Volume, error)
	BindKeys       func(context.Context, api.Caller, *atollv1.Volume) error
	SetOwnerLimits func(context.Context, *atollv1.SetLimitsRequest) (*atollv1.Limits, error)
}

// Control is the control API for gateways. Each call is authorized by the table of RPCs for the
// caller in its context (api.WithCaller), and refused if there is none. So a gateway's own rules
// can only be stricter. Calls go to the medium's primary.
type Control struct {
	opts *ControlOptions
	as   *auth.Principal // If set, this principal replaces the context's caller.
}

// NewControl returns a Control that authorizes each call before it passes it on.
func NewControl(o ControlOptions) *Control { return &Control{opts: &o} }

// As returns a Control whose calls are authorized for who. Events still name the context's origin.
func (c *Control) As(who auth.Principal) *Control { return &Control{opts: c.opts, as: &who} }

func (c *Control) caller(ctx context.Context) api.Caller {
	if c.as != nil {
		return c.as.Caller()
	}
	return api.CallerOf(ctx)
}

// checked makes a call that is authorized as the request r.
func checked[Q, R any](ctx context.Context, c *Control, r *Q, call func(context.Context, *Q) (*R, error)) (*R, error) {
	return audited(ctx, c, r, c.opts.Rights.Authorize(ctx, c.caller(ctx), r), call)
}

// audited makes a call unless it was refused. A call that changes something leaves the same event as in the API.
func audited[Q, R any](ctx context.Context, c *Control, r *Q, refusal error, call func(context.Context, *Q) (*R, error)) (*R, error) {
	if api.OriginOf(ctx) == (api.Origin{}) {
		if refusal == nil && isRoutine(r) {
			return call(ctx, r)
		}
		who := c.caller(ctx)
		ctx = api.WithUser(ctx, who.Name, who.Root)
	}
	ctx, audit := api.BeginAudit(ctx, c.opts.Auditor, r)
	if refusal != nil {
		if audit.Changes() && errors.Is(refusal, atoll.ErrDenied) {
			audit.Refused(ctx, refusal)
		}
		return nil, refusal
	}
	out, err := call(ctx, r)
	audit.Ended(ctx, out, err)
	return out, err
}

// isRoutine reports whether a gateway makes a call in the course of serving data, without a client that has asked for it.
func isRoutine(request any) bool {
	switch request.(type) {
	case *atollv1.CreateVolumeRequest, *atollv1.MoveVolumeRequest:
		return true
	}
	return false
}

// filtered is like checked, for a call whose answer must not show what belongs to other users.
func filtered[Q, R any](ctx context.Context, c *Control, r *Q, call func(context.Context, *Q) (*R, error)) (*R, error) {
	out, err := checked(ctx, c, r, call)
	if who := c.caller(ctx); err == nil && !who.Root {
		err = c.opts.Rights.Conceal(ctx, who, out)
	}
	if err != nil {
		return nil, err
	}
	return out, nil
}

// GetEntry is the RPC of that name, except that another user's entry is not refused: without
// a grant it is returned with nothing but its path, kind and owner.
func (c *Control) GetEntry(ctx context.Context, r *atollv1.GetEntryRequest) (*atollv1.Entry, error) {
	who := c.caller(ctx)
	if err := c.opts.Rights.Authorize(ctx, who, &atollv1.ListDirectoryRequest{}); err != nil { // Any user may make this request.
		return nil, err
	}
	e, err := c.opts.Names.GetEntry(ctx, r)
	if err != nil || auth.FromCaller(who).May(auth.Read, e.Owner) {
		return e, err
	}
	if err := c.opts.Rights.Conceal(ctx, who, e); err != nil {
		return nil, err
	}
	if e.Granted == "" {
		e = &atollv1.Entry{Path: e.Path, Kind: e.Kind, Owner: e.Owner}
	}
	return e, nil
}

// ListDirectory is the RPC of that name, except that a directory's owner sees other users'
// entries in it too.
func (c *Control) ListDirectory(ctx context.Context, r *atollv1.ListDirectoryRequest) (*atollv1.ListDirectoryResponse, error) {
	if r.Path == "" || c.requireOwner(ctx, r.Path) != nil {
		return filtered(ctx, c, r, c.opts.Names.ListDirectory)
	}
	return c.opts.Names.ListDirectory(ctx, r)
}

// requireOwner refuses a caller who does not own a medium or a directory, whatever its grants.
func (c *Control) requireOwner(ctx context.Context, name string) error {
	path, _, _ := strings.Cut(name, "@")
	return c.opts.Rights.Authorize(ctx, c.caller(ctx), &atollv1.SetGrantRequest{Path: path})
}

// ListChildren is the RPC of that name, except that a medium's owner sees other users' clones too.
func (c *Control) ListChildren(ctx context.Context, r *atollv1.ListChildrenRequest) (*atollv1.ListChildrenResponse, error) {
	if c.requireOwner(ctx, r.Name) != nil {
		return filtered(ctx, c, r, c.opts.Versions.ListChildren)
	}
	return c.opts.Versions.ListChildren(ctx, r)
}

// Volumes lists a page of all users' volumes, for administrators.
func (c *Control) Volumes(ctx context.Context, after string, limit int) ([]*atollv1.Volume, error) {
	if err := auth.FromCaller(c.caller(ctx)).Check(auth.Administer, "directory", "/", catalog.Root); err != nil {
		return nil, err
	}
	return c.opts.ListMedia(ctx, "", after, limit)
}

// Volume is the RPC GetVolume.
func (c *Control) Volume(ctx context.Context, name string, open bool) (*atollv1.Volume, error) {
	return checked(ctx, c, &atollv1.GetVolumeRequest{Name: name, Open: open}, func(ctx context.Context, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
		v, err := c.opts.Volumes.GetVolume(ctx, r)
		if err != nil {
			return nil, err
		}
		err = c.opts.BindKeys(ctx, c.caller(ctx), v)
		if !c.caller(ctx).Root {
			auth.PreferKeys(v)
		}
		return v, err
	})
}

// ResizeVolume is the RPC of that name.
func (c *Control) ResizeVolume(ctx context.Context, name string, size int64, shrink bool) (*atollv1.Volume, error) {
	return checked(ctx, c, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: size, Shrink: shrink}, c.opts.Volumes.ResizeVolume)
}

// SetOwnerLimits lowers a volume's limits. It is for its owner.
func (c *Control) SetOwnerLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	return audited(ctx, c, r, c.requireOwner(ctx, r.Name), c.opts.SetOwnerLimits)
}

// ListVersions is the RPC of that name. It hides other users' clones, as that does.
func (c *Control) ListVersions(ctx context.Context, r *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error) {
	return filtered(ctx, c, r, c.opts.Versions.ListVersions)
}

// CreateVolume is the RPC of that name.
func (c *Control) CreateVolume(ctx context.Context, r *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	return checked(ctx, c, r, c.opts.Volumes.CreateVolume)
}

// DeleteVolume is the RPC of that name.
func (c *Control) DeleteVolume(ctx context.Context, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	return checked(ctx, c, r, c.opts.Volumes.DeleteVolume)
}

// CreateVersion is the RPC of that name.
func (c *Control) CreateVersion(ctx context.Context, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	return checked(ctx, c, r, c.opts.Versions.CreateVersion)
}

// CloneVersion is the RPC of that name.
func (c *Control) CloneVersion(ctx context.Context, r *atollv1.CloneVersionRequest) (*atollv1.Volume, error) {
	return checked(ctx, c, r, c.opts.Versions.CloneVersion)
}

// RestoreVersion is the RPC of that name.
func (c *Control) RestoreVersion(ctx context.Context, r *atollv1.RestoreVersionRequest) (*atollv1.RestoreVersionResponse, error) {
	return checked(ctx, c, r, c.opts.Versions.RestoreVersion)
}

// DeleteVersion is the RPC of that name.
func (c *Control) DeleteVersion(ctx context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	return checked(ctx, c, r, c.opts.Versions.DeleteVersion)
}

// Flatten is the RPC of that name.
func (c *Control) Flatten(ctx context.Context, r *atollv1.FlattenRequest) (*atollv1.Task, error) {
	return checked(ctx, c, r, c.opts.Versions.Flatten)
}

// MakeDirectory is the RPC of that name.
func (c *Control) MakeDirectory(ctx context.Context, r *atollv1.MakeDirectoryRequest) (*atollv1.Entry, error) {
	return checked(ctx, c, r, c.opts.Names.MakeDirectory)
}

// RemoveDirectory is the RPC of that name.
func (c *Control) RemoveDirectory(ctx context.Context, r *atollv1.RemoveDirectoryRequest) (*atollv1.RemoveDirectoryResponse, error) {
	return checked(ctx, c, r, c.opts.Names.RemoveDirectory)
}

// Rename is the RPC of that name.
func (c *Control) Rename(ctx context.Context, r *atollv1.RenameRequest) (*atollv1.Entry, error) {
	return checked(ctx, c, r, c.opts.Names.Rename)
}

// ChangeOwner is the RPC of that name.
func (c *Control) ChangeOwner(ctx context.Context, r *atollv1.ChangeOwnerRequest) (*atollv1.Entry, error) {
	return checked(ctx, c, r, c.opts.Names.ChangeOwner)
}

// SetProperties is the RPC of that name.
func (c *Control) SetProperties(ctx context.Context, r *atollv1.SetPropertiesRequest) (*atollv1.Entry, error) {
	return checked(ctx, c, r, c.opts.Names.SetProperties)
}

// LogRecord is the RPC of that name.
func (c *Control) LogRecord(ctx context.Context, r *atollv1.LogRecordRequest) (*atollv1.LogRecordResponse, error) {
	return checked(ctx, c, r, c.opts.Volumes.LogRecord)
}

// SetLimits is the RPC of that name.
func (c *Control) SetLimits(ctx context.Context, r *atollv1.SetLimitsRequest) (*atollv1.Limits, error) {
	return checked(ctx, c, r, c.opts.Names.SetLimits)
}

// MoveToTrash is the RPC of that name.
func (c *Control) MoveToTrash(ctx context.Context, r *atollv1.MoveToTrashRequest) (*atollv1.TrashEntry, error) {
	return checked(ctx, c, r, c.opts.Trash.MoveToTrash)
}

// RestoreTrash is the RPC of that name.
func (c *Control) RestoreTrash(ctx context.Context, r *atollv1.RestoreTrashRequest) (*atollv1.Entry, error) {
	return checked(ctx, c, r, c.opts.Trash.RestoreTrash)
}

// PurgeTrash is the RPC of that name.
func (c *Control) PurgeTrash(ctx context.Context, r *atollv1.PurgeTrashRequest) (*atollv1.PurgeTrashResponse, error) {
	return checked(ctx, c, r, c.opts.Trash.PurgeTrash)
}

// ListTrash is the RPC of that name.
func (c *Control) ListTrash(ctx context.Context, r *atollv1.ListTrashRequest) (*atollv1.ListTrashResponse, error) {
	return filtered(ctx, c, r, c.opts.Trash.ListTrash)
}

// ListUsers is the RPC of that name.
func (c *Control) ListUsers(ctx context.Context, r *atollv1.ListUsersRequest) (*atollv1.ListUsersResponse, error) {
	return filtered(ctx, c, r, c.opts.Users.ListUsers)
}

// GetTask is the RPC of that name.
func (c *Control) GetTask(ctx context.Context, r *atollv1.GetTaskRequest) (*atollv1.Task, error) {
	return checked(ctx, c, r, c.opts.Tasks.GetTask)
}

// Authenticate is the RPC of that name.
func (c *Control) Authenticate(ctx context.Context, r *atollv1.AuthenticateRequest) (*atollv1.User, error) {
	return checked(ctx, c, r, c.opts.Users.Authenticate)
}

// CreateUser is the RPC of that name.
func (c *Control) CreateUser(ctx context.Context, r *atollv1.CreateUserRequest) (*atollv1.User, error) {
	return checked(ctx, c, r, c.opts.Users.CreateUser)
}

// MoveVolume is the RPC of that name.
func (c *Control) MoveVolume(ctx context.Context, r *atollv1.MoveVolumeRequest) (*atollv1.Volume, error) {
	return checked(ctx, c, r, c.opts.Volumes.MoveVolume)
}

// ReleaseVersion is the RPC of that name.
func (c *Control) ReleaseVersion(ctx context.Context, r *atollv1.ReleaseVersionRequest) (*atollv1.Version, error) {
	return checked(ctx, c, r, c.opts.Versions.ReleaseVersion)
}
