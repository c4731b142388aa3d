//go:build linux

package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/attach"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/gateway/blockdev"
)

// stopWaitingSignal makes a helper whose volume is unreachable or full fail its requests.
const stopWaitingSignal = syscall.SIGUSR1

// deviceHelper is the process that serves one volume as a block device of this machine.
type deviceHelper struct {
	*client.App
	volume string // It is NAME or NAME@VERSION.
	o      AttachOptions
	log    *slog.Logger
}

// serveAttachment makes this process the helper of a volume.
func (a *App) serveAttachment(cmd *cobra.Command, volume string, o AttachOptions) error {
	h := &deviceHelper{App: &a.App, volume: volume, o: o, log: slog.New(slog.NewTextHandler(a.Err, nil))}
	return h.run(cmd.Context())
}

// run serves the device until the process gets a signal.
func (h *deviceHelper) run(ctx context.Context) error {
	// A detach of a busy device must not end the helper, so the signals of the
	// process are not used as a context here.
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	if err := requireDetached(h.volume); err != nil {
		return err
	}
	if err := os.MkdirAll(AttachDir(), 0o700); err != nil {
		return fmt.Errorf("make %s: %w", AttachDir(), err)
	}
	link, err := prepareLink(h.o.link)
	if err != nil {
		return err
	}
	blockdev.MarkIOFlusher()
	h.RememberServers()
	c, err := h.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), h.Timeout)
	defer cancel()
	v, err := h.open(ctx, c)
	if err != nil {
		return err
	}
	defer onSignal(stopWaitingSignal, v.StopWaiting)()
	var dev localDevice
	disk := attach.Disk(v)
	if h.o.replayJournal && v.ReadOnly() {
		disk, err = withJournalReplayed(ctx, v, h.o)
	}
	if err == nil {
		dev, err = makeDevice(ctx, disk, h.o)
	}
	if err != nil {
		return errors.Join(err, v.Close())
	}
	at := Attachment{Volume: h.volume, Device: dev.path, Way: dev.way, Link: link, PID: os.Getpid(),
		ID: v.ID(), ReadOnly: v.ReadOnly(), Exclusive: h.o.Exclusive, Warnings: dev.warnings}
	defer os.Remove(AttachFile(h.volume))
	if err := errors.Join(h.serveDevice(at, dev, v, signals), removeLink(at), v.Close()); err != nil {
		return err
	}
	return RemoveIfThere(attachLog(h.volume))
}

// serveDevice announces the device and returns when it is gone.
func (h *deviceHelper) serveDevice(at Attachment, dev localDevice, v *attach.Volume, signals <-chan os.Signal) error {
	b, err := json.Marshal(at)
	if err == nil {
		err = writeAttachment(at)
	}
	if err == nil && at.Link != "" {
		err = os.Symlink(at.Device, at.Link)
	}
	if err != nil {
		return errors.Join(err, dev.detach())
	}
	fmt.Fprintln(h.Out, string(b))
	for {
		select {
		case <-dev.done:
			return fmt.Errorf("%s of volume %s has stopped: %w", dev.path, at.Volume, dev.detach())
		case <-v.Resized():
			if err := dev.resize(v.Size()); err != nil {
				h.log.Warn("device not resized", "err", err)
			}
		case <-signals:
			err := dev.detach()
			if !errors.Is(err, atoll.ErrBusy) {
				return err
			}
			if dev.released != nil && dev.released() {
				err = errors.Join(err, removeLink(at))
			}
			h.log.Warn("device not detached", "err", err)
		}
	}
}

// onSignal calls fn for each such signal until stop is called.
func onSignal(sig os.Signal, fn func()) (stop func()) {
	signals, done := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(signals, sig)
	go func() {
		defer close(done)
		for range signals {
			fn()
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
		<-done
	}
}

// open connects to NAME or NAME@VERSION. A version is kept by its number, because
// its name may move to another.
func (h *deviceHelper) open(ctx context.Context, c *api.Client) (*attach.Volume, error) {
	s, err := ParseSpec(h.volume)
	if err != nil {
		return nil, err
	}
	r, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: s.Name, Open: true})
	if err != nil {
		return nil, DidYouMean(ctx, c, s.Name, err)
	}
	if h.o.mediumID != "" && r.Id != h.o.mediumID {
		return nil, fmt.Errorf("volume %s was replaced by another of that name: %w", s.Name, atoll.ErrConflict)
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("find this machine's name: %w", err)
	}
	options := attach.Options{
		API: c, Volume: r, ReadOnly: h.o.ReadOnly, Exclusive: h.o.Exclusive, Force: h.o.Force,
		Host: cmp.Or(h.o.host, host), Slot: cmp.Or(h.o.slot, attachSlot()), Timeout: h.o.IOTimeout, WaitForSpace: h.o.awaitSpace, Log: h.log,
	}
	if h.o.host != "" { // A CSI helper's credential is in regular files, which the plugin renews.
		options.Redial = h.Dial
	}
	if s.Version != "" && s.Version != versionCur {
		list, err := (&Image{C: c, Name: s.Name}).List(ctx)
		if err != nil {
			return nil, err
		}
		options.Version = findVersion(list, s.Version).GetNumber()
		if options.Version == 0 {
			return nil, fmt.Errorf("version %q of volume %q: %w", s.Version, s.Name, atoll.ErrNotExist)
		}
	}
	return attach.Open(ctx, options)
}

// attachSlot identifies this machine's runtime directory across reboots.
func attachSlot() string {
	machine, _ := os.ReadFile("/etc/machine-id") // Without this file, the host name must suffice.
	return fmt.Sprintf("%.8x", sha256.Sum256(append(machine, AttachDir()...)))
}

// localDevice is a block device of a volume.
type localDevice struct {
	path, way string
	warnings  []string
	detach    func() error
	resize    func(size int64) error
	released  func() bool     // released, if not nil, reports whether path may soon be another's although detach has failed.
	done      <-chan struct{} // done is closed if the device stops by itself; it is nil if that cannot happen.
}

// makeDevice makes a block device in the best way that works here.
func makeDevice(ctx context.Context, d attach.Disk, o AttachOptions) (localDevice, error) {
	head := make([]byte, min(headBytes, d.Size()))
	if err := d.ReadAt(ctx, head, 0); err != nil {
		return localDevice{}, err
	}
	sector := cmp.Or(o.sectorBytes, blockdev.SectorBytes(head, d.Size()))
	kernelErr := fmt.Errorf("not selected: %w", atoll.ErrUnsupported)
	if o.Driver != driverFUSE {
		var dev localDevice
		if dev, kernelErr = kernelDevice(ctx, d, sector, o.IOTimeout); kernelErr == nil || o.Driver == driverNBD {
			return dev, kernelErr
		}
	}
	dev, err := fuseDevice(d, sector)
	if err != nil {
		return localDevice{}, errors.Join(err, fmt.Errorf("the kernel's NBD driver: %w", kernelErr))
	}
	if errors.Is(kernelErr, atoll.ErrBusy) {
		dev.warnings = []string{fmt.Sprintf("%s is a loop device, because Atoll could not %v", dev.path, kernelErr)}
	}
	return dev, nil
}

// retryWhileBusy gives a device's last user, such as a lazy unmount, a moment to let go.
func retryWhileBusy(detach func() error) error {
	for limit := time.Now().Add(3 * time.Second); ; <-time.After(20 * time.Millisecond) {
		if err := detach(); !errors.Is(err, atoll.ErrBusy) || time.Now().After(limit) {
			return err
		}
	}
}

// kernelDevice serves the volume to the kernel's NBD driver.
func kernelDevice(ctx context.Context, d attach.Disk, sector int, timeout time.Duration) (localDevice, error) {
	export, err := attach.Serve(ctx, d)
	if err != nil {
		return localDevice{}, err
	}
	k, err := blockdev.AttachKernel(blockdev.KernelOptions{
		Conns: []net.Conn{export.Conn}, Size: export.Size, Flags: export.Flags, SectorBytes: sector,
		Timeout: 4*timeout + time.Minute, // a request may queue behind one that writes and flushes
	})
	if err != nil {
		return localDevice{}, errors.Join(fmt.Errorf("use the kernel's NBD driver: %w", err), export.Conn.Close(), export.Close())
	}
	detach := func() error {
		err := retryWhileBusy(k.Detach)
		if errors.Is(err, atoll.ErrBusy) {
			return err
		}
		return errors.Join(err, export.Close())
	}
	return localDevice{path: k.Path, way: "the kernel's NBD driver", detach: detach, resize: k.Resize, done: k.Done()}, nil
}

// fuseDevice serves the volume as a FUSE file and a loop device on it.
func fuseDevice(d attach.Disk, sector int) (localDevice, error) {
	dir, err := os.MkdirTemp(AttachDir(), "mnt-")
	if err != nil {
		return localDevice{}, fmt.Errorf("create mount point: %w", err)
	}
	dev, err := blockdev.Attach(d, dir, sector, d.ReadOnly())
	if err != nil {
		return localDevice{}, errors.Join(err, os.Remove(dir))
	}
	detach := func() error {
		err := retryWhileBusy(dev.Detach)
		if errors.Is(err, atoll.ErrBusy) {
			return err
		}
		return errors.Join(err, os.Remove(dir))
	}
	return localDevice{path: dev.Path, way: "FUSE file and loop device", detach: detach, released: dev.Released, resize: dev.Resize}, nil
}
