package api

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
)

// serverInterceptor bounds, authorizes and audits every call, and turns its error into Connect's.
type serverInterceptor struct {
	rights  Rights
	calls   Auditor
	monitor Monitor
}

// wrap is a connect.ServerInterceptor. It reads the request itself, so no handler starts before its call is
// allowed. It sends a unary response itself, so none leaves before it is filtered and its call is audited.
// The API has no streams of requests.
func (i serverInterceptor) wrap(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		request, err := newMessage(spec.Schema.(protoreflect.MethodDescriptor).Input())
		if err == nil {
			err = stream.Receive(request)
		}
		if err != nil {
			return toConnect(err)
		}
		call := &serverCall{ServerStream: stream, spec: spec, handler: next, request: request, handled: request}
		if err := i.serve(ctx, call); err != nil {
			return i.failure(err)
		}
		if !call.unary() {
			return nil
		}
		return stream.Send(call.response)
	}
}

func newMessage(d protoreflect.MessageDescriptor) (proto.Message, error) {
	t, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		return nil, fmt.Errorf("message %s: %w", d.FullName(), err)
	}
	return t.New().Interface(), nil
}

// serve runs a call if it is allowed and confirmed.
func (i serverInterceptor) serve(ctx context.Context, call *serverCall) error {
	ctx, cancel := beginCall(ctx, call)
	defer cancel()
	ctx, audit := BeginAudit(ctx, i.calls, call.request)
	who := CallerOf(ctx)
	if who.Grant.ended() {
		return fmt.Errorf("the login of user %q has ended: %w", who.Name, atoll.ErrDenied)
	}
	if err := i.rights.Authorize(ctx, who, call.request); err != nil {
		audit.Refused(ctx, err)
		return err
	}
	if err := requireConfirmation(ctx, i.rights, call.request); err != nil {
		return err
	}
	response, err := i.answer(ctx, who, call)
	// A call is recorded once: at the server where it came in. Only a member's certificate shows that it came
	// in elsewhere, since any client can send the header of a forwarded call.
	if who.Member == "" {
		audit.request = call.handled
		audit.Ended(ctx, response, err)
	}
	return err
}

// beginCall returns the context of a call, with its time limit and with what its header says.
func beginCall(ctx context.Context, call *serverCall) (context.Context, context.CancelFunc) {
	h := requestHeader(ctx)
	if h.Get(headerForwarded) != "" {
		ctx = Forwarding(ctx)
	}
	ctx = context.WithValue(ctx, confirmationKey{}, confirmation{always: h.Get(headerConfirm) == "true"})
	limit := limitOf(call.spec.Procedure)
	if asked := clientTimeout(h); asked > 0 && call.unary() { // A stream also waits for its reader.
		limit = min(limit, asked)
	}
	return progress.WithTimeout(ctx, limit)
}

// requestHeader returns the header of the call that ctx is serving.
func requestHeader(ctx context.Context) http.Header {
	info, _ := connect.CallInfoForServerContext(ctx)
	return maps.Collect(info.RequestHeader().All())
}

// answer runs the handler, and returns a unary response as who may see it.
func (i serverInterceptor) answer(ctx context.Context, who Caller, call *serverCall) (response any, _ error) {
	if !call.unary() {
		return nil, call.handler(ctx, call.spec, call)
	}
	err := callWithVisibleCursor(call.request, func() (_ any, err error) {
		if call.response, err = call.build(ctx); err != nil {
			return nil, err
		}
		return call.response, i.rights.Conceal(ctx, who, call.response)
	})
	if err != nil {
		return nil, err
	}
	return call.response, nil
}

// serverCall is the stream that a handler sees. It has the request ready, and holds back a unary response, so the
// handler of a listing can run several times.
type serverCall struct {
	connect.ServerStream
	spec     connect.Spec
	handler  connect.ServerFunc
	request  proto.Message
	handled  proto.Message // handled is the handler's copy of request, in which it may fill in what the event names.
	response proto.Message
}

func (c *serverCall) unary() bool { return c.spec.StreamType == connect.StreamTypeUnary }

// Receive implements connect.ServerStream.
func (c *serverCall) Receive(msg any) error {
	c.handled = msg.(proto.Message)
	proto.Merge(c.handled, c.request)
	return nil
}

// Send implements connect.ServerStream.
func (c *serverCall) Send(msg any) error {
	if !c.unary() {
		return c.ServerStream.Send(msg)
	}
	c.response = msg.(proto.Message)
	return nil
}

// build returns the response of a unary handler, through List if the call's name says that it lists something.
func (c *serverCall) build(ctx context.Context) (proto.Message, error) {
	if !strings.Contains(c.spec.Procedure, "/List") {
		return c.run(ctx)
	}
	return List(ctx, c.spec.Procedure, func() (proto.Message, int, error) {
		response, err := c.run(ctx)
		return response, proto.Size(response), err
	})
}

// run runs a unary handler once, unless the call has ended.
func (c *serverCall) run(ctx context.Context) (proto.Message, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	err := c.handler(ctx, c.spec, c)
	response := c.response
	c.response = nil // A listing that waits for its memory must not stay alive.
	return response, err
}
