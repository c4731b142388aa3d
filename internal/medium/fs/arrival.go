package fs

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A bucket knows a time by which each file had arrived at its path. It is the latest of three: the file's ctime, the
// last rename of a directory above it, and the arrival of the whole file system. So no rename or restore visits files.

// arrivals is what an open bucket knows of that.
type arrivals struct {
	whole   atomic.Int64  // The file system became a bucket, or was restored or cloned, by this time.
	saved   atomic.Bool   // The index has whole.
	renames atomic.Uint64 // This counts the renames of directories.
}

// storedArrival is the value of keyArrival. Every restore takes a version number, and every clone has another
// medium, so neither can pass for the state that wrote the record.
type storedArrival struct {
	time           int64
	medium, number uint64
}

const (
	arrivalVersion = 1
	arrivalSize    = 1 + 3*8
)

func (s storedArrival) encode() []byte {
	le := binary.LittleEndian
	return le.AppendUint64(le.AppendUint64(le.AppendUint64([]byte{arrivalVersion}, uint64(s.time)), s.medium), s.number)
}

func decodeArrival(b []byte) (storedArrival, error) {
	if len(b) != arrivalSize || b[0] != arrivalVersion {
		return storedArrival{}, fmt.Errorf("a bucket's arrival of %d bytes: %w", len(b), atoll.ErrCorrupt)
	}
	le := binary.LittleEndian
	return storedArrival{int64(le.Uint64(b[1:])), le.Uint64(b[9:]), le.Uint64(b[17:])}, nil
}

// loadArrival reads when a bucket arrived. Without a valid record, it has arrived now.
func (f *FS) loadArrival() error {
	v, err := f.index.get([]byte{keyArrival})
	if err == ErrNotExist {
		return nil
	}
	if err != nil {
		return err
	}
	s, err := decodeArrival(v)
	if err != nil {
		return nil
	}
	if f.opts.ReadOnly || s.medium == f.opts.Medium && s.number >= f.vol.State().LastNumber {
		f.arrivals.whole.Store(s.time)
		f.arrivals.saved.Store(true)
	}
	return nil
}

// storeArrival records a bucket's arrival, valid up to a version number. The caller holds the gate.
func (f *FS) storeArrival(number uint64) error {
	if !f.isBucket() {
		return nil
	}
	b := f.index.batch()
	f.putArrival(b, number)
	return b.commit()
}

func (f *FS) putArrival(b *batch, number uint64) {
	b.set([]byte{keyArrival}, storedArrival{f.arrivals.whole.Load(), f.opts.Medium, number}.encode())
	f.arrivals.saved.Store(true) // A failed commit fails the file system.
}

// SaveArrival records when the bucket arrived, unless that has been done. Opening it writes nothing, so until
// this call or the next version each opening counts as its arrival. SyncObjects makes the record durable.
func (c *Client) SaveArrival() error {
	f := c.f
	if f.arrivals.saved.Load() || !f.isBucket() {
		return nil
	}
	if err := f.begin(); err != nil {
		return err
	}
	defer f.end()
	return f.storeArrival(f.vol.State().LastNumber)
}

// noteRename records that a locked inode gets another name. A directory needs a field for that, because its
// ctime also changes with its entries.
func (f *FS) noteRename(in *inode) {
	if in.isDir() && f.isBucket() {
		in.rec.stamp = uint64(time.Now().UnixNano())
		f.arrivals.renames.Add(1)
	}
}

// DirRenames returns a number that changes whenever a bucket's directory is renamed. Target.Allow may call it.
func (c *Client) DirRenames() uint64 { return c.f.arrivals.renames.Load() }

// Arrival returns a time, in nanoseconds, by which all of these directories of a bucket had their present names.
func (c *Client) Arrival(dirs []Attr) (int64, error) {
	latest := c.f.arrivals.whole.Load()
	for _, dir := range dirs {
		o, err := c.Object(dir.Ino)
		if err != nil {
			return 0, err
		}
		latest = max(latest, int64(o.Stamp))
	}
	return latest, nil
}
