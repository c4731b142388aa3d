package api

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Mirrors are groups of media that follow those of another cluster, or are followed by them.
type Mirrors interface {
	CreateMirror(ctx context.Context, r *atollv1.CreateMirrorRequest) (*atollv1.Mirror, error)
	ListMirrors(ctx context.Context, r *atollv1.ListMirrorsRequest) (*atollv1.ListMirrorsResponse, error)
	UpdateMirror(ctx context.Context, r *atollv1.UpdateMirrorRequest) (*atollv1.Mirror, error)
	SyncMirror(ctx context.Context, r *atollv1.SyncMirrorRequest) (*atollv1.Mirror, error)
	PromoteMirror(ctx context.Context, r *atollv1.PromoteMirrorRequest) (*atollv1.Mirror, error)
	DemoteMirror(ctx context.Context, r *atollv1.DemoteMirrorRequest) (*atollv1.Mirror, error)
	ResyncMirror(ctx context.Context, r *atollv1.ResyncMirrorRequest) (*atollv1.ResyncMirrorResponse, error)
	RemoveMirror(ctx context.Context, r *atollv1.RemoveMirrorRequest) (*atollv1.RemoveMirrorResponse, error)
	ShareMirror(ctx context.Context, r *atollv1.ShareMirrorRequest) (*atollv1.ShareMirrorResponse, error)
	ExchangeMirror(ctx context.Context, r *atollv1.ExchangeMirrorRequest) (*atollv1.ExchangeMirrorResponse, error)
	StepMirror(ctx context.Context, r *atollv1.StepMirrorRequest) (*atollv1.StepMirrorResponse, error)
	// GetMirrorPages calls send with the answers in order and ends with its first error. send
	// does not keep its argument.
	GetMirrorPages(ctx context.Context, r *atollv1.GetMirrorPagesRequest, send func(*atollv1.GetMirrorPagesResponse) error) error
}

const (
	// MirrorStall is how long a stream of pages may stand still before either side ends it.
	MirrorStall = time.Minute
	// maxMirrorAnswer bounds what another cluster can make a server read at once.
	maxMirrorAnswer = 16 << 20
	maxPagesAnswer  = 2 << 20
)

// newMirrorClient returns a client that speaks binary protobuf without compression, since JSON and
// gzip are too slow for pages.
func newMirrorClient(hc *http.Client, base string, interceptor clientInterceptor) atollv1connect.MirrorServiceClient {
	return atollv1connect.NewMirrorServiceClient(hc, base, connect.WithInterceptors(interceptor), connect.WithAcceptCompression("gzip", nil, nil),
		connect.WithReadMaxBytes(maxMirrorAnswer))
}

// MirrorPages starts a stream of pages whose messages are bounded for the memory budget.
func (c *Client) MirrorPages(ctx context.Context, r *atollv1.GetMirrorPagesRequest) (*connect.ServerStreamForClient[atollv1.GetMirrorPagesResponse], error) {
	client := connect.NewClient[atollv1.GetMirrorPagesRequest, atollv1.GetMirrorPagesResponse](c.http, c.base+atollv1connect.MirrorServiceGetMirrorPagesProcedure,
		connect.WithInterceptors(clientInterceptor{c.cred, c}), connect.WithAcceptCompression("gzip", nil, nil), connect.WithReadMaxBytes(maxPagesAnswer))
	return client.CallServerStream(ctx, connect.NewRequest(r))
}

type responseKey struct{}

// serveMirrors registers the service. Its stream can set deadlines on its writes.
func serveMirrors(mux *http.ServeMux, b Mirrors, opts []connect.HandlerOption) {
	path, handler := atollv1connect.NewMirrorServiceHandler(mirrorService{b}, opts...)
	mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), responseKey{}, http.NewResponseController(w))))
	})
}

type mirrorService struct{ b Mirrors }

func (s mirrorService) GetMirrorPages(ctx context.Context, r *connect.Request[atollv1.GetMirrorPagesRequest], out *connect.ServerStream[atollv1.GetMirrorPagesResponse]) error {
	response := ctx.Value(responseKey{}).(*http.ResponseController)
	return s.b.GetMirrorPages(ctx, r.Msg, func(m *atollv1.GetMirrorPagesResponse) error {
		_ = response.SetWriteDeadline(time.Now().Add(MirrorStall)) // a connection that has none fails in Send
		defer response.SetWriteDeadline(time.Time{})
		return out.Send(m)
	})
}

func (s mirrorService) CreateMirror(ctx context.Context, r *connect.Request[atollv1.CreateMirrorRequest]) (*connect.Response[atollv1.Mirror], error) {
	return pass(ctx, r, s.b.CreateMirror)
}

func (s mirrorService) ListMirrors(ctx context.Context, r *connect.Request[atollv1.ListMirrorsRequest]) (*connect.Response[atollv1.ListMirrorsResponse], error) {
	return pass(ctx, r, s.b.ListMirrors)
}

func (s mirrorService) UpdateMirror(ctx context.Context, r *connect.Request[atollv1.UpdateMirrorRequest]) (*connect.Response[atollv1.Mirror], error) {
	return pass(ctx, r, s.b.UpdateMirror)
}

func (s mirrorService) SyncMirror(ctx context.Context, r *connect.Request[atollv1.SyncMirrorRequest]) (*connect.Response[atollv1.Mirror], error) {
	return pass(ctx, r, s.b.SyncMirror)
}

func (s mirrorService) PromoteMirror(ctx context.Context, r *connect.Request[atollv1.PromoteMirrorRequest]) (*connect.Response[atollv1.Mirror], error) {
	return pass(ctx, r, s.b.PromoteMirror)
}

func (s mirrorService) DemoteMirror(ctx context.Context, r *connect.Request[atollv1.DemoteMirrorRequest]) (*connect.Response[atollv1.Mirror], error) {
	return pass(ctx, r, s.b.DemoteMirror)
}

func (s mirrorService) ResyncMirror(ctx context.Context, r *connect.Request[atollv1.ResyncMirrorRequest]) (*connect.Response[atollv1.ResyncMirrorResponse], error) {
	return pass(ctx, r, s.b.ResyncMirror)
}

func (s mirrorService) RemoveMirror(ctx context.Context, r *connect.Request[atollv1.RemoveMirrorRequest]) (*connect.Response[atollv1.RemoveMirrorResponse], error) {
	return pass(ctx, r, s.b.RemoveMirror)
}

func (s mirrorService) ShareMirror(ctx context.Context, r *connect.Request[atollv1.ShareMirrorRequest]) (*connect.Response[atollv1.ShareMirrorResponse], error) {
	return pass(ctx, r, s.b.ShareMirror)
}

func (s mirrorService) ExchangeMirror(ctx context.Context, r *connect.Request[atollv1.ExchangeMirrorRequest]) (*connect.Response[atollv1.ExchangeMirrorResponse], error) {
	return pass(ctx, r, s.b.ExchangeMirror)
}

func (s mirrorService) StepMirror(ctx context.Context, r *connect.Request[atollv1.StepMirrorRequest]) (*connect.Response[atollv1.StepMirrorResponse], error) {
	return pass(ctx, r, s.b.StepMirror)
}
