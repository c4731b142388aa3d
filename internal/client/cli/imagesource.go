package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/transfer"
	"github.com/atollstore/atoll/internal/formats/diskimage"
)

// decoding describes how a Source's file is decoded. The zero value means no decoding.
type decoding struct {
	input    *diskimage.Input
	fileSize int64                // fileSize is -1 for a pipe.
	disk     *diskimage.QCOW2Disk // If set, disk is read instead of the Source's Reader.
}

// decoded returns a Source that reads from in, the decoded form of s.
func (s Source) decoded(in *diskimage.Input) Source {
	return Source{Reader: in.Reader, name: s.name, Size: in.Size, decoding: decoding{input: in, fileSize: s.Size}}
}

// unpacked returns the source without its compression, if it has any.
func (s Source) unpacked() (Source, error) {
	in, err := diskimage.Unpack(s.Reader, s.Size)
	if err != nil {
		return s, fmt.Errorf("%s: %w", s.name, err)
	}
	return s.decoded(in), nil
}

// openUnpacked is OpenSource for a file that may be compressed.
func (a *App) openUnpacked(ctx context.Context, path string) (Source, func() error, error) {
	src, closeSrc, err := a.OpenSource(ctx, path)
	if err != nil {
		return src, nil, err
	}
	if src, err = src.unpacked(); err != nil {
		return src, nil, errors.Join(err, closeSrc())
	}
	return src, closeSrc, nil
}

// format returns what the source's file was found to be.
func (s Source) format() diskimage.Format {
	if s.input == nil {
		return diskimage.Format{Container: diskimage.Raw}
	}
	return s.input.Format
}

// origin names a format other than raw, for the line that reports an import.
func (s Source) origin() string {
	if s.format().Literal() {
		return ""
	}
	return " from " + s.format().String()
}

// finish verifies the checksum at the end of compressed input.
func (s Source) finish(ctx context.Context) error {
	if s.input == nil {
		return nil
	}
	return s.input.Finish(ctx)
}

// compressedFile reports whether progress is best measured in the bytes of the file: the size of
// what comes out of it is not known.
func (s Source) compressedFile() bool { return s.Size < 0 && s.fileSize > 0 }

// reach returns the progress callback for an rbd stream.
func (s Source) reach(p *client.Progress) func(done, total int64) {
	if s.compressedFile() {
		return func(int64, int64) { p.Reach(s.input.Consumed(), s.fileSize) }
	}
	return p.Reach
}

// copyDisk writes the disk in src to a volume, with progress.
func (im *importer) copyDisk(ctx context.Context, d transfer.Disk, src Source, o transfer.Options) (_ transfer.Result, err error) {
	p := im.NewProgress(src.name, max(src.Size, 0))
	defer func() { p.End(err) }()
	o.Progress = p.Add
	if src.compressedFile() {
		o.Progress = func(int64) { p.Reach(src.input.Consumed(), src.fileSize) }
	}
	if src.disk != nil {
		return transfer.ImportContents(ctx, d, src.disk, o)
	}
	return transfer.Import(ctx, d, src.Reader, src.Size, o)
}

// importFile imports a file or a pipe in whatever format it has.
func (im *importer) importFile(path string, want diskimage.Format) error {
	file, closeFile, err := im.OpenSource(im.cmd.Context(), path)
	if err != nil {
		return err
	}
	defer closeFile()
	if byName := importFormat(want, path); byName != want {
		if want = byName; want.Literal() {
			im.hintIfMisnamed(file)
		}
	}
	src := file
	if !want.Literal() {
		var in *diskimage.Input
		if in, err = diskimage.Open(file.Reader, file.Size, want); err == nil {
			src = file.decoded(in)
		} else {
			err = fmt.Errorf("%s: %w", file.name, err)
		}
	}
	if err == nil && want == (diskimage.Format{}) {
		err = im.checkName(src, path)
	}
	if err == nil {
		err = im.importSource(src)
	}
	var foreign *diskimage.ForeignError
	switch {
	case errors.As(err, &foreign):
		return api.WithHint(err, conversionHint(foreign, path, file.Size >= 0, im.o.Req.Name))
	case errors.Is(err, atoll.ErrExist) && src.format().Container != diskimage.RBD:
		return api.WithHint(err, "choose another name, or --overwrite it")
	}
	return err
}

// checkName compares what was found with what the path promises. The file may be misnamed or have lost its first
// bytes, so a mismatch is an error when the import would overwrite a volume. A device may hold an image, or a disk
// that starts like one, and only the user knows which.
func (im *importer) checkName(src Source, path string) error {
	named, found := diskimage.ParseName(path), src.format()
	if isDevice(path) && src.fileSize > 0 {
		if found.Literal() {
			return nil
		}
		return api.WithHint(fmt.Errorf("%s is a device that starts like %s: %w", src.name, found, atoll.ErrInvalid),
			"say which it is: --format raw or --format "+found.String())
	}
	namedAsImage := named.Container != "" || named.Driver != ""
	misnamed := found.Container == diskimage.Raw && (namedAsImage || found.Literal() && named != (diskimage.Name{}))
	switch {
	case !misnamed || src.Size == 0:
		return nil
	case im.o.overwrite:
		return api.WithHint(fmt.Errorf("%s is %s by its content, but not by its name, so it may be damaged or misnamed: %w", src.name, found, atoll.ErrInvalid),
			"if it is a raw image, add --format "+found.String())
	}
	im.Hint("%s is imported as %s, by its content and despite its name", src.name, found)
	return nil
}

// hintIfMisnamed says so if a file that only its name makes raw could be read as another format.
func (im *importer) hintIfMisnamed(file Source) {
	r, ok := file.Reader.(io.ReaderAt)
	if !ok || file.Size <= 0 {
		return
	}
	if in, err := diskimage.Open(io.NewSectionReader(r, 0, file.Size), file.Size, diskimage.Format{}); err == nil && !in.Format.Literal() {
		im.Hint("%s is imported as raw, as its name says; if it is misnamed, import it with --format %s", file.name, in.Format)
	}
}

func isDevice(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode()&os.ModeDevice != 0
}

func (im *importer) importSource(src Source) error {
	switch src.format().Container {
	case diskimage.RBD:
		if err := im.o.allowsVersions(); err != nil {
			return err
		}
		return im.importImage(src)
	case diskimage.QCOW2:
		disk, err := im.openQCOW2(src)
		if err != nil {
			return err
		}
		defer disk.Close()
		src.disk, src.Size = disk, disk.Size()
		if disk.Snapshots > 0 {
			im.Hint("%s has %s; only its current state is imported", src.name, count(disk.Snapshots, "internal snapshot"))
		}
	}
	v, res, err := im.importRaw(src)
	if err != nil {
		return err
	}
	return im.Show(v, func() {
		fmt.Fprintf(im.Out, "%s: %s imported%s, %s of data%s\n", v.Name, im.Size(res.Bytes), src.origin(), im.Size(res.Data), im.address(v))
	})
}

// allowsVersions refuses the flags that an image with versions cannot obey.
func (o *ImportOptions) allowsVersions() error {
	if o.overwrite || !o.Exact {
		return client.Usagef("an image with versions creates a new volume of its own size; omit --overwrite and --size")
	}
	return nil
}

// openQCOW2 opens the disk in a qcow2 source.
func (im *importer) openQCOW2(src Source) (*diskimage.QCOW2Disk, error) {
	if src.input.NeedsCopy() {
		// The copy takes long, and a pipe cannot be read again.
		if err := im.checkDestination(src.input.DiskSize); err != nil {
			return nil, err
		}
		p := im.NewProgress("unpacking", 0)
		defer p.Done()
		src.input.Reader = progressReader{src.input.Reader, func(int64) { p.Reach(src.input.Consumed(), max(src.fileSize, 0)) }}
	}
	disk, err := src.input.OpenQCOW2(im.cmd.Context())
	if err != nil {
		return nil, fmt.Errorf("%s: %w", src.name, err)
	}
	return disk, nil
}

// checkDestination fails if the server cannot be reached, if the import's name is taken, or if a
// disk of that size will not fit.
func (im *importer) checkDestination(size int64) error {
	return im.Call(im.cmd, func(ctx context.Context, c *api.Client) error {
		limit := im.o.Req.SizeBytes
		v, err := (&Image{C: c, Name: im.o.Req.Name}).Volume(ctx)
		switch {
		case errors.Is(err, atoll.ErrNotExist):
		case err != nil:
			return err
		case !im.o.overwrite:
			return fmt.Errorf("volume %q: %w", im.o.Req.Name, atoll.ErrExist)
		default:
			limit = v.SizeBytes
		}
		if limit != 0 && size > RoundUp(limit) {
			return fmt.Errorf("import %d bytes into a volume of %d: %w", size, RoundUp(limit), atoll.ErrTooLarge)
		}
		return nil
	})
}
