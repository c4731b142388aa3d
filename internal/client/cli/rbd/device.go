package rbd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
)

// attachments lists what "map" and "volume attach" made on this machine.
func attachments() ([]cli.Attachment, error) {
	files, err := filepath.Glob(filepath.Join(cli.AttachDir(), "*.json"))
	if err != nil {
		return nil, fmt.Errorf("list devices: %w", err)
	}
	slices.Sort(files)
	var out []cli.Attachment
	for _, f := range files {
		name := strings.ReplaceAll(strings.TrimSuffix(filepath.Base(f), ".json"), "%", "/")
		if at, err := cli.ReadAttachment(name); err == nil && cli.Alive(at.PID) {
			out = append(out, at)
		}
	}
	return out, nil
}

func (r *rbdCall) deviceList() error {
	if err := r.checkDeviceType(); err != nil {
		return err
	}
	all, err := attachments()
	if err != nil {
		return err
	}
	out := list{of: "device"}
	var rows [][]string
	for i, at := range all {
		s, err := cli.ParseSpec(at.Volume)
		if err != nil {
			return err
		}
		pool, namespace, name := rbdPlace(s.Name)
		snap := cmp.Or(s.Version, "-")
		id := strconv.Itoa(i)
		rec := record{{"id", id}, {"pool", pool}, {"namespace", namespace}, {"name", name}, {"snap", snap}, {"device", at.Device}}
		if r.option("device-type") == "nbd" { // rbd-nbd has a number as the id, and another key for the name
			rec[0].value = i
			rec = append(rec, field{"image", name})
		}
		out.items = append(out.items, rec)
		rows = append(rows, []string{id, pool, namespace, name, snap, at.Device})
	}
	if r.structured() {
		return r.emit("devices", out)
	}
	if len(rows) > 0 {
		textTable(r.Out, []string{"id", "pool", "namespace", "image", "snap", "device"}, rows)
	}
	return nil
}

func (r *rbdCall) deviceMap() error {
	o, err := r.mapOptions(false)
	if err != nil {
		return err
	}
	return r.with(snapMay, func(_ context.Context, _ *api.Client, s cli.Spec, _ *cli.Image, _ *atollv1.Volume) error {
		if err := atoll.RequireLinux("mapping an image"); err != nil {
			return err
		}
		if os.Getuid() != 0 {
			return fail("map failed", syscall.EPERM)
		}
		var out bytes.Buffer
		app := *r.App.App
		app.Out, app.Quiet, app.Output = &out, true, "table"
		want := cli.AttachOptions{Driver: cli.DriverAny, ReadOnly: o.readOnly || s.Version != "", Exclusive: o.exclusive, IOTimeout: o.timeout}
		err := app.Attach(r.cmd, s.String(), want)
		if errors.Is(err, atoll.ErrExist) { // rbd maps again; here the device is there already
			var device string
			if device, err = mappedAs(s.String(), want); err == nil {
				fmt.Fprintln(&out, device)
			}
		}
		if err != nil {
			return fail("map failed", err)
		}
		_, err = r.Out.Write(out.Bytes())
		return err
	})
}

// mappedAs returns the device that an image has here, or ErrBusy if it cannot satisfy the requested options.
func mappedAs(volume string, want cli.AttachOptions) (string, error) {
	at, err := cli.ReadAttachment(volume)
	if err != nil {
		return "", err
	}
	exclusive := !at.ReadOnly && (at.Exclusive || want.Exclusive)
	if at.ReadOnly != want.ReadOnly || exclusive {
		return "", api.WithHint(fmt.Errorf("%s is mapped as %s: %w", volume, at.Device, atoll.ErrBusy),
			"an image has one device on a machine; unmap it to map it exclusively or in another mode")
	}
	return at.Device, nil
}

func (r *rbdCall) deviceUnmap() error {
	o, err := r.mapOptions(true)
	if err != nil {
		return err
	}
	arg := r.option("image")
	if arg == "" {
		arg = r.take()
	}
	if arg == "" {
		return rbdInvalid("unmap requires either image name or device path")
	}
	all, err := attachments()
	if err != nil {
		return err
	}
	device, volume := arg, ""
	if !strings.HasPrefix(arg, "/dev/") {
		r.opts["image"] = []string{strings.TrimPrefix(arg, "/")}
		s, err := r.image(snapMay)
		if err != nil {
			return err
		}
		volume = s.String()
	} else if target, err := filepath.EvalSymlinks(arg); err == nil {
		device = target
	}
	for _, at := range all {
		if at.Device == device || at.Volume == volume {
			if o.force {
				defer cli.StopWaiting(at)()
			}
			return fail("unmap failed", cli.Detach(at))
		}
	}
	fmt.Fprintf(r.Err, "rbd: %s: not a mapped image or snapshot\n", arg)
	return fail("unmap failed", syscall.EINVAL)
}
