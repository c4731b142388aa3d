package attach

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/blockdev"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// exportRequests is how many requests of the kernel run concurrently. A gateway reads 128 from a connection, and a
// ping must get past them.
const exportRequests = 96

// Disk is what an Export serves: a Volume, or a view of one.
type Disk interface {
	blockdev.Device
	ReadOnly() bool
}

// Export serves a disk to the kernel's NBD driver over a socket pair. The kernel's connection
// lasts as long as this process, whatever happens to the servers.
type Export struct {
	// Negotiated is the kernel's end, which the caller closes.
	nbd.Negotiated
	server *nbd.Server
	ended  chan struct{}
}

// Serve starts an export.
func Serve(ctx context.Context, d Disk) (*Export, error) {
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, fmt.Errorf("make a socket pair: %w", err)
	}
	e := &Export{server: nbd.Serve(nbd.Options{Exports: &exported{d}, MaxRequests: exportRequests}), ended: make(chan struct{})}
	go func() {
		defer close(e.ended)
		e.server.ServeConn(ours)
	}()
	e.Negotiated, err = nbd.Negotiate(ctx, "nbd://localhost/disk", nbd.DialOptions{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return theirs, nil },
	})
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// Close ends the export and waits for its requests.
func (e *Export) Close() error {
	err := e.server.Close()
	<-e.ended
	return err
}

func socketPair() (a, b net.Conn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	first, second := os.NewFile(uintptr(fds[0]), "nbd"), os.NewFile(uintptr(fds[1]), "nbd")
	defer first.Close()
	defer second.Close()
	if a, err = net.FileConn(first); err != nil {
		return nil, nil, err
	}
	if b, err = net.FileConn(second); err != nil {
		return nil, nil, errors.Join(err, a.Close())
	}
	return a, b, nil
}

// exported adapts a disk to nbd.Device, and to an nbd.Exports with that one device.
type exported struct{ Disk }

// List implements nbd.Exports.
func (*exported) List(context.Context) ([]nbd.ExportInfo, error) { return nil, nil }

// Stat implements nbd.Exports.
func (e *exported) Stat(context.Context, string) (nbd.Info, error) {
	return nbd.Info{Size: e.Size(), ReadOnly: e.ReadOnly()}, nil
}

// Open implements nbd.Exports.
func (e *exported) Open(context.Context, string) (nbd.Device, nbd.Info, error) {
	return e, nbd.Info{}, nil
}

// Release implements nbd.Exports.
func (*exported) Release(nbd.Device) {}

// Read implements nbd.Device.
func (e *exported) Read(ctx context.Context, p []byte, off int64) error { return e.ReadAt(ctx, p, off) }

// Write implements nbd.Device.
func (e *exported) Write(ctx context.Context, _ *host.Buffer, p []byte, off int64, fua bool) error {
	return e.flushIf(ctx, fua, e.WriteAt(ctx, p, off))
}

// Discard implements nbd.Device.
func (e *exported) Discard(ctx context.Context, off, n int64, fua bool) error {
	return e.flushIf(ctx, fua, e.Trim(ctx, off, n))
}

// Zero implements nbd.Device. It always frees the space, as a loop device's does: a log cannot
// reserve it for later writes.
func (e *exported) Zero(ctx context.Context, off, n int64, _, fua bool) error {
	return e.flushIf(ctx, fua, e.Disk.Zero(ctx, off, n))
}

// flushIf makes a change with FUA durable by a whole flush. Older writes to its range must
// leave the log with it, or a replay would undo it.
func (e *exported) flushIf(ctx context.Context, fua bool, err error) error {
	if err != nil || !fua {
		return err
	}
	return e.Flush(ctx)
}

// Prefetch implements nbd.Device.
func (*exported) Prefetch(context.Context, int64, int64) error { return nil }

// Extents implements nbd.Device.
func (*exported) Extents(_ context.Context, _, n int64, fn func(n int64, hole bool) bool) error {
	fn(n, false)
	return nil
}
