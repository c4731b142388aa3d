package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// auditTrail decides all calls alike, and keeps those that are noted.
type auditTrail struct {
	Rights
	refusal error
	calls   []Call
}

func (*auditTrail) LossOf(context.Context, any) (*Loss, error) { return nil, nil }

func (a *auditTrail) Authorize(context.Context, Caller, any) error { return a.refusal }
func (a *auditTrail) Conceal(context.Context, Caller, any) error   { return nil }
func (a *auditTrail) Noted(_ context.Context, c Call)              { a.calls = append(a.calls, c) }

// emptyStream has an empty request, and drops what is sent.
type emptyStream struct{}

func (emptyStream) Receive(any) error  { return nil }
func (emptyStream) SendHeaders() error { return nil }
func (emptyStream) Send(any) error     { return nil }

// serveMethod serves a method by a handler that fails with result, or else has an empty response.
func serveMethod(method protoreflect.MethodDescriptor, trail *auditTrail, result error) (_ *connect.Server, procedure string) {
	spec := connect.Spec{Schema: method, Procedure: "/" + string(method.Parent().FullName()) + "/" + string(method.Name())}
	if method.IsStreamingServer() {
		spec.StreamType = connect.StreamTypeServer
	}
	server := connect.NewServer(serverInterceptor{rights: trail, calls: trail, monitor: &fakeBackend{}}.wrap)
	server.Register(connect.Method{Spec: spec, Handler: func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
		response, err := newMessage(method.Output())
		if err = cmp.Or(err, result); err != nil {
			return err
		}
		return stream.Send(response)
	}})
	return server, spec.Procedure
}

// A call may go unrecorded only if clients repeat it as a read, or if it is listed here.
func TestEveryChangeIsNoted(t *testing.T) {
	unrecorded := strings.Fields("Authenticate CheckRemote CheckVolume WatchFreeze ExchangeMirror KeepImport LogRecord Join")
	services := atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		for methods, j := services.Get(i).Methods(), 0; j < methods.Len(); j++ {
			method := methods.Get(j)
			name := string(method.Name())
			if method.IsStreamingClient() {
				t.Errorf("%s takes a stream, but the interceptor reads only one request", name)
			}
			reads := onlyReads(&http.Request{Method: http.MethodPost, URL: &url.URL{Path: "/" + string(method.Parent().FullName()) + "/" + name}})
			changes := !reads && !slices.Contains(unrecorded, name)
			for _, c := range []struct {
				who             Caller
				refusal, result error
				noted           bool
			}{
				{Caller{Name: "alice"}, nil, nil, changes},
				{Caller{Name: "root", Root: true}, nil, nil, changes}, // Its header claims that a server has forwarded it.
				{Caller{Name: "alice"}, nil, context.Canceled, changes},
				{Caller{Name: "alice"}, nil, atoll.ErrNotExist, false},
				{Caller{Name: "alice"}, nil, atoll.ErrConflict, changes && name != "SetBucketRules"},
				{Caller{Name: "alice"}, atoll.ErrDenied, nil, true},
				{Caller{Name: "alice"}, nil, atoll.ErrDenied, changes},
				{Caller{Root: true, Member: "server"}, nil, nil, false},
			} {
				trail := &auditTrail{refusal: c.refusal}
				info := new(connect.CallInfo)
				if c.who.Root {
					info.RequestHeader().Set(headerForwarded, "1")
				}
				server, procedure := serveMethod(method, trail, c.result)
				_ = server.Call(WithCaller(t.Context(), c.who), procedure, info, emptyStream{}) // The error is that of the case.
				refused := c.refusal != nil || errors.Is(c.result, atoll.ErrDenied)
				right := func(got Call) bool {
					return got.What == inWords(name) && (got.Err != nil) == refused && got.Failed == (c.result != nil && !refused)
				}
				if (len(trail.calls) == 1) != c.noted || c.noted && !right(trail.calls[0]) {
					t.Errorf("%s, %+v: noted %+v", name, c, trail.calls)
				}
			}
		}
	}
}
