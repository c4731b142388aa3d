package rbd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
)

// open asks the server about an image; its error is rbd's.
func (r *rbdCall) open(ctx context.Context, c *api.Client, s cli.Spec) (*cli.Image, *atollv1.Volume, error) {
	m := &cli.Image{C: c, Name: s.Name, Conns: r.flags().Conns}
	v, err := m.Volume(ctx)
	if err != nil {
		return nil, nil, fail("error opening image "+baseName(s.Name), cli.DidYouMean(ctx, c, s.Name, err))
	}
	return m, v, nil
}

// with runs fn with the image that the command line names.
func (r *rbdCall) with(snap int, fn func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, v *atollv1.Volume) error) error {
	if err := r.resolveImageID(); err != nil {
		return err
	}
	s, err := r.image(snap)
	if err != nil {
		return err
	}
	return r.Work(r.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		m, v, err := r.open(ctx, c, s)
		if err != nil {
			return err
		}
		return fn(ctx, c, s, m, v)
	})
}

// errNoSnap is what rbd says about a snapshot that is not there.
var errNoSnap = &rbdFailure{int(syscall.ENOENT), "error setting snapshot context: (2) No such file or directory"}

// snapOf finds a version; errNoSnap if it is not there.
func snapOf(ctx context.Context, m *cli.Image, name string) (*atollv1.Version, error) {
	r, err := m.List(ctx)
	if err != nil {
		return nil, err
	}
	v := cli.FindSnap(r, name)
	if v == nil {
		return nil, errNoSnap
	}
	return v, nil
}

// layout reads the options of verbs that make an image.
func (r *rbdCall) layout() (*cli.LayoutFlags, error) {
	l := &cli.LayoutFlags{StripeUnit: r.option("stripe-unit"), Features: r.opts["image-feature"]}
	var err error
	if l.Order, err = r.number("order"); err != nil {
		return nil, err
	}
	if l.StripeCount, err = r.number("stripe-count"); err != nil {
		return nil, err
	}
	for name, to := range map[string]*string{"object-size": &l.ObjectSize, "stripe-unit": &l.StripeUnit} {
		if r.has(name) {
			n, err := r.size(name, 1)
			if err != nil {
				return nil, err
			}
			*to = fmt.Sprintf("%dB", n)
		}
	}
	if _, err := cli.FeatureMask(l.Features); err != nil {
		return nil, &rbdFailure{1, "the argument for option '--image-feature' is invalid"}
	}
	if l.Order != 0 && (l.Order < 12 || l.Order > 25) {
		return nil, &rbdFailure{1, "the argument for option '--order' is invalid"}
	}
	return l, nil
}

// newImage is what a verb makes: an image of exactly size bytes.
func (r *rbdCall) newImage(s cli.Spec) (*cli.ImportOptions, error) {
	l, err := r.layout()
	if err != nil {
		return nil, err
	}
	o := &cli.ImportOptions{Req: atollv1.CreateVolumeRequest{Name: s.Name}, Exact: true, Empty: true}
	if o.Layout, err = l.Override(); err != nil {
		return nil, rbdInvalid("%v", err)
	}
	if r.has("image-shared") {
		others := o.Layout
		o.Layout = func(h *rbdstream.Header) {
			if others != nil {
				others(h)
			}
			if h.Has&rbdstream.HasFeatures == 0 {
				h.Features = rbdstream.DefaultFeatures
			}
			h.Features &^= singleClient
			h.Has |= rbdstream.HasFeatures
		}
	}
	return o, r.checkCreateOptions()
}

// singleClient are the features that --image-shared takes away: exclusive-lock, object-map,
// fast-diff and journaling.
const singleClient = 1<<2 | 1<<3 | 1<<4 | 1<<6

// checkCreateOptions looks at the options for a new image that are not recorded.
func (r *rbdCall) checkCreateOptions() error {
	for option, values := range map[string]string{"image-format": "1 2", "mirror-image-mode": "journal snapshot"} {
		if r.has(option) && !among(r.option(option), values) {
			return invalidArgument(option)
		}
	}
	if r.option("image-format") == "1" {
		return r.refuse("--image-format 1", "all images have format 2")
	}
	if r.has("thick-provision") {
		return r.refuse("--thick-provision", "space is taken when data is written, and cannot be reserved")
	}
	if r.has("mirror-image-mode") {
		return r.refuse("--mirror-image-mode", "images are not mirrored")
	}
	return nil
}

func (r *rbdCall) create() error {
	s, err := r.image(snapNone)
	if err != nil {
		return err
	}
	if !r.has("size") {
		return rbdInvalid("must specify --size <M/G/T>")
	}
	size, err := r.size("size", 1<<20)
	if err != nil {
		return err
	}
	o, err := r.newImage(s)
	if err != nil {
		return err
	}
	o.Properties()
	o.Req.SizeBytes = cli.RoundUp(size)
	if size != o.Req.SizeBytes {
		if o.Req.Properties == nil {
			o.Req.Properties = map[string]string{}
		}
		o.Req.Properties[cli.PropSize] = fmt.Sprint(size)
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Volumes.CreateVolume(ctx, &o.Req)
		return fail("create error", err)
	})
}

func (r *rbdCall) list() error {
	pool, namespace := r.pool()
	dir := rbdDir(pool, namespace)
	return r.Work(r.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		names, err := r.imagesIn(ctx, c, dir)
		if errors.Is(err, atoll.ErrNotExist) {
			fmt.Fprintf(r.Err, "rbd: error opening pool '%s': (2) No such file or directory\n", pool)
		}
		switch {
		case err != nil:
			return fail("listing images failed", err)
		case r.has("long"):
			return r.listLong(ctx, c, names)
		case r.structured():
			out := list{of: "name"}
			for _, n := range names {
				out.items = append(out.items, baseName(n))
			}
			return r.emit("images", out)
		}
		for _, n := range names {
			fmt.Fprintln(r.Out, baseName(n))
		}
		return nil
	})
}

// imagesIn lists the volumes of a directory.
func (r *rbdCall) imagesIn(ctx context.Context, c *api.Client, dir string) ([]string, error) {
	entries, err := cli.ListTree(ctx, c, dir, false)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.Kind == "volume" {
			names = append(names, e.Path)
		}
	}
	slices.Sort(names)
	return names, nil
}

func (r *rbdCall) listLong(ctx context.Context, c *api.Client, names []string) error {
	var rows [][]string
	out := list{of: "image"}
	for _, name := range names {
		m := &cli.Image{C: c, Name: name}
		v, err := m.Volume(ctx)
		if errors.Is(err, atoll.ErrNotExist) {
			continue // it went away meanwhile
		}
		if err != nil {
			return fail("listing images failed", err)
		}
		versions, err := m.List(ctx)
		if err != nil {
			return fail("listing images failed", err)
		}
		size := cli.ExactSize(v.Properties, v.SizeBytes)
		rec := record{{"image", baseName(name)}, {"id", rbdID(v)}, {"size", size}}
		parent := ""
		if v.Parent != "" {
			parent = rbdFull(v.Parent)
			rec = append(rec, field{"parent", parentRecord(v)})
		}
		out.items = append(out.items, append(rec, field{"format", 2}))
		rows = append(rows, []string{baseName(name), rbdSize(size), parent, "2", "", ""})
		for _, s := range versions.Versions {
			size := cli.ExactSize(s.Properties, s.SizeBytes)
			rec := record{{"image", baseName(name)}, {"id", rbdID(v)}, {"snapshot", cli.SnapName(s)}, {"snapshot_id", s.Number}, {"size", size}, {"format", 2}}
			rec.add(s.Protected, "protected", "true")
			out.items = append(out.items, rec)
			rows = append(rows, []string{baseName(name) + "@" + cli.SnapName(s), rbdSize(size), "", "2", rbdYes(s.Protected), ""})
		}
	}
	if r.structured() {
		return r.emit("images", out)
	}
	if len(rows) > 0 {
		textTable(r.Out, []string{"NAME", ">SIZE", "PARENT", ">FMT", "PROT", "LOCK"}, rows)
	}
	return nil
}

func rbdYes(b bool) string {
	if b {
		return "yes"
	}
	return ""
}

// parentRecord tells of a volume's parent.
func parentRecord(v *atollv1.Volume) record {
	name, snap, _ := strings.Cut(v.Parent, "@")
	pool, namespace, image := rbdPlace(name)
	return record{{"pool", pool}, {"pool_namespace", namespace}, {"image", image}, {"snapshot", cli.StreamName(snap)}}
}

func (r *rbdCall) info() error {
	return r.with(snapMay, func(ctx context.Context, _ *api.Client, s cli.Spec, m *cli.Image, v *atollv1.Volume) error {
		size := cli.ExactSize(v.Properties, v.SizeBytes)
		versions, err := m.List(ctx) // of a volume that is not open they are not told otherwise
		if err != nil {
			return fail("error listing snapshots", err)
		}
		n := int32(len(versions.Versions))
		v.Versions = &n
		var snap *atollv1.Version
		if s.Version != "" || r.has("snap-id") {
			if snap, err = r.snapshot(ctx, m, s); err != nil {
				return err
			}
			size = cli.ExactSize(snap.Properties, snap.SizeBytes)
		}
		if r.structured() {
			return r.emit("image", infoRecord(v, snap, size))
		}
		r.printInfo(v, snap, size)
		return nil
	})
}

func objects(size, object int64) int64 { return (size + object - 1) / object }

func infoRecord(v *atollv1.Volume, snap *atollv1.Version, size int64) record {
	h := cli.Header(v.Properties)
	feats := list{of: "feature"}
	for _, f := range cli.FeatureNames(h.Features) {
		feats.items = append(feats.items, f)
	}
	created := rbdTime(v.Created.AsTime())
	rec := record{{"name", baseName(v.Name)}, {"id", rbdID(v)}, {"size", size}, {"objects", objects(size, h.ObjectSize())}, {"order", h.Order},
		{"object_size", h.ObjectSize()}, {"snapshot_count", v.GetVersions()}, {"block_name_prefix", "rbd_data." + rbdID(v)}, {"format", 2}, {"features", feats},
		{"op_features", list{}}, {"flags", list{}}, {"create_timestamp", created}, {"access_timestamp", created}, {"modify_timestamp", created}}
	rec.add(snap != nil, "protected", fmt.Sprint(snap.GetProtected()))
	if v.Parent != "" {
		rec = append(rec, field{"parent", append(parentRecord(v), field{"trash", false}, field{"overlap", size})})
	}
	striped := h.Features&cli.FeatureStriping != 0
	rec.add(striped, "stripe_unit", h.StripeUnit)
	rec.add(striped, "stripe_count", h.StripeCount)
	return rec
}

func (r *rbdCall) printInfo(v *atollv1.Volume, snap *atollv1.Version, size int64) {
	h := cli.Header(v.Properties)
	line := func(format string, args ...any) { fmt.Fprintf(r.Out, "\t"+format+"\n", args...) }
	created := rbdTime(v.Created.AsTime())
	fmt.Fprintf(r.Out, "rbd image '%s':\n", baseName(v.Name))
	line("size %s in %d objects", rbdSize(size), objects(size, h.ObjectSize()))
	line("order %d (%s objects)", h.Order, rbdSize(h.ObjectSize()))
	line("snapshot_count: %d", v.GetVersions())
	line("id: %s", rbdID(v))
	line("block_name_prefix: rbd_data.%s", rbdID(v))
	line("format: 2")
	line("features: %s", strings.Join(cli.FeatureNames(h.Features), ", "))
	line("op_features: ")
	line("flags: ")
	line("create_timestamp: %s", created)
	line("access_timestamp: %s", created)
	line("modify_timestamp: %s", created)
	if snap != nil {
		line("protected: %s", map[bool]string{true: "True", false: "False"}[snap.Protected])
	}
	if v.Parent != "" {
		name, version, _ := strings.Cut(v.Parent, "@")
		line("parent: %s@%s", rbdFull(name), cli.StreamName(version))
		line("overlap: %s", rbdSize(size))
	}
	if h.Features&cli.FeatureStriping != 0 {
		line("stripe unit: %s", rbdSize(int64(h.StripeUnit)))
		line("stripe count: %d", h.StripeCount)
	}
}

func (r *rbdCall) resize() error {
	if !r.has("size") {
		return rbdInvalid("must specify --size <M/G/T>")
	}
	size, err := r.size("size", 1<<20)
	if err != nil {
		return err
	}
	return r.with(snapNone, func(ctx context.Context, c *api.Client, s cli.Spec, _ *cli.Image, v *atollv1.Volume) error {
		if size < cli.ExactSize(v.Properties, v.SizeBytes) && !r.has("allow-shrink") {
			return rbdInvalid("shrinking an image is only allowed with the --allow-shrink flag")
		}
		var err error
		if cli.RoundUp(size) != v.SizeBytes {
			_, err = c.Volumes.ResizeVolume(api.Confirmed(ctx), &atollv1.ResizeVolumeRequest{Name: s.Name, SizeBytes: cli.RoundUp(size), Shrink: true})
		}
		if err == nil {
			err = cli.KeepSize(ctx, c, s.Name, v.Properties, size)
		}
		return finish(r.percent("Resizing image"), "resize error", err)
	})
}

func (r *rbdCall) remove() error {
	s, err := r.image(snapNone)
	if err != nil {
		return err
	}
	keep, err := r.number("rbd_move_to_trash_on_remove_expire_seconds")
	if err != nil {
		return err
	}
	return r.Work(r.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		p := r.percent("Removing image")
		versions, err := (&cli.Image{C: c, Name: s.Name}).List(ctx)
		if err == nil && len(versions.Versions) > 0 {
			err = &rbdFailure{int(syscall.ENOTEMPTY), "image has snapshots - these must be deleted with 'rbd snap purge' before the image can be removed."}
		}
		if err == nil && keep > 0 {
			expires := timestamppb.New(time.Now().Add(time.Duration(keep) * time.Second))
			_, err = c.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: s.Name, Expires: expires})
		} else if err == nil {
			_, err = c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: s.Name})
		}
		return finish(p, "delete error", err)
	})
}

// status shows the clients of an image; who they are is not known.
func (r *rbdCall) status() error {
	return r.with(snapNone, func(_ context.Context, _ *api.Client, _ cli.Spec, _ *cli.Image, v *atollv1.Volume) error {
		out := list{of: "watcher"}
		for i := range v.Connections {
			out.items = append(out.items, record{{"address", v.ServedBy}, {"client", i + 1}, {"cookie", i + 1}})
		}
		if r.structured() {
			return r.emit("status", record{{"watchers", out}})
		}
		if v.Connections == 0 {
			fmt.Fprintln(r.Out, "Watchers: none")
			return nil
		}
		fmt.Fprintln(r.Out, "Watchers:")
		for i := range v.Connections {
			fmt.Fprintf(r.Out, "\twatcher=%s client.%d cookie=%d\n", v.ServedBy, i+1, i+1)
		}
		return nil
	})
}

// mustExist is for verbs that have nothing to do but to look whether the image
// is there.
func (r *rbdCall) mustExist() error {
	return r.with(snapMay, func(ctx context.Context, _ *api.Client, s cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		_, err := r.snapshot(ctx, m, s)
		return err
	})
}

// lockList shows the advisory locks of an image, of which there are none.
func (r *rbdCall) lockList() error {
	if err := r.mustExist(); err != nil {
		return err
	}
	return nothing("locks", "lock")(r)
}

// poolStats counts images and what they may take, also those in the trash.
func (r *rbdCall) poolStats() error {
	dir := r.poolDir()
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		var live, gone poolSum
		names, err := r.imagesIn(ctx, c, dir)
		for _, name := range names {
			m := &cli.Image{C: c, Name: name}
			v, verr := m.Volume(ctx)
			l, lerr := m.List(ctx)
			if err = errors.Join(verr, lerr); err != nil {
				break
			}
			live.add(cli.ExactSize(v.Properties, v.SizeBytes), len(l.Versions))
		}
		if err != nil {
			return fail("pool stats failed", err)
		}
		all, err := cli.ListTrash(ctx, c)
		if err != nil {
			return fail("pool stats failed", err)
		}
		for _, e := range all {
			if d, _, _ := cutLast(e.Path); d == dir {
				gone.add(e.SizeBytes, 0)
			}
		}
		if r.structured() {
			return r.emit("stats", record{{"images", live.record()}, {"trash", gone.record()}})
		}
		fmt.Fprintf(r.Out, "Total Images: %s\n", inTrash(fmt.Sprint(live.images), gone.images, fmt.Sprint(gone.images)))
		fmt.Fprintf(r.Out, "Total Snapshots: %d\n", live.snaps)
		fmt.Fprintf(r.Out, "Provisioned Size: %s\n", inTrash(rbdSize(live.bytes), gone.images, rbdSize(gone.bytes)))
		return nil
	})
}

// poolSum is what poolStats counts. Of those in the trash the snapshots are not
// known.
type poolSum struct {
	images, snaps int
	bytes         int64
}

func (p *poolSum) add(size int64, snaps int) {
	p.images, p.bytes, p.snaps = p.images+1, p.bytes+size, p.snaps+snaps
}

func (p *poolSum) record() record {
	return record{{"count", p.images}, {"provisioned_bytes", p.bytes}, {"snap_count", p.snaps}}
}

// inTrash adds to a figure what of it is in the trash, if anything is.
func inTrash(text string, n int, trash string) string {
	if n > 0 {
		text += " (" + trash + " in trash)"
	}
	return text
}

func (r *rbdCall) featureEnable() error  { return r.feature(true) }
func (r *rbdCall) featureDisable() error { return r.feature(false) }

// feature changes the features that are kept for exports.
func (r *rbdCall) feature(on bool) error {
	return r.with(snapNone, func(ctx context.Context, c *api.Client, s cli.Spec, _ *cli.Image, v *atollv1.Volume) error {
		if len(r.args) == 0 {
			return rbdInvalid("at least one feature name must be specified")
		}
		mask, err := cli.FeatureMask(r.args)
		if err != nil {
			return rbdInvalid("%v", err)
		}
		h := cli.Header(v.Properties)
		if h.Features &^= mask; on {
			h.Features |= mask
		}
		value := fmt.Sprint(h.Features)
		if h.Features == rbdstream.DefaultFeatures {
			value = ""
		}
		_, err = c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: s.Name, Properties: map[string]string{cli.PropFeatures: value}})
		return fail("failed to update image features", err)
	})
}
