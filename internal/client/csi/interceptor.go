package csi

import (
	"context"
	"log/slog"
	"path"
	"runtime/debug"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// streamTimeout bounds a stream of block metadata. Its caller can resume it at an offset.
const streamTimeout = time.Hour

// interceptor gives every call a deadline and a gRPC code, and logs it.
type interceptor struct {
	timeout time.Duration
	log     *slog.Logger
}

func (i interceptor) unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (response any, err error) {
	ctx, cancel := context.WithTimeout(ctx, i.timeout)
	defer cancel()
	err = i.run(ctx, path.Base(info.FullMethod), subject(request), func() (err error) {
		response, err = handler(ctx, request)
		return err
	})
	return response, err
}

func (i interceptor) stream(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, cancel := context.WithTimeout(stream.Context(), streamTimeout)
	defer cancel()
	return i.run(ctx, path.Base(info.FullMethod), "", func() error { return handler(service, boundedStream{stream, ctx}) })
}

type boundedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s boundedStream) Context() context.Context { return s.ctx }

func (i interceptor) run(ctx context.Context, method, subject string, call func() error) (err error) {
	began := time.Now()
	defer func() {
		if r := recover(); r != nil {
			i.log.Error("internal error", "call", method, "panic", r, "stack", string(debug.Stack()))
			err = status.Errorf(codes.Internal, "internal error: %v", r)
		}
		level, attrs := slog.LevelInfo, []any{"call", method, "object", subject, "took", time.Since(began)}
		if err != nil {
			level, attrs = slog.LevelWarn, append(attrs, "err", err)
		} else if strings.Contains(method, "Get") || strings.HasPrefix(method, "List") || method == "Probe" {
			level = slog.LevelDebug
		}
		i.log.Log(ctx, level, "call ended", attrs...)
	}()
	return driver.Status(call())
}

// subject returns what a request is about. No other field is logged, because some hold secrets.
func subject(request any) string {
	switch r := request.(type) {
	case interface{ GetName() string }:
		return r.GetName()
	case interface{ GetVolumeId() string }:
		return r.GetVolumeId()
	case interface{ GetSnapshotId() string }:
		return r.GetSnapshotId()
	case interface{ GetGroupSnapshotId() string }:
		return r.GetGroupSnapshotId()
	}
	return ""
}
