package diskimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
	"github.com/lima-vm/go-qcow2reader/image/qcow2"
	"github.com/lima-vm/go-qcow2reader/log"
)

// QCOW2Disk is the disk in a qcow2 image. All methods but Close may be called concurrently.
type QCOW2Disk struct {
	// Snapshots is the number of the image's internal snapshots, which are not read.
	Snapshots int

	image       *qcow2.Qcow2
	clusterSize int64
	data        runs
	spool       *spool // spool is nil if the input is read in place.
}

// NeedsCopy reports whether OpenQCOW2 will copy the input to a temporary file.
func (in *Input) NeedsCopy() bool { return in.Format.Container == QCOW2 && in.file == nil }

// OpenQCOW2 checks the tables of a qcow2 image and opens its disk. A qcow2 image cannot be read in
// order, so a stream or a compressed file is first copied to a temporary file.
func (in *Input) OpenQCOW2(ctx context.Context) (*QCOW2Disk, error) {
	h, err := parseHeader(in.head)
	if err != nil {
		return nil, err
	}
	d := &QCOW2Disk{Snapshots: int(h.NbSnapshots), clusterSize: h.clusterSize()}
	check := tableCheck{header: h, file: in.file, fileSize: in.Size}
	if in.file == nil {
		if d.spool, err = newSpool(ctx, in.Reader); err != nil {
			return nil, err
		}
		check.file, check.fileSize = d.spool, d.spool.size
	}
	if err := check.run(ctx); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	configureLibrary()
	h.BackingFileOffset, h.NbSnapshots = 0, 0
	d.data = check.data
	if d.image, err = qcow2.Open(&checkedFile{check.file, h.encode(), h.clusterSize()}, nil); err == nil {
		err = d.image.Readable()
	}
	if err != nil {
		return nil, errors.Join(damagedQCOW2("%v", err), d.Close())
	}
	return d, nil
}

// Size returns the size of the disk.
func (d *QCOW2Disk) Size() int64 { return d.image.Size() }

// ReadAt fills p from offset off; the range lies within the disk.
func (d *QCOW2Disk) ReadAt(_ context.Context, p []byte, off int64) error {
	n, err := d.image.ReadAt(p, off)
	var unreadable *fs.PathError
	switch {
	case n == len(p) && (err == nil || err == io.EOF): // a wrapped io.EOF is the end of the file, not of the disk
		return nil
	case errors.As(err, &unreadable):
		return unreadable
	}
	return damagedQCOW2("at offset %d of the disk: %v", off+int64(n), err)
}

// Holes calls fn for consecutive ranges of the n bytes from off on, until it returns false.
func (d *QCOW2Disk) Holes(_ context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	end := off + n
	emit := func(to int64, hole bool) bool {
		length := min(to, end) - off
		off += max(length, 0)
		return (length <= 0 || fn(length, hole)) && off < end
	}
	for _, r := range d.data.from(off / d.clusterSize) {
		if !emit(r.first*d.clusterSize, true) || !emit(r.end*d.clusterSize, false) {
			return nil
		}
	}
	emit(end, true)
	return nil
}

// Close removes the temporary file, if there is one.
func (d *QCOW2Disk) Close() error {
	if d.spool == nil {
		return nil
	}
	return d.spool.remove()
}

// checkedFile shows the library the header that was checked, even if the file changes meanwhile.
type checkedFile struct {
	file        io.ReaderAt
	header      []byte
	clusterSize int64
}

// ReadAt implements io.ReaderAt.
func (f *checkedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.file.ReadAt(p, off)
	if off >= 0 && off < int64(len(f.header)) {
		copy(p[:n], f.header[off:])
	}
	return n, err
}

// configureLibrary sets the library's process-wide options. It has no decompressor for zstd, and
// with its own for deflate it decodes a cluster again for each 32 KiB of it.
var configureLibrary = sync.OnceFunc(func() {
	log.SetWarnFunc(nil)
	qcow2.SetDecompressor(qcow2.CompressionTypeZlib, clusterDecompressor((*clusterDecoder).inflate))
	qcow2.SetDecompressor(qcow2.CompressionTypeZstd, clusterDecompressor((*clusterDecoder).unzstd))
})

// clusterDecompressor returns a decompressor for the library that decodes a whole cluster at once.
func clusterDecompressor(decode func(*clusterDecoder, io.Reader) error) qcow2.Decompressor {
	pool := &sync.Pool{}
	return func(r io.Reader) (io.ReadCloser, error) {
		var outer io.ReaderAt
		if section, ok := r.(*io.SectionReader); ok {
			outer, _, _ = section.Outer()
		}
		file, ok := outer.(*checkedFile)
		if !ok {
			return nil, fmt.Errorf("a cluster comes from a %T, which does not report its size", r)
		}
		d, _ := pool.Get().(*clusterDecoder)
		if d == nil || int64(len(d.cluster)) != file.clusterSize {
			d = &clusterDecoder{pool: pool, cluster: make([]byte, file.clusterSize)}
		}
		if err := decode(d, r); err != nil {
			return nil, err
		}
		d.Reset(d.cluster)
		return d, nil
	}
}

// clusterDecoder decompresses a cluster and then reads it.
type clusterDecoder struct {
	bytes.Reader
	pool    *sync.Pool
	cluster []byte
	deflate io.Reader
	zstd    *zstd.Decoder
}

func (d *clusterDecoder) inflate(r io.Reader) error {
	if d.deflate == nil {
		d.deflate = flate.NewReader(r)
	} else if err := d.deflate.(flate.Resetter).Reset(r, nil); err != nil {
		return err
	}
	if _, err := io.ReadFull(d.deflate, d.cluster); err != nil {
		return err
	}
	// There is no checksum, but most damage changes the length.
	if n, _ := d.deflate.Read(make([]byte, 1)); n > 0 {
		return errors.New("the data are longer than a cluster")
	}
	return nil
}

func (d *clusterDecoder) unzstd(r io.Reader) (err error) {
	if d.zstd == nil {
		d.zstd, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(4<<maxClusterBits))
	} else {
		err = d.zstd.Reset(r)
	}
	if err == nil {
		_, err = io.ReadFull(d.zstd, d.cluster)
	}
	return err
}

// Close implements io.Closer.
func (d *clusterDecoder) Close() error {
	d.pool.Put(d)
	return nil
}
