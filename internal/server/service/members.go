package service

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/route"
)

// membershipCalls is what memberService uses of a member.Membership.
type membershipCalls interface {
	ListControllers(context.Context, *atollv1.ListControllersRequest) (*atollv1.ListControllersResponse, error)
	AddController(context.Context, *atollv1.AddControllerRequest) (*atollv1.ListControllersResponse, error)
	RemoveController(context.Context, *atollv1.RemoveControllerRequest) (*atollv1.ListControllersResponse, error)
	TakeOffice(context.Context, *atollv1.TakeOfficeRequest) (*atollv1.TakeOfficeResponse, error)
	LeaveOffice(context.Context, *atollv1.LeaveOfficeRequest) (*atollv1.LeaveOfficeResponse, error)
	RenewCertificate(context.Context, *atollv1.RenewCertificateRequest) (*atollv1.RenewCertificateResponse, error)
	ListCertificates(context.Context, *atollv1.ListCertificatesRequest) (*atollv1.ListCertificatesResponse, error)
	RevokeCertificate(context.Context, *atollv1.RevokeCertificateRequest) (*atollv1.Certificate, error)
	ReplaceAuthority(context.Context, *atollv1.ReplaceAuthorityRequest) (*atollv1.ListCertificatesResponse, error)
	ShareAuthority(context.Context, *atollv1.ShareAuthorityRequest) (*atollv1.ShareAuthorityResponse, error)
	ListTokens(context.Context, *atollv1.ListTokensRequest) (*atollv1.ListTokensResponse, error)
	RevokeToken(context.Context, *atollv1.RevokeTokenRequest) (*atollv1.RevokeTokenResponse, error)
	WriteBackup(context.Context, io.Writer) error
}

// memberService leaves the calls about controllers, certificates and tokens to the Membership.
type memberService struct {
	membershipCalls
	cat       *catalog.Catalog
	router    *route.Router
	session   func() *catalog.Session
	describer *describer
	stopping  <-chan struct{}
	log       *slog.Logger
}

// GetLoad returns what media do that are open here, and at all other
// servers that answer.
func (svc *memberService) GetLoad(ctx context.Context, _ *atollv1.GetLoadRequest) (*atollv1.GetLoadResponse, error) {
	out := &atollv1.GetLoadResponse{Time: timestamppb.New(svc.cat.Clock().Wall()), Media: svc.ownLoad()}
	var mu sync.Mutex
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout/2)
	defer cancel()
	err := svc.router.Others(ctx, func(_ catalog.Process, c *api.Client) error {
		r, err := c.Members.GetLoad(api.Forwarding(ctx), &atollv1.GetLoadRequest{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		out.Media = append(out.Media, r.Media...)
		return nil
	})
	if err != nil {
		svc.log.Debug("load of some servers not known", "err", err) // they are listed as down below
	}
	if api.Forwarded(ctx) {
		return out, nil
	}
	for _, n := range svc.cat.State().Nodes {
		if n.State != catalog.NodeRemoved {
			out.Nodes = append(out.Nodes, &atollv1.NodeLoad{
				Id: uint32(n.ID), Host: n.Host, Directory: n.Path, Condition: disks.Condition(n), AppendP99: durationpb.New(n.Report.P99), Segments: int32(n.Report.Segments),
				OpenSegments: int32(n.Report.Open), TotalBytes: n.Report.Total, FreeBytes: n.Report.Free,
			})
		}
	}
	slices.SortFunc(out.Nodes, func(x, y *atollv1.NodeLoad) int { return int(int64(x.Id) - int64(y.Id)) })
	return out, nil
}

// ownLoad is that of the media that are open here.
func (svc *memberService) ownLoad() []*atollv1.MediumLoad {
	var out []*atollv1.MediumLoad
	g := svc.describer.localState()
	where := svc.session().Process().Host
	for _, o := range g.open {
		st := o.Volume().Stats()
		out = append(out, &atollv1.MediumLoad{
			Name: o.Name(), Server: where, Reads: uint64(st.Reads), Writes: uint64(st.Writes), ReadBytes: uint64(st.ReadBytes),
			WrittenBytes: uint64(st.WriteBytes), Flushes: uint64(st.Flushes), Connections: g.connections[o.Name()], Work: o.Work(),
			Operations: operations(o.Slot().Done()),
		})
	}
	return out
}

func operations(done []fs.Done) []*atollv1.OperationLoad {
	var out []*atollv1.OperationLoad
	for _, d := range done {
		out = append(out, &atollv1.OperationLoad{Name: d.Op, Count: uint64(d.Count), Took: durationpb.New(d.Took)})
	}
	return out
}

func (svc *memberService) BackupCluster(ctx context.Context, _ *atollv1.BackupClusterRequest, out atollv1connect.MemberServiceBackupClusterServerStream) error {
	return svc.WriteBackup(ctx, pieces{out})
}

// pieces sends what is written in messages of a bearable size.
type pieces struct {
	out atollv1connect.MemberServiceBackupClusterServerStream
}

const pieceBytes = 256 << 10

// Write implements io.Writer.
func (p pieces) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		part := b[n:min(n+pieceBytes, len(b))]
		if err = p.out.Send(&atollv1.BackupClusterResponse{Data: part}); err == nil {
			n += len(part)
		}
	}
	return n, err
}
