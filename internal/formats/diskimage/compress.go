package diskimage

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// maxWindow bounds the history that xz or zstd data may ask the reader to keep in memory.
	maxWindow = 512 << 20
	// bufferSize is how much of a compressed stream is read or written in one call.
	bufferSize = 256 << 10
)

// Compress lets write produce a stream, and writes it compressed to w. If write fails, the stream
// stays unfinished, so that a reader at the other end of a pipe does not take it for whole.
func Compress(w io.Writer, c Compression, write func(io.Writer) error) error {
	buffered := bufio.NewWriterSize(w, bufferSize)
	var encoder interface {
		io.WriteCloser
		Reset(io.Writer)
	}
	switch c {
	case "":
		return write(w)
	case Gzip:
		encoder = gzip.NewWriter(buffered)
	case Zstd:
		var err error
		if encoder, err = zstd.NewWriter(buffered); err != nil {
			return err
		}
	default:
		return fmt.Errorf("compress with %s: %w", c.Program(), atoll.ErrUnsupported)
	}
	defer encoder.Reset(io.Discard) // Reset waits for the encoder's goroutines.
	if err := write(encoder); err != nil {
		return err
	}
	if err := encoder.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// decompressor reads one layer of compression. Only a stream that is whole ends with io.EOF: the
// libraries' io.ErrUnexpectedEOF would pass for the end of the image with io.ReadFull.
type decompressor struct {
	compression Compression
	source      *watchedReader
	decoder     io.Reader
	err         error // Once err is set, every Read returns it.
}

func newDecompressor(c Compression, r io.Reader) (*decompressor, error) {
	d := &decompressor{compression: c, source: &watchedReader{r: r}}
	buffered := bufio.NewReaderSize(d.source, bufferSize)
	var err error
	switch c {
	case Gzip:
		d.decoder, err = newGzipReader(buffered)
	case XZ:
		d.decoder, err = xz.NewReader(buffered, maxWindow)
	case Zstd: // Without concurrency, the decoder starts no goroutine and needs no Close.
		d.decoder, err = zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	case Bzip2:
		d.decoder = bzip2.NewReader(buffered)
	}
	if err != nil {
		return nil, d.explain(err)
	}
	return d, nil
}

// Read implements io.Reader.
func (d *decompressor) Read(p []byte) (n int, err error) {
	if d.err != nil {
		return 0, d.err
	}
	if n, err = d.decoder.Read(p); err != nil && (err != io.EOF || d.source.err != nil) {
		err = d.explain(err)
	}
	d.err = err
	return n, err
}

// explain distinguishes a read error from damage in the input.
func (d *decompressor) explain(err error) error {
	program := d.compression.Program()
	switch {
	case d.source.err != nil:
		return d.source.err
	case errors.Is(err, xz.ErrMemlimit), errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		unpack := program + " -dc"
		if d.compression == Zstd { // zstd has a lower limit itself.
			unpack += " --long=31"
		}
		return fmt.Errorf("the %s data are damaged, or need a window of more than %d MiB; pipe them through %q: %w",
			program, maxWindow>>20, unpack, atoll.ErrTooLarge)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return damaged(program, "the input ends too soon")
	}
	return damaged(program, "%v", err)
}

// watchedReader remembers the error of its reader, unless that is io.EOF.
type watchedReader struct {
	r   io.Reader
	err error
}

// Read implements io.Reader.
func (w *watchedReader) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	if err != nil && err != io.EOF {
		w.err = err
	}
	return n, err
}

// gzipReader reads the members of a gzip file. Like gzip itself, and unlike the library, it accepts
// zeros after the last, with which tapes and dd pad a file, and OpenWrt's signatures.
type gzipReader struct {
	source *bufio.Reader
	member *gzip.Reader
}

func newGzipReader(source *bufio.Reader) (*gzipReader, error) {
	member, err := gzip.NewReader(source)
	if err != nil {
		return nil, err
	}
	member.Multistream(false)
	return &gzipReader{source, member}, nil
}

// Read implements io.Reader.
func (g *gzipReader) Read(p []byte) (int, error) {
	for {
		n, err := g.member.Read(p)
		if err != io.EOF {
			return n, err
		}
		if err := g.nextMember(); err != nil || n > 0 {
			return n, err
		}
	}
}

// nextMember starts the next member, or returns io.EOF after the last.
func (g *gzipReader) nextMember() error {
	next, err := g.source.Peek(1)
	if err != nil {
		return err
	}
	if next[0] != gzipMagic[0] {
		return g.skipTrailer()
	}
	switch err = g.member.Reset(g.source); err {
	case io.EOF:
		return io.ErrUnexpectedEOF
	case gzip.ErrHeader:
		return errTrailingData
	}
	g.member.Multistream(false)
	return err
}

// errTrailingData refuses what gzip only warns of: it may be a member with a damaged header.
var errTrailingData = errors.New(`other data follow the compressed data; if they are no part of the contents, pipe the file through "gzip -dc"`)

// skipTrailer returns io.EOF if the rest of the file is known not to be part of the contents.
func (g *gzipReader) skipTrailer() error {
	rest, err := g.source.Peek(bufferSize)
	if err == io.EOF && isFirmwareTrailer(rest) {
		return io.EOF
	} else if err != nil && err != io.EOF {
		return err
	}
	for {
		if b, err := g.source.ReadByte(); err != nil {
			return err
		} else if b != 0 {
			return errTrailingData
		}
	}
}

// isFirmwareTrailer reports whether p is only the metadata and signatures that OpenWrt's fwtool appends, perhaps after
// zeros. Each of these blocks ends in 16 bytes: a magic, a checksum, a type, and the block's whole size.
func isFirmwareTrailer(p []byte) bool {
	const footer = 16
	for len(p) >= footer && window(p).has(len(p)-footer, "FWx0") {
		size := int64(binary.BigEndian.Uint32(p[len(p)-4:]))
		if size < footer || size > int64(len(p)) {
			return false
		}
		p = p[:len(p)-int(size)]
	}
	return len(bytes.Trim(p, "\x00")) == 0
}
