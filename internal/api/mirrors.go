package api

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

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
func serveMirrors(mux *http.ServeMux, service atollv1connect.MirrorServiceHandler, opts []connect.HandlerOption) {
	path, handler := atollv1connect.NewMirrorServiceHandler(service, opts...)
	mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), responseKey{}, http.NewResponseController(w))))
	})
}

// PageSender returns the function with which GetMirrorPages sends a message. It fails if the client stalls.
func PageSender(ctx context.Context, out *connect.ServerStream[atollv1.GetMirrorPagesResponse]) func(*atollv1.GetMirrorPagesResponse) error {
	response := ctx.Value(responseKey{}).(*http.ResponseController)
	return func(m *atollv1.GetMirrorPagesResponse) error {
		_ = response.SetWriteDeadline(time.Now().Add(MirrorStall)) // If the connection is closed, Send reports it.
		defer response.SetWriteDeadline(time.Time{})
		return out.Send(m)
	}
}
