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
	ReportMirror(ctx context.Context, r *atollv1.ReportMirrorRequest) (*atollv1.ReportMirrorResponse, error)
	StepMirror(ctx context.Context, r *atollv1.StepMirrorRequest) (*atollv1.StepMirrorResponse, error)
	// GetMirrorPages calls send with the answers in order and ends with its first error. send
	// does not keep its argument.
	GetMirrorPages(ctx context.Context, r *atollv1.GetMirrorPagesRequest, send func(*atollv1.GetMirrorPagesResponse) error) error
}

const (
	// MirrorStall is how long a stream of pages may stall before either side ends it.
	MirrorStall = time.Minute
	// maxMirrorAnswer bounds the size of one message from another cluster.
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

type mirrorService struct{ Mirrors }

func (s mirrorService) GetMirrorPages(ctx context.Context, r *atollv1.GetMirrorPagesRequest, out *connect.ServerStream[atollv1.GetMirrorPagesResponse]) error {
	response := ctx.Value(responseKey{}).(*http.ResponseController)
	return s.Mirrors.GetMirrorPages(ctx, r, func(m *atollv1.GetMirrorPagesResponse) error {
		_ = response.SetWriteDeadline(time.Now().Add(MirrorStall)) // If the connection is closed, Send reports it.
		defer response.SetWriteDeadline(time.Time{})
		return out.Send(m)
	})
}
