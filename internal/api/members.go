package api

import (
	"context"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

type memberService struct{ b Members }

func (s memberService) ListControllers(ctx context.Context, r *connect.Request[atollv1.ListControllersRequest]) (*connect.Response[atollv1.ListControllersResponse], error) {
	return pass(ctx, r, s.b.ListControllers)
}

func (s memberService) AddController(ctx context.Context, r *connect.Request[atollv1.AddControllerRequest]) (*connect.Response[atollv1.ListControllersResponse], error) {
	return pass(ctx, r, s.b.AddController)
}

func (s memberService) RemoveController(ctx context.Context, r *connect.Request[atollv1.RemoveControllerRequest]) (*connect.Response[atollv1.ListControllersResponse], error) {
	return pass(ctx, r, s.b.RemoveController)
}

func (s memberService) TakeOffice(ctx context.Context, r *connect.Request[atollv1.TakeOfficeRequest]) (*connect.Response[atollv1.TakeOfficeResponse], error) {
	return pass(ctx, r, s.b.TakeOffice)
}

func (s memberService) LeaveOffice(ctx context.Context, r *connect.Request[atollv1.LeaveOfficeRequest]) (*connect.Response[atollv1.LeaveOfficeResponse], error) {
	return pass(ctx, r, s.b.LeaveOffice)
}

func (s memberService) RenewCertificate(ctx context.Context, r *connect.Request[atollv1.RenewCertificateRequest]) (*connect.Response[atollv1.RenewCertificateResponse], error) {
	return pass(ctx, r, s.b.RenewCertificate)
}

func (s memberService) ListCertificates(ctx context.Context, r *connect.Request[atollv1.ListCertificatesRequest]) (*connect.Response[atollv1.ListCertificatesResponse], error) {
	return pass(ctx, r, s.b.ListCertificates)
}

func (s memberService) RevokeCertificate(ctx context.Context, r *connect.Request[atollv1.RevokeCertificateRequest]) (*connect.Response[atollv1.Certificate], error) {
	return pass(ctx, r, s.b.RevokeCertificate)
}

func (s memberService) ReplaceAuthority(ctx context.Context, r *connect.Request[atollv1.ReplaceAuthorityRequest]) (*connect.Response[atollv1.ListCertificatesResponse], error) {
	return pass(ctx, r, s.b.ReplaceAuthority)
}

func (s memberService) ShareAuthority(ctx context.Context, r *connect.Request[atollv1.ShareAuthorityRequest]) (*connect.Response[atollv1.ShareAuthorityResponse], error) {
	return pass(ctx, r, s.b.ShareAuthority)
}

func (s memberService) ListTokens(ctx context.Context, r *connect.Request[atollv1.ListTokensRequest]) (*connect.Response[atollv1.ListTokensResponse], error) {
	return pass(ctx, r, s.b.ListTokens)
}

func (s memberService) RevokeToken(ctx context.Context, r *connect.Request[atollv1.RevokeTokenRequest]) (*connect.Response[atollv1.RevokeTokenResponse], error) {
	return pass(ctx, r, s.b.RevokeToken)
}

func (s memberService) GetLoad(ctx context.Context, _ *connect.Request[atollv1.GetLoadRequest]) (*connect.Response[atollv1.GetLoadResponse], error) {
	return reply(s.b.Load(ctx))
}

func (s memberService) ListEvents(ctx context.Context, r *connect.Request[atollv1.ListEventsRequest], out *connect.ServerStream[atollv1.Event]) error {
	return s.b.ListEvents(ctx, r.Msg, out.Send)
}

func (s memberService) BackupCluster(ctx context.Context, _ *connect.Request[atollv1.BackupClusterRequest], out *connect.ServerStream[atollv1.BackupClusterResponse]) error {
	return s.b.BackupCluster(ctx, pieces{out})
}

// pieces sends what is written in messages of a bearable size.
type pieces struct {
	out *connect.ServerStream[atollv1.BackupClusterResponse]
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
