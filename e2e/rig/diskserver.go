package rig

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	diskEnv    = "ATOLL_RIG_DISK" // This variable is set in a process that serves a disk.
	blockBytes = 4096
	trackBytes = 256 << 10 // A request that skips at most this much needs no seek.
)

// ServeDisk serves a disk and exits, if NewDisk has started this process. Otherwise it returns.
// Call it first in main or TestMain.
func ServeDisk() {
	if os.Getenv(diskEnv) == "" {
		return
	}
	if err := serveDisk(); err != nil {
		fmt.Fprintln(os.Stderr, "serve a modelled disk:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// serveDisk uses the two files that startDisk passes.
func serveDisk() error {
	d, err := mapDisk(4)
	if err != nil {
		return err
	}
	file := &diskFile{
		RawFileSystem: fuse.NewDefaultRawFileSystem(),
		disk:          d,
		words:         make([]uint64, d.size/blockBytes),
		blocks:        map[int64][]byte{},
	}
	server, err := fuse.NewServer(file, "/dev/fd/3", &fuse.MountOptions{MaxWrite: 1 << 20, DisableSplice: true})
	if err != nil {
		return err
	}
	server.Serve()
	return nil
}

// diskFile is the file under a loop device, which reads and writes whole blocks within its size.
type diskFile struct {
	fuse.RawFileSystem
	disk *Disk

	mu     sync.Mutex       // A request holds mu for as long as it takes.
	words  []uint64         // A block that repeats one word is kept as that word, so gigabytes fit.
	blocks map[int64][]byte // All other blocks are kept here.
	head   int64            // The last request ended here.
	owed   time.Duration    // This much of the requests' time has not been slept yet.
}

// GetAttr implements fuse.RawFileSystem.
func (f *diskFile) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = fuse.Attr{Mode: unix.S_IFREG | 0o600, Nlink: 1, Size: uint64(f.disk.size)}
	out.SetTimeout(time.Hour)
	return fuse.OK
}

// Open implements fuse.RawFileSystem.
func (f *diskFile) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO
	return fuse.OK
}

// Read implements fuse.RawFileSystem.
func (f *diskFile) Read(_ <-chan struct{}, in *fuse.ReadIn, p []byte) (fuse.ReadResult, fuse.Status) {
	p = p[:in.Size]
	f.disk.ReadBytes.Add(int64(len(p)))
	return fuse.ReadResultData(p), f.transfer(int64(in.Offset), p, func(number int64, block []byte) {
		if copy(block, f.blocks[number]) == 0 {
			repeatWord(block, f.words[number])
		}
	})
}

// Write implements fuse.RawFileSystem.
func (f *diskFile) Write(_ <-chan struct{}, in *fuse.WriteIn, p []byte) (uint32, fuse.Status) {
	f.disk.WrittenBytes.Add(int64(len(p)))
	return uint32(len(p)), f.transfer(int64(in.Offset), p, func(number int64, block []byte) {
		word, repeated := repeatedWord(block)
		if repeated {
			f.words[number] = word
			delete(f.blocks, number)
		} else {
			f.blocks[number] = append(f.blocks[number][:0], block...)
		}
	})
}

// Fsync implements fuse.RawFileSystem.
func (f *diskFile) Fsync(<-chan struct{}, *fuse.FsyncIn) fuse.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.disk.Flushes.Add(1)
	f.take(f.disk.model.Flush, time.Now())
	return fuse.OK
}

// transfer calls fn for each block of a request, and takes the request's time.
func (f *diskFile) transfer(off int64, p []byte, fn func(number int64, block []byte)) fuse.Status {
	size := int64(len(p))
	if off%blockBytes != 0 || size%blockBytes != 0 || off+size > f.disk.size {
		return fuse.EINVAL
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	begun := time.Now()
	for at := int64(0); at < size; at += blockBytes {
		fn((off+at)/blockBytes, p[at:at+blockBytes])
	}
	cost := time.Duration(size * int64(time.Second) / f.disk.model.BytesPerSecond)
	if off < f.head || off > f.head+trackBytes {
		f.disk.Seeks.Add(1)
		cost += f.disk.model.Seek
	}
	f.head = off + size
	f.take(cost, begun)
	return fuse.OK
}

// take lets a request last for cost. Sleep is coarse, so later requests make up for its error.
func (f *diskFile) take(cost time.Duration, begun time.Time) {
	const minSleep, maxCredit = time.Millisecond, 5 * time.Millisecond
	if f.disk.fast.Load() {
		return
	}
	stall := time.Duration(f.disk.stall.Swap(0))
	if stall > 0 {
		f.disk.Stalls.Add(1)
	}
	f.owed += cost + stall
	if f.owed > minSleep {
		<-time.After(f.owed - time.Since(begun)) // A disk's request cannot be canceled.
	}
	f.owed = max(f.owed-time.Since(begun), -maxCredit)
}

func repeatWord(block []byte, word uint64) {
	binary.LittleEndian.PutUint64(block, word)
	for n := 8; n < len(block); n *= 2 {
		copy(block[n:], block[:n])
	}
}

func repeatedWord(block []byte) (word uint64, repeated bool) {
	return binary.LittleEndian.Uint64(block), bytes.Equal(block[8:], block[:len(block)-8])
}
