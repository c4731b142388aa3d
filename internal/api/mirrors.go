package api

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

const (
	// MirrorStall is how long a stream of pages may stall before either side ends it.
	MirrorStall = time.Minute
	// maxMirrorAnswer bounds the size of one message from another cluster.
	maxMirrorAnswer = 16 << 20
	// maxPagesAnswer bounds a message of pages further, for the memory budget.
	maxPagesAnswer = 2 << 20
)

// mirrorTransport speaks binary protobuf without compression, since JSON and gzip are too slow for pages.
func mirrorTransport(hc *http.Client, base string) connect.Transport {
	limit := func(spec connect.Spec) []connecthttp.Option {
		if spec.Procedure == atollv1connect.MirrorServiceGetMirrorPagesProcedure {
			return []connecthttp.Option{connecthttp.WithReadMaxBytes(maxPagesAnswer)}
		}
		return nil
	}
	return connecthttp.NewTransport(hc, base, connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxMirrorAnswer), connecthttp.WithConditionalOptions(limit))
}

type responseKey struct{}

// withResponseController lets PageSender set deadlines on the writes of next.
func withResponseController(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), responseKey{}, http.NewResponseController(w))))
	})
}

// PageSender returns the function with which GetMirrorPages sends a message. It fails if the client stalls.
func PageSender(ctx context.Context, out atollv1connect.MirrorServiceGetMirrorPagesServerStream) func(*atollv1.GetMirrorPagesResponse) error {
	response := ctx.Value(responseKey{}).(*http.ResponseController)
	return func(m *atollv1.GetMirrorPagesResponse) error {
		_ = response.SetWriteDeadline(time.Now().Add(MirrorStall)) // If the connection is closed, Send reports it.
		defer response.SetWriteDeadline(time.Time{})
		return out.Send(m)
	}
}
