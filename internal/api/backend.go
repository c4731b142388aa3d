package api

import (
	"context"
	"io"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Versions is the history of media.
type Versions interface {
	CreateVersion(ctx context.Context, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error)
	HoldGroup(ctx context.Context, r *atollv1.HoldGroupRequest) (*atollv1.HoldGroupResponse, error)
	SettleGroup(ctx context.Context, r *atollv1.SettleGroupRequest) (*atollv1.CreateVersionResponse, error)
	ListVersions(ctx context.Context, r *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error)
	UpdateVersion(ctx context.Context, r *atollv1.UpdateVersionRequest) (*atollv1.Version, error)
	DeleteVersion(ctx context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error)
	ReleaseVersion(ctx context.Context, r *atollv1.ReleaseVersionRequest) (*atollv1.Version, error)
	RestoreVersion(ctx context.Context, r *atollv1.RestoreVersionRequest) (*atollv1.RestoreVersionResponse, error)
	CloneVersion(ctx context.Context, r *atollv1.CloneVersionRequest) (*atollv1.Volume, error)
	Flatten(ctx context.Context, r *atollv1.FlattenRequest) (*atollv1.Task, error)
	ListChildren(ctx context.Context, r *atollv1.ListChildrenRequest) (*atollv1.ListChildrenResponse, error)
	SetSchedule(ctx context.Context, r *atollv1.SetScheduleRequest) (*atollv1.SetScheduleResponse, error)
	BeginImport(ctx context.Context, r *atollv1.BeginImportRequest) (*atollv1.BeginImportResponse, error)
	CommitImport(ctx context.Context, r *atollv1.CommitImportRequest) (*atollv1.Version, error)
	AbortImport(ctx context.Context, r *atollv1.AbortImportRequest) (*atollv1.AbortImportResponse, error)
	KeepImport(ctx context.Context, r *atollv1.KeepImportRequest) (*atollv1.KeepImportResponse, error)
	// Diff calls send with the answers in order and ends with its first error.
	Diff(ctx context.Context, r *atollv1.DiffRequest, send func(*atollv1.DiffResponse) error) error
}

// Members is about the servers of the cluster and what happens in it.
type Members interface {
	ListControllers(ctx context.Context, r *atollv1.ListControllersRequest) (*atollv1.ListControllersResponse, error)
	AddController(ctx context.Context, r *atollv1.AddControllerRequest) (*atollv1.ListControllersResponse, error)
	RemoveController(ctx context.Context, r *atollv1.RemoveControllerRequest) (*atollv1.ListControllersResponse, error)
	TakeOffice(ctx context.Context, r *atollv1.TakeOfficeRequest) (*atollv1.TakeOfficeResponse, error)
	LeaveOffice(ctx context.Context, r *atollv1.LeaveOfficeRequest) (*atollv1.LeaveOfficeResponse, error)
	RenewCertificate(ctx context.Context, r *atollv1.RenewCertificateRequest) (*atollv1.RenewCertificateResponse, error)
	ListCertificates(ctx context.Context, r *atollv1.ListCertificatesRequest) (*atollv1.ListCertificatesResponse, error)
	RevokeCertificate(ctx context.Context, r *atollv1.RevokeCertificateRequest) (*atollv1.Certificate, error)
	ReplaceAuthority(ctx context.Context, r *atollv1.ReplaceAuthorityRequest) (*atollv1.ListCertificatesResponse, error)
	ShareAuthority(ctx context.Context, r *atollv1.ShareAuthorityRequest) (*atollv1.ShareAuthorityResponse, error)
	ListTokens(ctx context.Context, r *atollv1.ListTokensRequest) (*atollv1.ListTokensResponse, error)
	RevokeToken(ctx context.Context, r *atollv1.RevokeTokenRequest) (*atollv1.RevokeTokenResponse, error)
	Load(ctx context.Context) (*atollv1.GetLoadResponse, error)
	// BackupCluster writes the metadata to w, and ListEvents calls send with events in
	// order; both end with the first error of these.
	BackupCluster(ctx context.Context, w io.Writer) error
	ListEvents(ctx context.Context, r *atollv1.ListEventsRequest, send func(*atollv1.Event) error) error
	Auditor
}

// Call is a call as it is noted.
type Call struct {
	What   string // in words: "delete volume"
	Object string // the name or path that it was about
	Peer   string // address of a caller that nobody knows
	Err    error  // why it was refused; nil if it was allowed
	Failed bool   // It ended with an error, and may have taken effect all the same.
	// Request and Response are the call's messages, as far as there are any. They may hold secrets.
	Request, Response any
}

// Hosts acts on all nodes and servers of a host.
type Hosts = atollv1connect.HostServiceHandler

// Names is the tree of directories and media.
type Names = atollv1connect.NamespaceServiceHandler

// Trash keeps what was removed for a while.
type Trash = atollv1connect.TrashServiceHandler

// Users are those who own things.
type Users = atollv1connect.UserServiceHandler

// S3 manages the access keys of S3 clients.
type S3 = atollv1connect.S3ServiceHandler

// Tasks is long work in the background.
type Tasks = atollv1connect.TaskServiceHandler

// FileMounts are the file systems mounted on the server's machine.
type FileMounts interface {
	MountFiles(ctx context.Context, r *atollv1.MountRequest) (*atollv1.MountInfo, error)
	UnmountFiles(ctx context.Context, r *atollv1.UnmountRequest) (*atollv1.UnmountResponse, error)
	ListFileMounts(ctx context.Context, r *atollv1.ListMountsRequest) (*atollv1.ListMountsResponse, error)
}

// Rights say who may do what.
type Rights interface {
	// Login tells who shows a name and a password. ErrDenied if they are wrong.
	Login(ctx context.Context, name, password string) (Caller, error)
	// Now tells what a user is now who has shown a password before. The mark is another
	// one after the password was changed. ErrNotExist for who is gone.
	Now(ctx context.Context, name string) (who Caller, mark string, err error)
	// Authorize is ErrDenied for a request that a caller may not make. It gives a
	// request that leaves the owner out the caller's name.
	Authorize(ctx context.Context, who Caller, request any) error
	// LossOf returns what an authorized request would destroy besides its stated purpose, or nil.
	LossOf(ctx context.Context, request any) (*Loss, error)
	// Conceal takes out of an answer what its caller may not see, and fits addresses to the caller.
	Conceal(ctx context.Context, who Caller, response any) error
}
