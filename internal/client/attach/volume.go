package attach

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/replay"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

const (
	// greetTimeout is how long a gateway may take to greet, and openTimeout to open the volume.
	// A takeover that needs longer goes on at the server, and a later attempt finds it done.
	greetTimeout = 2 * time.Second
	openTimeout  = 8 * time.Second
	// releaseTimeout bounds the removal of the record.
	releaseTimeout = 5 * time.Second
)

// Options say what to attach.
type Options struct {
	// API is used until Close.
	API *api.Client
	// Redial, if set, replaces API after a call has failed, which a new password or CA may cure.
	Redial func() (*api.Client, error)
	// Volume is what GetVolume answered, and Version the number of one of its versions, or 0.
	Volume  *atollv1.Volume
	Version uint64

	ReadOnly bool
	// Host, Slot, Exclusive and Force are as in AttachVolumeRequest.
	Host, Slot       string
	Exclusive, Force bool

	// Timeout is how long requests wait for the volume; 0 is replay.DefaultTimeout.
	Timeout time.Duration
	// WaitForSpace makes them wait that long for a full volume too.
	WaitForSpace bool
	Log          *slog.Logger
}

// Volume is an attached volume.
type Volume struct {
	*replay.Device
	o        Options
	api      atomic.Pointer[api.Client] // api is o.API or its replacement.
	gateways gateways
	stop     context.CancelFunc
	wg       sync.WaitGroup

	attachment nbd.Attachment // Only connect and its callers change it, and they never run concurrently.
}

// Open records a writable attachment and connects. It returns ErrBusy if the volume has another attachment and either
// is exclusive.
func Open(ctx context.Context, o Options) (*Volume, error) {
	id, err := atoll.ParseMediumID(o.Volume.Id)
	if err != nil {
		return nil, err
	}
	v := &Volume{o: o, attachment: nbd.Attachment{Volume: id, ReadOnly: o.ReadOnly || o.Version != 0}}
	v.api.Store(o.API)
	rand.Read(v.attachment.ID[:])
	v.gateways.stale = make(chan struct{}, 1)
	v.findGateways(ctx, o.Volume)
	if err := v.record(ctx); err != nil {
		return nil, err
	}
	v.Device, err = replay.Open(ctx, replay.Options{
		Dial: v.dial, Fatal: nbd.ErrDetached, Timeout: o.Timeout, WaitForSpace: o.WaitForSpace,
		Writethrough: o.Volume.Cache == "writethrough", Log: o.Log,
	})
	if err != nil {
		return nil, errors.Join(err, v.release())
	}
	life, stop := context.WithCancel(context.Background())
	v.stop = stop
	v.wg.Go(func() { v.refreshGateways(life) })
	return v, nil
}

// ID returns the id under which the volume's record lists the attachment. It is empty for a
// read-only one.
func (v *Volume) ID() string {
	if !v.attachment.Recorded {
		return ""
	}
	return v.attachment.ID.String()
}

// ReadOnly reports whether writes are refused.
func (v *Volume) ReadOnly() bool { return v.attachment.ReadOnly }

// Close flushes, disconnects and removes the attachment's record.
func (v *Volume) Close() error {
	err := v.Flush(context.Background())
	if err != nil {
		err = fmt.Errorf("flush volume %s: %w", v.o.Volume.Name, err)
	}
	v.Device.Close()
	v.stop()
	v.wg.Wait()
	return errors.Join(err, v.release())
}

func (v *Volume) record(ctx context.Context) error {
	if v.attachment.ReadOnly {
		return nil
	}
	_, err := v.api.Load().Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{
		Name: v.o.Volume.Name, Id: v.attachment.ID.String(), Host: v.o.Host, Slot: v.o.Slot, Exclusive: v.o.Exclusive, Force: v.o.Force,
	})
	v.attachment.Recorded = err == nil
	if err != nil && !errors.Is(err, atoll.ErrBusy) { // The call may have succeeded and lost its reply.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		request := &atollv1.FenceVolumeRequest{Name: v.o.Volume.Name, Id: v.attachment.ID.String()}
		_, _ = v.api.Load().Volumes.FenceVolume(ctx, request) // On failure, the next attach here replaces the record.
	}
	return err
}

// release removes the record. It asks the gateways, because the server of the API may be the
// one that has died, and then the API, because no gateway may be within reach.
func (v *Volume) release() error {
	if !v.attachment.Recorded {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	v.attachment.Release = true
	c, err := v.connect(ctx)
	if errors.Is(err, nbd.ErrDetached) {
		return nil
	}
	if err == nil {
		_ = c.Close() // The gateway has not confirmed the release, so the API must.
	}
	_, err = v.api.Load().Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: v.o.Volume.Name, Id: v.ID()})
	if err != nil {
		return api.WithHint(fmt.Errorf("the device is gone, but volume %s still counts as attached: %w", v.o.Volume.Name, err),
			fmt.Sprintf("attaching it here again clears that, and so does %q", "atoll volume fence "+v.o.Volume.Name))
	}
	return nil
}

// dial implements replay.Options.Dial.
func (v *Volume) dial(ctx context.Context) (replay.Link, error) {
	c, err := v.connect(ctx)
	if err != nil {
		v.gateways.expire()
		return replay.Link{}, err
	}
	epochs, _ := c.Attached()
	return replay.Link{
		Conn: c, Epoch: epochs.Primary, Since: epochs.Since, Sole: epochs.Role == nbd.SoleWriter, Shared: epochs.Role == nbd.SharedWriter,
	}, nil
}

// connect tries each gateway once.
func (v *Volume) connect(ctx context.Context) (*nbd.Client, error) {
	var errs []error
	for _, addr := range v.gateways.inOrder() {
		c, err := v.connectTo(ctx, addr)
		switch {
		case err == nil:
			v.gateways.use(addr)
			return c, nil
		case errors.Is(err, nbd.ErrDetached):
			return nil, err
		case errors.Is(err, atoll.ErrTimeout):
			v.gateways.demote(addr)
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return nil, api.WithHint(fmt.Errorf("the server has no NBD address that is reachable from this machine: %w", atoll.ErrUnavailable),
			"start a server with the gateway role and --nbd HOST:10809, or run this on its machine")
	}
	return nil, fmt.Errorf("open volume %s: %w", v.o.Volume.Name, errors.Join(errs...))
}

func (v *Volume) connectTo(ctx context.Context, addr nbd.Address) (*nbd.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	export := v.o.Volume.Name
	if v.o.Version != 0 {
		export += "@" + strconv.FormatUint(v.o.Version, 10)
	}
	v.attachment.Generation++
	return nbd.Dial(ctx, addr.Beside(export).String(), nbd.DialOptions{
		TLS: v.api.Load().TLS(), Attachment: &v.attachment, GreetTimeout: greetTimeout, DialContext: dialAbortive,
	})
}

// describe asks the API for the volume.
func (v *Volume) describe(ctx context.Context) (*atollv1.Volume, error) {
	r, err := v.api.Load().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: v.o.Volume.Name})
	if err != nil {
		return nil, err
	}
	if r.Id != v.o.Volume.Id {
		return nil, fmt.Errorf("volume %s was replaced by another of that name: %w", v.o.Volume.Name, atoll.ErrNotExist)
	}
	return r, nil
}

// dialAbortive makes a connection that discards its unsent bytes when it is closed, so that
// they cannot arrive after the next connection's.
func dialAbortive(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if tcp, ok := conn.(*net.TCPConn); ok {
		if err := tcp.SetLinger(0); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return conn, err
}
