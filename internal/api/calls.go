package api

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/progress"
)

// callTransport adds the credential to a client's calls, repeats those that get a confirmation, gives errors their
// kinds back, and leaves out of answers the addresses of data that cannot be reached from here.
type callTransport struct {
	c    *Client
	wire *connect.Client
}

// newCalls returns what the client's services need to make their calls over a transport.
func (c *Client) newCalls(wire connect.Transport) *connect.Client {
	return connect.NewClient(callTransport{c, connect.NewClient(wire)})
}

// NewClientStream implements connect.Transport.
func (t callTransport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	if spec.StreamType == connect.StreamTypeUnary {
		return &unaryCall{exchange: func(request, response any) error {
			h := http.Header{}
			_, err := withConfirmation(ctx, h, func() (any, error) { return nil, t.try(ctx, spec, h, request, response) })
			return err
		}}, nil
	}
	sending, _ := t.prepare(ctx, http.Header{})
	stream, err := t.wire.CallClientStream(sending, spec)
	if err != nil {
		return nil, received(ctx, err)
	}
	return &clientStream{stream, ctx}, nil
}

// prepare returns the context for one request, which has the fields of h and those that every call needs.
func (t callTransport) prepare(ctx context.Context, h http.Header) (context.Context, *connect.CallInfo) {
	t.c.cred.set(h)
	t.c.askForProgress(ctx, h)
	if Forwarded(ctx) {
		markForwarded(ctx, h)
	}
	ctx, info := connect.NewClientContext(relayProgress(ctx))
	for key, values := range h {
		info.RequestHeader().SetValues(key, values)
	}
	return ctx, info
}

// try sends a unary request once.
func (t callTransport) try(ctx context.Context, spec connect.Spec, h http.Header, request, response any) error {
	if err := t.c.checkTarget(spec.Procedure); err != nil {
		return err
	}
	if t.c.release.tooOld.Load() { // It may have been upgraded since.
		if err := t.c.checkRelease(ctx); err != nil {
			return err
		}
	}
	sending, info := t.prepare(ctx, h)
	defer progress.From(ctx).Await()()
	if err := t.wire.CallUnary(sending, spec, request, response); err != nil {
		return received(ctx, err)
	}
	if info.ResponseHeader().Get(headerProtocol) == "" {
		if err := t.c.checkRelease(ctx); err != nil {
			return err
		}
	}
	t.c.observe(response, maps.Collect(info.ResponseHeader().All()))
	return nil
}

// received is an error of a call as its caller sees it.
func received(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	return fromConnect(err)
}

// unaryCall keeps its request until Receive, and so can send it twice.
type unaryCall struct {
	exchange func(request, response any) error
	request  any
}

// Send implements connect.ClientStream.
func (u *unaryCall) Send(msg any) error {
	u.request = msg
	return nil
}

// Receive implements connect.ClientStream. Connect calls it once.
func (u *unaryCall) Receive(msg any) error { return u.exchange(u.request, msg) }

// SendHeaders implements connect.ClientStream.
func (*unaryCall) SendHeaders() error { return nil }

// CloseSend implements connect.ClientStream.
func (*unaryCall) CloseSend() error { return nil }

// Close implements connect.ClientStream.
func (*unaryCall) Close() error { return nil }

// clientStream is a stream of answers whose errors have their kinds.
type clientStream struct {
	connect.ClientStream
	ctx context.Context // of the call, for the reason of its end
}

// Send implements connect.ClientStream.
func (s *clientStream) Send(msg any) error {
	defer progress.From(s.ctx).Await()()
	err := s.ClientStream.Send(msg)
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return received(s.ctx, err)
}

// Receive implements connect.ClientStream.
func (s *clientStream) Receive(msg any) error {
	meter := progress.From(s.ctx)
	defer meter.Await()()
	err := s.ClientStream.Receive(msg)
	for diff, _ := msg.(*atollv1.DiffResponse); err == nil && diff.GetProgress() != ""; {
		meter.Relay(progress.Parse(diff.Progress))
		diff.Reset()
		err = s.ClientStream.Receive(msg)
	}
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return received(s.ctx, err)
}

// Stream is the answers to a call. Receive returns io.EOF after the last.
type Stream[T any] interface {
	Receive() (*T, error)
	Close() error
}

// Messages takes the results of a call that returns a stream, and yields its messages. An error is the last thing
// that it yields. The end of the loop closes the stream.
func Messages[T any](stream Stream[T], err error) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		if err != nil {
			yield(nil, err)
			return
		}
		defer stream.Close()
		for {
			m, err := stream.Receive()
			if errors.Is(err, io.EOF) || !yield(m, err) || err != nil {
				return
			}
		}
	}
}
