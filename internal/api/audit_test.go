package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/dynamicpb"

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

// A call may go unrecorded only if clients repeat it as a read, or if it is listed here.
func TestEveryChangeIsNoted(t *testing.T) {
	unrecorded := strings.Fields("Authenticate CheckRemote CheckVolume WatchFreeze ExchangeMirror KeepImport LogRecord Join")
	services := atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		for methods, j := services.Get(i).Methods(), 0; j < methods.Len(); j++ {
			method := methods.Get(j)
			name := string(method.Name())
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
				call := serverInterceptor{rights: trail, calls: trail, monitor: &fakeBackend{}}.WrapUnary(func(context.Context, connect.AnyRequest) (connect.AnyResponse, error) {
					return connect.NewResponse(dynamicpb.NewMessage(method.Output())), c.result
				})
				request := connect.NewRequest(dynamicpb.NewMessage(method.Input()))
				if c.who.Root {
					request.Header().Set(headerForwarded, "1")
				}
				_, _ = call(WithCaller(t.Context(), c.who), request) // The error is that of the case.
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
