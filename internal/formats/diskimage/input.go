package diskimage

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxLayers is how many compressions may be wrapped around each other.
const maxLayers = 3

// Input is a file or a stream with its compression removed.
type Input struct {
	// Reader reads the uncompressed bytes. For a file without compression it is the caller's own.
	io.Reader
	// Size is the number of those bytes, or -1 if it is unknown.
	Size int64
	// Format is what was found: the outermost compression and, after Open, the container.
	Format Format
	// DiskSize is the size of the disk in a qcow2 image, and otherwise 0.
	DiskSize int64

	file     io.ReaderAt // file is nil if the input can only be read sequentially.
	head     window
	layers   []Compression
	consumed atomic.Int64
}

// Unpack removes any compression from r, which has size bytes, or -1 if that is not known. An r of
// known size that is an io.ReaderAt must be at its start.
func Unpack(r io.Reader, size int64) (*Input, error) { return unpack(r, size, maxLayers, false) }

// unpack removes up to limit layers of compression. More are an error, unless keepRest is set.
func unpack(r io.Reader, size int64, limit int, keepRest bool) (*Input, error) {
	in := &Input{Reader: r, Size: size}
	if file, ok := r.(io.ReaderAt); ok && size >= 0 {
		in.file = file
	} else {
		in.Reader = countingReader{r, &in.consumed}
	}
	for {
		if err := in.readHead(); err != nil {
			return nil, err
		}
		c := detectCompression(in.head)
		switch {
		case c == "" || len(in.layers) == limit && keepRest:
			return in, nil
		case len(in.layers) == limit:
			return nil, fmt.Errorf("more than %d layers of compression: %w", limit, atoll.ErrTooLarge)
		case in.file != nil:
			in.Reader = countingReader{r, &in.consumed}
		}
		d, err := newDecompressor(c, in.Reader)
		if err != nil {
			return nil, err
		}
		in.layers = append(in.layers, c)
		in.Reader, in.Size, in.file, in.Format.Compression = d, -1, nil, in.layers[0]
	}
}

// readHead looks at the first bytes without consuming them.
func (in *Input) readHead() (err error) {
	if in.file != nil {
		in.head = make(window, min(in.Size, headSize))
		return readFull(in.file, in.head, 0)
	}
	buffered := bufio.NewReaderSize(in.Reader, headSize)
	head, err := buffered.Peek(headSize)
	in.Reader, in.head = buffered, append(window(nil), head...)
	if err == io.EOF {
		return nil
	}
	return err
}

// Open is Unpack for a disk image: it also finds the container, and fails unless the image is what
// want requests. A request for Raw takes any bytes, after removing only the compression that it
// names.
func Open(r io.Reader, size int64, want Format) (*Input, error) {
	if want.Literal() {
		return &Input{Reader: r, Size: size, Format: want}, nil
	}
	limit := maxLayers
	if want.Container == Raw {
		limit = 1
	}
	if file, ok := r.(io.ReaderAt); ok && size >= footerSize && want == (Format{}) {
		if err := checkFooter(file, size); err != nil { // This comes first because a DMG may start like bzip2.
			return nil, err
		}
	}
	in, err := unpack(r, size, limit, want.Container == Raw)
	if err != nil {
		return nil, err
	}
	if want.Compression != "" && want.Compression != in.Format.Compression {
		return nil, fmt.Errorf("it is not compressed with %s: %w", want.Compression.Program(), atoll.ErrInvalid)
	}
	in.Format.Container = Raw
	if want.Container == Raw {
		return in, nil
	}
	if err := in.identify(); err != nil {
		return nil, err
	}
	if want.Container != "" && want.Container != in.Format.Container {
		return nil, fmt.Errorf("its format is %s, not %s: %w", in.Format.Container, want.Container, atoll.ErrInvalid)
	}
	return in, nil
}

// LooksRaw reports whether Open would take the bytes of a disk for a raw image.
func LooksRaw(ctx context.Context, disk Disk) (bool, error) {
	head, footer := make(window, min(disk.Size(), headSize)), make(window, min(disk.Size(), footerSize))
	if len(head) == 0 {
		return true, nil
	}
	if err := errors.Join(disk.ReadAt(ctx, head, 0), disk.ReadAt(ctx, footer, disk.Size()-int64(len(footer)))); err != nil {
		return false, err
	}
	return detectCompression(head) == "" && detectContainer(head) == Raw && !cutInMagic(head) &&
		foreignImage(head) == nil && foreignFile(head) == nil && foreignFooter(footer) == nil, nil
}

// identify finds the container, and refuses what the first bytes show to be unreadable.
func (in *Input) identify() error {
	switch in.Format.Container = detectContainer(in.head); in.Format.Container {
	case RBD:
		return nil
	case QCOW2:
		h, err := parseHeader(in.head)
		if foreign, ok := err.(*ForeignError); ok {
			return in.refuse(foreign)
		}
		if err == nil {
			in.DiskSize = int64(h.Size)
		}
		return err
	}
	if cutInMagic(in.head) {
		return damaged("image", "the input ends after %d bytes", len(in.head))
	}
	foreign := cmp.Or(foreignImage(in.head), foreignFile(in.head))
	if foreign != nil {
		return in.refuse(foreign)
	}
	if in.file == nil {
		in.Reader = &footerReader{in: in, r: in.Reader}
	}
	return nil
}

func (in *Input) refuse(foreign *ForeignError) error {
	foreign.Layers = in.layers
	return foreign
}

// Consumed returns how many bytes of a compressed file or of a stream have been read. It may be
// called concurrently.
func (in *Input) Consumed() int64 { return in.consumed.Load() }

// Finish reads compressed input to its end, where its checksum is. A reader of a format with an end
// mark calls it before it commits anything.
func (in *Input) Finish(ctx context.Context) error {
	for len(in.layers) > 0 && ctx.Err() == nil {
		if _, err := io.CopyN(io.Discard, in.Reader, bufferSize); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// checkFooter refuses a file that ends like a foreign image. The last bytes of qcow2 and rbd files
// belong to the disk in them.
func checkFooter(file io.ReaderAt, size int64) error {
	head, footer := make(window, footerSize), make(window, footerSize)
	if err := readFull(file, head, 0); err != nil || detectContainer(head) != Raw {
		return err
	}
	if err := readFull(file, footer, size-footerSize); err != nil {
		return err
	}
	if foreign := foreignFooter(footer); foreign != nil && foreignImage(head) == nil && foreignFile(head) == nil {
		return foreign
	}
	return nil
}

// footerReader fails at the end of a stream that ends like a foreign image.
type footerReader struct {
	in   *Input
	r    io.Reader
	last window // last holds up to footerSize of the latest bytes.
}

// Read implements io.Reader.
func (f *footerReader) Read(p []byte) (int, error) {
	n, err := f.r.Read(p)
	f.last = append(f.last, p[max(0, n-footerSize):n]...)
	f.last = f.last[:copy(f.last, f.last[max(0, len(f.last)-footerSize):])]
	if err == io.EOF {
		if foreign := foreignFooter(f.last); foreign != nil {
			return n, f.in.refuse(foreign)
		}
	}
	return n, err
}

// countingReader adds the bytes that it reads to a counter.
type countingReader struct {
	r     io.Reader
	count *atomic.Int64
}

// Read implements io.Reader.
func (c countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.count.Add(int64(n))
	return n, err
}

// readFull fills p from a part of the file that its size promises.
func readFull(file io.ReaderAt, p []byte, off int64) error {
	n, err := file.ReadAt(p, off)
	switch {
	case n == len(p):
		return nil
	case err == io.EOF:
		return fmt.Errorf("the file became shorter while it was read: %w", atoll.ErrInvalid)
	}
	return err
}
