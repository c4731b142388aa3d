package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/transfer"
	"github.com/atollstore/atoll/internal/formats/diskimage"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
)

// TransferFlags are common to import and export.
type TransferFlags struct{ Concurrency, Conns int }

func (t *TransferFlags) add(cmd *cobra.Command) {
	cmd.Flags().IntVar(&t.Concurrency, "concurrency", 10, "number of 1 MiB requests in flight")
	cmd.Flags().IntVar(&t.Conns, "connections", 2, "NBD connections")
}

func (a *App) volumeImport() *cobra.Command {
	var t TransferFlags
	var layout LayoutFlags
	var sizeText, dest, path string
	var format formatFlags
	o := &ImportOptions{}
	cmd := &cobra.Command{
		Use:   "import FILE NAME",
		Short: "Create a volume from a disk image; - reads standard input",
		Long: `Create a volume from a disk image, which is recognized by its content: raw, qcow2,
or an image with versions from Atoll or rbd, each plain or compressed with gzip,
xz, zstd or bzip2. Other containers are refused with the command that converts
them. --format raw, or a name that ends in .raw, takes the file's bytes as they
are; .raw.gz and the like are only uncompressed.

Holes and zeros use no space. The volume has the disk's size unless --size is
larger. An export returns exactly that many bytes; NBD clients see the size
rounded up to 4 KiB. When import returns, all data is on stable storage on every
replica. A damaged or truncated qcow2, rbd or compressed image changes nothing,
also with --overwrite. A raw image has no end mark: a cut looks like its end.`,
		Example: "  atoll volume import debian.qcow2 disk1\n  atoll volume import disk.img.xz disk1 --overwrite\n  ssh there cat /dev/vdb | atoll volume import - disk1 --format raw",
		Args:    fileAndName(&path, &dest, true, "an image file (or -) and a name"),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			o.Req.Name = volumeName(dest)
			if sizeText != "" {
				if o.Req.SizeBytes, err = a.volumeSize(sizeText); err != nil {
					return err
				}
			}
			if o.Layout, err = layout.Override(); err != nil {
				return err
			}
			o.Exact = sizeText == ""
			want, err := a.requestedFormat(cmd, &format)
			if err == nil && want.Container == diskimage.RBD {
				err = o.allowsVersions()
			}
			if err != nil {
				return err
			}
			return (&importer{a, cmd, o, t}).importFile(path, want)
		},
	}
	t.add(cmd)
	layout.add(cmd)
	addCreateFlags(cmd, &o.Req)
	cmd.Flags().StringVar(&sizeText, "size", "", "size of the volume (default: the image's)")
	format.add(cmd, "raw, qcow2 or rbd; raw.gz and the like decompress only (default: by content)")
	cmd.Flags().BoolVar(&o.overwrite, "overwrite", false, "write into an existing volume that has no clients, after saving its contents as a version")
	cmd.Flags().BoolVar(&o.discard, "discard", false, "with --overwrite, save no version; a raw image that fails then leaves a mixture")
	cmd.Flags().BoolVar(&o.force, "force", false, "with --overwrite, "+forceUsage)
	cmd.Flags().StringVar(&dest, "dest", "", "volume name, instead of NAME")
	cmd.Flags().StringVar(&path, "path", "", "file path, instead of FILE")
	return cmd
}

// ImportOptions say what an import makes.
type ImportOptions struct {
	Req       atollv1.CreateVolumeRequest
	Layout    func(*rbdstream.Header) // may be nil
	overwrite bool
	discard   bool
	force     bool
	Exact     bool // keep the exact size beside the volume
	Empty     bool // an image without a byte is one, too
}

// addCreateFlags adds the flags of commands that make a volume.
func addCreateFlags(cmd *cobra.Command, req *atollv1.CreateVolumeRequest) {
	cmd.Flags().Int32Var(&req.Replicas, "replicas", 0, "number of replicas, as in volume create")
	cmd.Flags().StringVar(&req.Cache, "cache", "", "cache mode, as in volume create")
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "replicas=N or ec=K+M, as in volume create")
	addMinReplicasFlag(cmd, &req.MinReplicas)
	addClassFlags(cmd, req)
}

// fileAndName reads FILE NAME; either may be given by a flag instead. With named,
// NAME may be left out and is the file's.
func fileAndName(path, name *string, named bool, want string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		n := len(args)
		if *path == "" && len(args) > 0 {
			*path, args = args[0], args[1:]
		}
		if *name == "" && len(args) > 0 {
			*name, args = args[0], args[1:]
		}
		if *name == "" && named && *path != "-" && *path != "" {
			*name = filepath.Base(*path)
		}
		if *path == "" || *name == "" || len(args) > 0 {
			return client.Usagef("want %s; got %s", want, count(n, "argument"))
		}
		return nil
	}
}

// Source is an opened image.
type Source struct {
	io.Reader
	name string
	Size int64 // -1 if it is not known
	decoding
}

// pipe reads a file that may keep its reader waiting, until ctx ends.
type pipe struct {
	ctx context.Context
	f   *os.File
}

// OpenSource opens the image, or standard input for "-".
func (a *App) OpenSource(ctx context.Context, path string) (Source, func() error, error) {
	if path == "-" {
		in := a.In
		if f, ok := in.(*os.File); ok {
			in = pipe{ctx, f}
		}
		return Source{Reader: in, name: "stdin", Size: -1}, func() error { return nil }, nil
	}
	f, err := os.Open(path)
	if os.IsNotExist(err) {
		return Source{}, nil, fmt.Errorf("image %s: %w", path, atoll.ErrNotExist)
	}
	if err != nil {
		return Source{}, nil, fmt.Errorf("image %s: %v: %w", path, err, atoll.ErrInvalid)
	}
	size := int64(-1)
	st, err := f.Stat()
	switch {
	case err != nil:
		return Source{}, nil, errors.Join(err, f.Close())
	case st.IsDir():
		return Source{}, nil, errors.Join(fmt.Errorf("image %s is a directory: %w", path, atoll.ErrInvalid), f.Close())
	case st.Mode().IsRegular():
		size = st.Size()
	default: // a block device tells its size by seeking
		if n, serr := f.Seek(0, io.SeekEnd); serr == nil && n > 0 {
			size = n
			if _, serr = f.Seek(0, io.SeekStart); serr != nil {
				return Source{}, nil, errors.Join(serr, f.Close())
			}
		}
	}
	if size < 0 {
		return Source{Reader: pipe{ctx, f}, name: filepath.Base(path), Size: size}, f.Close, nil
	}
	return Source{Reader: f, name: filepath.Base(path), Size: size}, f.Close, nil
}

// importer is one import of a disk image. If it fails, it removes the volume that it has created.
type importer struct {
	*App
	cmd *cobra.Command
	o   *ImportOptions
	t   TransferFlags
}

// ImportRaw makes a volume of a raw image.
func (a *App) ImportRaw(cmd *cobra.Command, src Source, o *ImportOptions, t TransferFlags) error {
	_, _, err := (&importer{a, cmd, o, t}).importRaw(src)
	return err
}

// importRaw makes a volume of a raw image, or writes it into one.
func (im *importer) importRaw(src Source) (v *atollv1.Volume, res transfer.Result, err error) {
	req, overwrite := &im.o.Req, im.o.overwrite
	empty := fmt.Errorf("image %s is empty: %w", src.name, atoll.ErrInvalid)
	if src.Size == 0 && !im.o.Empty {
		return nil, res, empty
	}
	fit := src.Size < 0 && req.SizeBytes == 0 // make it as large as what comes
	if req.SizeBytes == 0 {
		req.SizeBytes = RoundUp(src.Size)
		if fit {
			req.SizeBytes = atoll.MaxVolumeSize
		}
	}
	im.o.Properties()
	err = im.Call(im.cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Volumes.CreateVolume(ctx, req)
		if errors.Is(err, atoll.ErrExist) && overwrite {
			fit = false
			v, err = (&Image{C: c, Name: req.Name}).Volume(ctx)
			return err
		}
		if err != nil {
			return err
		}
		v, overwrite = r, false
		return nil
	})
	if err != nil {
		return nil, res, err
	}
	write := im.copyIn
	if overwrite {
		write = im.overwrite
	}
	res, err = write(im.cmd.Context(), v, src)
	if err == nil && res.Bytes == 0 && !im.o.Empty {
		err = empty
	}
	if err == nil && fit {
		err = im.resizeTo(RoundUp(res.Bytes))
	}
	exact := int64(-1) // to be kept from now on
	switch {
	case !overwrite && im.o.Exact:
		exact = res.Bytes
	case overwrite && res.Bytes > ExactSize(v.Properties, v.SizeBytes):
		exact = v.SizeBytes
	}
	if err == nil && exact >= 0 {
		err = im.Call(im.cmd, func(ctx context.Context, c *api.Client) error {
			return KeepSize(ctx, c, req.Name, v.Properties, exact)
		})
	}
	if err != nil && !overwrite {
		err = errors.Join(err, im.undo())
	}
	return v, res, err
}

// Properties puts the layout that the user asked for into the request.
func (o *ImportOptions) Properties() {
	if o.Layout == nil {
		return
	}
	h := rbdstream.DefaultHeader()
	o.Layout(&h)
	if o.Req.Properties == nil {
		o.Req.Properties = map[string]string{}
	}
	maps.Copy(o.Req.Properties, headerProperties(h))
}

// importImage makes a volume with versions.
func (im *importer) importImage(src Source) error {
	return im.Work(im.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		p := im.NewProgress(src.name, max(src.Size, 0))
		m := &Image{C: c, Name: im.o.Req.Name, Conns: im.t.Conns}
		res, err := transfer.ImportImage(ctx, &Maker{m, &im.o.Req}, src.Reader, transfer.ImportOptions{
			Concurrency: im.t.Concurrency, Progress: src.reach(p), InputSize: max(src.Size, 0), Verify: src.finish, Override: im.o.Layout})
		p.End(err)
		if err != nil {
			return err
		}
		v, err := m.Volume(ctx)
		if err != nil {
			return err
		}
		return im.Show(v, func() {
			fmt.Fprintf(im.Out, "%s: %s imported%s%s\n", v.Name, im.Size(v.SizeBytes), withVersions(res.Versions), im.address(v))
		})
	})
}

// RoundUp gives the size of a volume that holds n bytes.
func RoundUp(n int64) int64 {
	return max(atoll.BlockSize, (n+atoll.BlockSize-1)&^(atoll.BlockSize-1))
}

// copyIn writes the image to a new volume.
func (im *importer) copyIn(ctx context.Context, v *atollv1.Volume, src Source) (transfer.Result, error) {
	d, err := im.openVolume(ctx, v, im.t.Conns)
	if err != nil {
		return transfer.Result{}, err
	}
	defer d.Close()
	return im.copyDisk(ctx, d, src, transfer.Options{Concurrency: im.t.Concurrency, DestIsZero: true})
}

// openVolume connects to a volume over NBD, by the first address that works.
func (a *App) openVolume(ctx context.Context, v *atollv1.Volume, conns int) (*transfer.NBD, error) {
	c, err := a.Dial()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return OpenVolume(ctx, c, v, conns)
}

// OpenVolume is App.openVolume with the client that told the volume's addresses.
func OpenVolume(ctx context.Context, c *api.Client, v *atollv1.Volume, conns int) (*transfer.NBD, error) {
	return openVolumeWith(ctx, c, v, conns, transfer.OpenNBD)
}

func openVolumeWith(ctx context.Context, c *api.Client, v *atollv1.Volume, conns int, open func(context.Context, string, int, *tls.Config) (*transfer.NBD, error)) (*transfer.NBD, error) {
	err := error(nil)
	for _, u := range v.Urls {
		var d *transfer.NBD
		if d, err = open(ctx, u, conns, c.TLSFor(ctx, u)); err == nil {
			return d, nil
		}
	}
	if err == nil {
		err = noAddress()
	}
	return nil, fmt.Errorf("open volume %s: %w", v.Name, err)
}

func (im *importer) resizeTo(size int64) error {
	return im.Call(im.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Volumes.ResizeVolume(api.Confirmed(ctx), &atollv1.ResizeVolumeRequest{Name: im.o.Req.Name, SizeBytes: size, Shrink: true}) // The writer was this command.
		return err
	})
}

// undo removes a volume that was half imported, also after an interrupt.
func (im *importer) undo() error {
	name := im.o.Req.Name
	ctx, cancel := context.WithTimeout(context.Background(), im.Timeout)
	defer cancel()
	err := im.Work(ctx, func(ctx context.Context, c *api.Client) error { return removeVolume(ctx, c, name) })
	if err != nil {
		im.Hint("volume %s holds a partial import; remove it with: atoll volume rm %s --now", name, name)
	}
	return err
}

// removeVolume removes a volume for good that was just being written.
func removeVolume(ctx context.Context, c *api.Client, name string) error {
	var err error
	for range 50 {
		_, err = c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true})
		if !errors.Is(err, atoll.ErrBusy) { // the server may not have seen yet that we left
			break
		}
		if retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	return err
}

// noAddress is the error for volumes whose data cannot be reached from here.
func noAddress() error {
	return api.WithHint(fmt.Errorf("the server has no NBD address that is reachable from this machine: %w", atoll.ErrUnavailable),
		"start a server with the gateway role and --nbd HOST:10809, or run this on its machine")
}
