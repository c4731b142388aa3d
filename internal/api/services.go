package api

import (
	"context"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Services has the handler of each service, under the name that its client has in Client. Their methods may be
// called concurrently, return errors of atoll's kinds, and end with their context.
type Services struct {
	Cluster  atollv1connect.ClusterServiceHandler
	Members  atollv1connect.MemberServiceHandler
	Hosts    atollv1connect.HostServiceHandler
	Volumes  atollv1connect.VolumeServiceHandler
	Versions atollv1connect.VersionServiceHandler
	Names    atollv1connect.NamespaceServiceHandler
	Trash    atollv1connect.TrashServiceHandler
	Mirrors  atollv1connect.MirrorServiceHandler
	Users    atollv1connect.UserServiceHandler
	Tasks    atollv1connect.TaskServiceHandler
	Remotes  atollv1connect.RemoteServiceHandler
	Mounts   atollv1connect.MountServiceHandler
	Insight  atollv1connect.InsightServiceHandler
	Keys     atollv1connect.EncryptionServiceHandler
	S3       atollv1connect.S3ServiceHandler
	Demo     atollv1connect.DemoServiceHandler
}

// Monitor knows the state of the cluster without waiting.
type Monitor interface {
	// Problems returns healthy, degraded or critical, and why, as far as the caller may know.
	Problems(ctx context.Context) (grade string, list []*atollv1.Problem)
	// HasQuorum reports whether this server can use the catalog.
	HasQuorum() bool
}

// Logins say who a user is.
type Logins interface {
	// Login tells who shows a name and a password. ErrDenied if they are wrong.
	Login(ctx context.Context, name, password string) (Caller, error)
	// Now tells what a user is now who has shown a password before. The mark is another
	// one after the password was changed. ErrNotExist for who is gone.
	Now(ctx context.Context, name string) (who Caller, mark string, err error)
}

// Rights say who may do what.
type Rights interface {
	// Authorize is ErrDenied for a request that a caller may not make. It gives a
	// request that leaves the owner out the caller's name.
	Authorize(ctx context.Context, who Caller, request any) error
	// LossOf returns what an authorized request would destroy besides its stated purpose, or nil.
	LossOf(ctx context.Context, request any) (*Loss, error)
	// Conceal takes out of an answer what its caller may not see, and fits addresses to the caller.
	Conceal(ctx context.Context, who Caller, response any) error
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
