package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/transfer"
	"github.com/atollstore/atoll/internal/formats/diskimage"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
)

// FileFlags are those of commands that make a file.
type FileFlags struct {
	Path             string
	resume, checksum bool
	allowHoles       bool
	compression      diskimage.Compression
	ifMisread        misreadAction
}

func (f *FileFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.Path, "path", "", "file path, instead of FILE")
	cmd.Flags().BoolVar(&f.resume, "resume", false, "keep the file if the export fails, and resume from it next time (versions only)")
	cmd.Flags().BoolVar(&f.checksum, "checksum", false, "write checksums to FILE.crc32c, for \"volume verify\"")
}

// addForExport also adds the flags that only exports of volumes have.
func (f *FileFlags) addForExport(cmd *cobra.Command) {
	f.add(cmd)
	addAllowHoles(cmd, &f.allowHoles)
}

// args reads the arguments before FILE, and FILE.
func (f *FileFlags) args(n int, want string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if f.Path == "" && len(args) == n+1 {
			f.Path, args = args[n], args[:n]
		}
		if f.Path == "" || len(args) != n {
			return client.Usagef("want %s; got %s", want, count(len(args), "argument"))
		}
		return nil
	}
}

// noDirectory adds a hint to an error that comes from a file whose directory is
// not there.
func (f *FileFlags) noDirectory(err error) error {
	if !errors.Is(err, atoll.ErrNotExist) || f.Path == "-" {
		return err
	}
	dir := filepath.Dir(f.Path)
	if _, serr := os.Stat(dir); !os.IsNotExist(serr) {
		return err
	}
	return api.WithHint(err, "create the directory first: mkdir -p "+shellQuote(dir))
}

// Write lets fn write the file, or standard output for "-".
func (a *App) Write(f FileFlags, fn func(w io.Writer) error) error {
	if f.Path == "-" {
		if f.resume || f.checksum {
			return client.Usagef("--resume and --checksum keep a second file beside the export, so they need a file instead of -")
		}
		// A reader that goes away is an error to be told, not the end: there is
		// something to clean up.
		signal.Ignore(syscall.SIGPIPE)
		return diskimage.Compress(a.Out, f.compression, fn)
	}
	file, err := transfer.CreateFile(f.Path, transfer.FileOptions{Resume: f.resume, Checksum: f.checksum})
	if err != nil {
		return err
	}
	return file.Finish(diskimage.Compress(file, f.compression, fn))
}

func (a *App) volumeExport() *cobra.Command {
	var t TransferFlags
	var f FileFlags
	var snap snapFlag
	var formats formatFlags
	cmd := &cobra.Command{
		Use:   "export NAME[@VERSION] FILE",
		Short: "Export a volume to a disk image; - writes standard output",
		Long: `Export a volume to a disk image. The file's name chooses the format: .qcow2 is
qcow2, and other names are raw; .gz or .zst at the end compresses it. A name that
promises another format is refused with the command that makes it. --format
overrides the name; --format rbd writes an image with all versions, which rbd can
also import. If the disk's own bytes look like another format, a raw export
needs a name with .raw, or --format raw.

The file must not exist; it is sparse, readable only by you, and on stable storage
when export returns. The export is a consistent point-in-time image, even while
the volume is in use.`,
		Example: "  atoll volume export disk1 disk1.qcow2\n  atoll volume export disk1@monday monday.img.zst\n  atoll volume export disk1 disk1.rbd --format rbd",
		Args:    f.args(1, "a name and an image file (or -)"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.spec(args[0])
			if err != nil {
				return err
			}
			want, err := a.requestedFormat(cmd, &formats)
			if err != nil {
				return err
			}
			format, err := exportFormat(want, s.String(), f.Path)
			if err == nil {
				err = f.compress(format.Compression)
			}
			versions := format.Container == diskimage.RBD
			switch {
			case err != nil:
				return err
			case versions && s.Version != "":
				return client.Usagef("rbd's export format 2 has all versions; name the volume without one: %s", s.Name)
			}
			f.ifMisread = actionIfMisread(want, format, f.Path)
			if format.Container == diskimage.Raw && want.Container == "" && strings.Contains(filepath.Base(f.Path)+".", ".rbd.") {
				a.Hint("%s will be a raw image without versions; --format rbd includes them", f.Path)
			}
			var res transfer.Result
			var salvaged transfer.Salvaged
			err = a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
				p := a.NewProgress(s.Name, 0)
				m := f.source(&Image{C: c, Name: s.Name, Conns: t.Conns}, &salvaged)
				res, err = a.exportAs(ctx, m, s, format.Container, f, transfer.ExportOptions{Concurrency: t.Concurrency, Progress: p.Reach, Checksum: f.checksum && versions})
				p.Done()
				return DidYouMean(ctx, c, s.String(), f.noDirectory(err))
			})
			if err != nil {
				return err
			}
			return a.exported(s, f.Path, format, res, salvaged.Lost())
		},
	}
	t.add(cmd)
	f.addForExport(cmd)
	snap.add(cmd)
	formats.add(cmd, "raw, qcow2 or rbd, or one of them with .gz or .zst (default: by the file's name)")
	return cmd
}

// Export writes a volume in one of rbd's formats.
func (a *App) Export(ctx context.Context, m *Image, s Spec, format int, f FileFlags, o transfer.ExportOptions) (transfer.Result, error) {
	if format == 2 {
		return a.exportAs(ctx, m, s, diskimage.RBD, f, o)
	}
	return a.exportAs(ctx, m, s, diskimage.Raw, f, o)
}

// exportAs writes a volume in a container.
func (a *App) exportAs(ctx context.Context, m transfer.Image, s Spec, container diskimage.Container, f FileFlags, o transfer.ExportOptions) (res transfer.Result, err error) {
	if container == diskimage.RBD {
		f.checksum = f.checksum && f.Path != "-" // This format also has its checksums inside.
		err = a.Write(f, func(w io.Writer) (err error) {
			res, err = transfer.ExportImage(ctx, m, w, o)
			return err
		})
		return res, err
	}
	st, err := m.Open(ctx, stateName(s.Version))
	if err != nil {
		return res, err
	}
	if err := a.checkMisread(ctx, st, f); err != nil {
		return res, errors.Join(err, st.Close())
	}
	err = a.Write(f, func(w io.Writer) (err error) {
		contents := transfer.Contents(st)
		if container == diskimage.QCOW2 {
			contents, err = diskimage.NewQCOW2File(st, func(add func(off, n int64) error) error { return transfer.ListData(ctx, st, add) })
			if err != nil {
				return err
			}
		}
		res, err = transfer.ExportRaw(ctx, contents, w, o)
		res.Bytes = st.Size()
		return err
	})
	return res, errors.Join(err, st.Close())
}

// stateName is a version as image.Open wants it.
func stateName(version string) string {
	if version == versionCur {
		return ""
	}
	return version
}

// exportResult is what an export tells as JSON.
type exportResult struct {
	Name     string `json:"name"`
	Path     string `json:"path"`
	Bytes    int64  `json:"bytes"`
	Data     int64  `json:"dataBytes"`
	Versions int    `json:"versions"`
	Format   string `json:"format,omitempty"`

	Lost []transfer.LostRange `json:"lost,omitempty"`
}

// exported tells what an export wrote.
func (a *App) exported(s Spec, path string, format diskimage.Format, res transfer.Result, lost []transfer.LostRange) error {
	incomplete := a.printLostRanges(s, lost)
	if path == "-" {
		return incomplete
	}
	if a.Output != "table" {
		return cmp.Or(a.Plain(exportResult{s.String(), path, res.Bytes, res.Data, res.Versions, format.String(), lost}), incomplete)
	}
	if format.Container != "" && !format.Literal() {
		path += " as " + format.String()
	}
	fmt.Fprintf(a.Out, "%s: %s exported to %s, %s of data%s\n", s, a.Size(res.Bytes), path, a.Size(res.Data), withVersions(res.Versions))
	return incomplete
}

func (a *App) volumeExportDiff() *cobra.Command {
	var t TransferFlags
	var f FileFlags
	var snap snapFlag
	var d transfer.Diff
	cmd := &cobra.Command{
		Use:   "export-diff NAME[@VERSION] FILE",
		Short: "Export the changes between two versions, in rbd's format",
		Long: `Export the changes between --from-snap (default: an empty volume) and a version
or the current state. The format is that of "rbd export-diff", so diffs can be
exchanged with Ceph in both directions. The time taken is proportional to the
amount of change. A name that ends in .gz or .zst compresses the diff.`,
		Example: "  atoll volume export-diff disk1@tue --from-snap mon tue.diff\n  atoll volume export-diff disk1@mon - | ssh there rbd import-diff - disk1",
		Args:    f.args(1, "NAME[@VERSION] and a file (or -)"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.spec(args[0])
			if err == nil {
				err = f.compressByName()
			}
			if err != nil {
				return err
			}
			var res transfer.Result
			var salvaged transfer.Salvaged
			err = a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
				m := &Image{C: c, Name: s.Name, Conns: t.Conns}
				d := d
				if d.From, err = m.streamNameOf(ctx, d.From); err == nil {
					d.To, err = m.streamNameOf(ctx, stateName(s.Version))
				}
				if err != nil {
					return DidYouMean(ctx, c, s.String(), f.noDirectory(err))
				}
				p := a.NewProgress(s.Name, 0)
				err = a.Write(f, func(w io.Writer) (err error) {
					res, err = transfer.ExportDiff(ctx, f.source(m, &salvaged), d, w, transfer.ExportOptions{Concurrency: t.Concurrency, Progress: p.Reach})
					return err
				})
				p.Done()
				return DidYouMean(ctx, c, s.String(), f.noDirectory(err))
			})
			if err != nil {
				return err
			}
			return a.exported(s, f.Path, diskimage.Format{}, res, salvaged.Lost())
		},
	}
	t.add(cmd)
	f.addForExport(cmd)
	snap.add(cmd)
	cmd.Flags().StringVar(&d.From, "from-snap", "", "version that the diff starts from (default: an empty volume)")
	alsoFrom(cmd)
	cmd.Flags().BoolVar(&d.WholeObject, "whole-object", false, "export each changed 4 MiB object in full")
	return cmd
}

// streamNameOf turns a version as users name it (last, a number…) into its name
// in rbd's streams. "" stays "".
func (m *Image) streamNameOf(ctx context.Context, version string) (string, error) {
	if version == "" {
		return "", nil
	}
	r, err := m.List(ctx)
	if err != nil {
		return "", err
	}
	if v := FindSnap(r, version); v != nil {
		return SnapName(v), nil
	}
	return version, nil // whoever looks for it says that it is not there
}

func (a *App) volumeImportDiff() *cobra.Command {
	var t TransferFlags
	var path, name string
	var force bool
	cmd := &cobra.Command{
		Use:   "import-diff FILE NAME",
		Short: "Apply a diff to a volume; - reads standard input",
		Long: `Apply a diff from Atoll's or rbd's "export-diff" to a volume. The import is
atomic: a damaged or truncated diff changes nothing. The volume must be
unchanged since the version that the diff starts from. The diff may be
compressed with gzip, xz, zstd or bzip2.`,
		Example: "  atoll volume import-diff tue.diff disk1",
		Args:    fileAndName(&path, &name, false, "a file (or -) and a name"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			src, closeSrc, err := a.openUnpacked(cmd.Context(), path)
			if err != nil {
				return err
			}
			defer closeSrc()
			name := volumeName(name)
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				p := a.NewProgress(src.name, max(src.Size, 0))
				m := &Image{C: c, Name: name, Conns: t.Conns}
				res, err := transfer.ImportDiff(ctx, Target{m}, src.Reader, transfer.ImportOptions{
					Concurrency: t.Concurrency, Progress: src.reach(p), InputSize: max(src.Size, 0), Verify: src.finish, Force: force})
				p.End(err)
				if err != nil {
					return DidYouMean(ctx, c, name, err)
				}
				v, err := m.Volume(ctx)
				if err != nil {
					return err
				}
				return a.Show(v, func() { fmt.Fprintf(a.Out, "%s: %s of data%s\n", name, a.Size(res.Data), becomes(name, res.To)) })
			})
		},
	}
	t.add(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "apply the diff even if the volume changed since the start version")
	cmd.Flags().StringVar(&path, "path", "", "file path, instead of FILE")
	cmd.Flags().StringVar(&name, "image", "", "volume name, instead of NAME")
	return cmd
}

func becomes(name, version string) string {
	if version == "" {
		return ""
	}
	return ", now " + name + "@" + KeptName(version)
}

func (a *App) volumeMergeDiff() *cobra.Command {
	var f FileFlags
	cmd := &cobra.Command{
		Use:     "merge-diff FIRST SECOND FILE",
		Short:   "Merge two consecutive diffs into one",
		Example: "  atoll volume merge-diff mon-tue.diff tue-wed.diff mon-wed.diff",
		Args:    f.args(2, "two diffs (the first may be -) and a file for the result (or -)"),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := f.compressByName()
			if err == nil {
				err = a.mergeDiffs(cmd.Context(), a.openUnpacked, args[0], args[1], f)
			}
			if err == nil && f.Path != "-" && a.Output == "table" {
				fmt.Fprintf(a.Out, "%s\n", f.Path)
			}
			return err
		},
	}
	f.add(cmd)
	return cmd
}

// MergeDiff merges two files.
func (a *App) MergeDiff(ctx context.Context, one, two string, f FileFlags) error {
	return a.mergeDiffs(ctx, a.OpenSource, one, two, f)
}

func (a *App) mergeDiffs(ctx context.Context, open func(context.Context, string) (Source, func() error, error), one, two string, f FileFlags) error {
	first, closeFirst, err := open(ctx, one)
	if err != nil {
		return err
	}
	defer closeFirst()
	second, closeSecond, err := open(ctx, two)
	if err != nil {
		return err
	}
	defer closeSecond()
	return a.Write(f, func(w io.Writer) error {
		if err := rbdstream.Merge(w, first.Reader, second.Reader); err != nil {
			return err
		}
		return errors.Join(first.finish(ctx), second.finish(ctx))
	})
}

func (a *App) volumeVerify() *cobra.Command {
	var t TransferFlags
	cmd := &cobra.Command{
		Use:     "verify FILE",
		Short:   "Verify an exported file against its checksums",
		Long:    "Verify a file that was exported with --checksum against FILE.crc32c.",
		Example: "  atoll volume export disk1 disk1.img --checksum\n  atoll volume verify disk1.img",
		Args:    exactArgs(1, "a file"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := transfer.VerifyFile(cmd.Context(), args[0], t.Concurrency); err != nil {
				return err
			}
			if a.Output == "table" {
				fmt.Fprintf(a.Out, "%s matches its checksums\n", args[0])
			}
			return nil
		},
	}
	cmd.Flags().IntVar(&t.Concurrency, "concurrency", 10, "reads in flight")
	return cmd
}
