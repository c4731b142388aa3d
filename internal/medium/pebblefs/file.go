package pebblefs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// file is an open file or directory. It implements vfs.File: writes and syncs
// come one at a time, reads at any time.
type file struct {
	fs          *FS
	ino         *inode
	name        string
	read, write bool
	readAt      int64 // for Read
	writeAt     int64 // for Write
	closed      bool
}

var _ vfs.File = (*file)(nil)

const (
	chunkBytes = 1 << 20 // of a file in one write
	flushBytes = 1 << 20 // of a file that wait in memory
)

// Close implements vfs.File. It does not sync.
func (f *file) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return pathError("close", f.name, os.ErrClosed)
	}
	f.closed = true
	ino := f.ino
	if ino.dir {
		return nil
	}
	if ino.opens--; ino.opens > 0 {
		return nil
	}
	if !ino.dirty {
		freeWindow(ino.win)
		ino.win = nil
	}
	f.fs.free(ino)
	return nil
}

// Read implements io.Reader.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.readAt)
	f.readAt += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// source is a part of a read: memory that was copied already, zeros, or blocks.
type source struct {
	at, n int64 // in the file
	ext   extent
	ok    bool // ext holds it; else it is zeros
}

// ReadAt implements io.ReaderAt.
func (f *file) ReadAt(p []byte, off int64) (int, error) {
	if !f.read || f.ino.dir {
		return 0, pathError("read", f.name, os.ErrInvalid)
	}
	if off < 0 {
		return 0, pathError("read", f.name, os.ErrInvalid)
	}
	var list [16]source
	n, sources := f.fs.plan(f.ino, p, off, list[:0])
	ctx, cancel := context.WithTimeout(context.Background(), f.fs.opts.Timeout)
	defer cancel()
	for _, s := range sources {
		if err := f.fs.readRun(ctx, s, p[s.at-off:][:s.n]); err != nil {
			return 0, fmt.Errorf("read file %s at %d: %w", f.name, s.at, err)
		}
	}
	f.fs.progress()
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// plan copies to p what is in memory and lists where the rest is.
func (fs *FS) plan(ino *inode, p []byte, off int64, list []source) (int, []source) {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	end := min(off+int64(len(p)), ino.size)
	for at := off; at < end; {
		mem, next := ino.memory(at)
		if len(mem) > 0 {
			at += int64(copy(p[at-off:end-off], mem))
			continue
		}
		e, ok := ino.run(uint64(at / atoll.BlockSize))
		stop := min(end, next, (int64(e.first)+int64(e.blocks))*atoll.BlockSize)
		list = append(list, source{at, stop - at, e, ok})
		at = stop
	}
	return int(max(end-off, 0)), list
}

// memory returns the bytes from at on that are in memory, or where the next are
// that may be.
func (ino *inode) memory(at int64) (p []byte, next int64) {
	next = 1 << 62
	look := func(from int64, mem []byte) {
		if at >= from && at < from+int64(len(mem)) {
			p = mem[at-from:]
		} else if from > at && len(mem) > 0 {
			next = min(next, from)
		}
	}
	for _, r := range ino.retained {
		look(int64(r.first)*atoll.BlockSize, r.data)
	}
	for _, w := range ino.flying {
		look(int64(w.first)*atoll.BlockSize, w.buf.Bytes())
	}
	look(ino.winAt, ino.win)
	if int64(len(p)) > next-at {
		p = p[:next-at]
	}
	return p, next
}

// readRun fills p from one run of blocks, or with zeros in a hole.
func (fs *FS) readRun(ctx context.Context, s source, p []byte) error {
	if !s.ok {
		clear(p)
		return nil
	}
	return fs.vol.Read(ctx, p, int64(s.ext.page)*atoll.BlockSize+s.at%atoll.BlockSize)
}

// Write implements io.Writer. Data wait in memory until there is much of them,
// or Sync.
func (f *file) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.writeAt)
	f.writeAt += int64(n)
	return n, err
}

// WriteAt implements io.WriterAt.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	if !f.write || off < 0 {
		return 0, pathError("write", f.name, os.ErrInvalid)
	}
	defer f.unlock(f.lock())
	ctx, cancel := f.fs.wait()
	defer cancel()
	if err := f.report(f.put(ctx, p, off)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// lock makes the caller the file's only writer, and returns the argument of unlock.
// Whoever it waits for has a deadline.
func (f *file) lock() (deferred bool) {
	if deferred = f.fs.deferral.on.Load(); deferred {
		f.fs.deferral.hold(1)
	}
	f.ino.writer <- struct{}{}
	return deferred
}

func (f *file) unlock(deferred bool) {
	<-f.ino.writer
	if deferred {
		f.fs.deferral.sem.Release(1)
	}
}

// report returns what Pebble is to hear of an error in writing the file (P3). Lack of
// space for an expendable file does not stop the FS.
func (f *file) report(err error) error {
	if !f.ino.expendable || !errors.Is(err, atoll.ErrNoSpace) && !errors.Is(err, errCancelled) {
		f.fs.failure.set(err)
	}
	if f.ino.expendable {
		return err
	}
	return nil
}

// errCancelled ends a compaction that the index will not wait for.
var errCancelled = fmt.Errorf("compaction cancelled: %w", atoll.ErrClosed)

func (f *file) put(ctx context.Context, p []byte, off int64) error {
	for len(p) > 0 {
		if err := f.position(ctx, off); err != nil {
			return err
		}
		n := f.fs.fill(f.ino, p, off)
		p, off = p[n:], off+int64(n)
		if len(f.ino.win) >= flushBytes {
			if err := f.flush(ctx, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// window is the memory of a file that is written in long pieces.
type window [flushBytes + atoll.BlockSize]byte

// windows holds free windows. Like the pools of buffers it is one for the process.
var windows = sync.Pool{New: func() any { return new(window) }}

func freeWindow(win []byte) {
	if cap(win) == len(window{}) {
		windows.Put((*window)(win[:cap(win)]))
	}
}

// fill copies to the window, which reaches up to off, as much as it may hold.
func (fs *FS) fill(ino *inode, p []byte, off int64) int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	at := int(off - ino.winAt)
	n := min(len(p), max(flushBytes-at, 0)+atoll.BlockSize)
	if to := at + n; to > len(ino.win) {
		if to > flushBytes/16 && cap(ino.win) < len(window{}) { // it will be long: copied once
			ino.win = append(windows.Get().(*window)[:0], ino.win...)
		}
		ino.win = slices.Grow(ino.win, to-len(ino.win))[:to]
	}
	copy(ino.win[at:], p[:n])
	ino.dirty = true
	ino.size = max(ino.size, off+int64(n))
	ino.changed = time.Now()
	return n
}

// position moves the window so that off lies in it or at its end. The window
// begins at a block and holds what the file has of that block.
func (f *file) position(ctx context.Context, off int64) error {
	ino := f.ino
	if end := ino.winAt + int64(len(ino.win)); len(ino.win) > 0 && off >= ino.winAt && off <= end && off < ino.winAt+flushBytes {
		return nil
	}
	if err := f.flush(ctx, true); err != nil {
		return err
	}
	at := off &^ (atoll.BlockSize - 1)
	win := make([]byte, off-at, max(off-at, 4*atoll.BlockSize))
	if err := f.readOld(ctx, win, at); err != nil {
		return err
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	ino.win, ino.winAt, ino.dirty = win, at, false
	return nil
}

// readOld reads what the file holds; zeros beyond its end.
func (f *file) readOld(ctx context.Context, p []byte, at int64) error {
	n, sources := f.fs.plan(f.ino, p, at, nil)
	for _, s := range sources {
		if err := f.fs.readRun(ctx, s, p[s.at-at:][:s.n]); err != nil {
			return fmt.Errorf("read file %s at %d: %w", f.name, s.at, err)
		}
	}
	clear(p[n:])
	return nil
}

// Sync implements vfs.File: all operations on names and the data of this file
// are durable on return.
func (f *file) Sync() error {
	ctx, cancel := f.fs.wait()
	defer cancel()
	if f.ino.dir || !f.write {
		f.fs.commit(ctx)
		return nil
	}
	return f.report(f.sync(ctx))
}

func (f *file) sync(ctx context.Context) error {
	ino := f.ino
	defer f.unlock(f.lock())
	if err := f.flush(ctx, true); err != nil {
		return err
	}
	if err := f.landed(nil); err != nil {
		return err
	}
	f.fs.mu.Lock()
	if ino.size > ino.logged && ino.links > 0 {
		ino.logged = ino.size
		f.fs.queue(op{code: opSize, id: ino.id, size: ino.size})
	}
	f.fs.mu.Unlock()
	f.fs.commit(ctx)
	return f.fs.Err()
}

// landed waits until pieces of the file that p overlaps, or all if p is nil, are
// durable. Each has a deadline of its own.
func (f *file) landed(p *piece) error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	for f.ino.failed == nil && slices.ContainsFunc(f.ino.flying, func(o *piece) bool {
		return p == nil || p.first < o.first+uint64(o.blocks()) && o.first < p.first+uint64(p.blocks())
	}) {
		f.fs.mu.landed.Wait()
	}
	return f.ino.failed
}

// piece is a part of a file, in whole blocks, on its way to the volume.
type piece struct {
	first uint64
	buf   *host.Buffer
}

func (p *piece) blocks() int { return len(p.buf.Bytes()) / atoll.BlockSize }

// flush writes the window to the volume: all of it, or whole blocks only, which
// may still be on their way on return. What is left of the last block stays in the
// window. The writer's place is held.
func (f *file) flush(ctx context.Context, all bool) error {
	ino := f.ino
	if !ino.dirty {
		return nil
	}
	if all {
		if err := f.completeBlock(ctx); err != nil {
			return err
		}
	}
	n := len(ino.win)
	if !all {
		n -= n % atoll.BlockSize
	}
	for at := 0; at < n; at += chunkBytes {
		to := min(n, at+chunkBytes)
		p := &piece{first: uint64(ino.winAt+int64(at)) / atoll.BlockSize, buf: host.Alloc((to - at + atoll.BlockSize - 1) &^ (atoll.BlockSize - 1))}
		clear(p.buf.Bytes()[copy(p.buf.Bytes(), ino.win[at:to]):])
		if err := f.send(ctx, p, all && to == n); err != nil {
			return err
		}
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	whole := n - n%atoll.BlockSize
	if old := ino.win; all && cap(old) == len(window{}) { // a log stays open, and may be idle for long
		ino.win = append(make([]byte, 0, 4*atoll.BlockSize), old[whole:]...)
		freeWindow(old)
	} else {
		ino.win = append(old[:0], old[whole:]...)
	}
	ino.winAt += int64(whole)
	ino.dirty = !all && len(ino.win) > 0
	return nil
}

// completeBlock adds to a window that ends within the file what its last block
// holds beyond.
func (f *file) completeBlock(ctx context.Context) error {
	ino := f.ino
	end := ino.winAt + int64(len(ino.win))
	more := min(-end&(atoll.BlockSize-1), ino.size-end)
	if more <= 0 {
		return nil
	}
	rest := make([]byte, more)
	if err := f.readOld(ctx, rest, end); err != nil {
		return err
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	ino.win = append(ino.win, rest...)
	return nil
}

// send gives a piece its place and writes it: at once, or in the background. A piece
// that does not reach the volume is retained, unless the file is expendable.
func (f *file) send(ctx context.Context, p *piece, wait bool) error {
	fs, ino := f.fs, f.ino
	if err := f.landed(p); err != nil {
		return f.finish(p, err)
	}
	if ino.expendable && fs.closing.Load() {
		return f.finish(p, errCancelled)
	}
	if fs.inMemory() {
		return f.finish(p, errInMemory)
	}
	hot := ino.hot
	runs, err := fs.place(ino, p.first, p.blocks(), hot)
	if err != nil {
		return f.finish(p, err)
	}
	if wait {
		return f.finish(p, fs.writeRuns(ctx, p.buf, p.buf.Bytes(), runs, hot))
	}
	if err := acquire(ctx, fs.slots); err != nil {
		return f.finish(p, err)
	}
	fs.mu.Lock()
	ino.flying = append(ino.flying, p)
	fs.mu.Unlock()
	fs.wg.Go(func() {
		ctx, cancel := fs.wait()
		defer cancel()
		err := fs.writeRuns(ctx, p.buf, p.buf.Bytes(), runs, hot)
		<-fs.slots
		_ = f.finish(p, err) // the file's next write or sync returns it
	})
	return nil
}

// errInMemory is the outcome of a piece that was not sent to the volume.
var errInMemory = fmt.Errorf("the index is not writing: %w", errCancelled)

// finish takes the outcome of writing a piece, and returns it if the file is expendable.
func (f *file) finish(p *piece, err error) error {
	fs, ino := f.fs, f.ino
	if err != errInMemory {
		_ = f.report(err) // before anyone sees that the piece has landed
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if err != nil && ino.expendable {
		ino.failed = err
	} else if err != nil {
		ino.retain(p)
	}
	ino.flying = slices.DeleteFunc(ino.flying, func(o *piece) bool { return o == p })
	p.buf.Release()
	fs.free(ino)
	fs.mu.landed.Broadcast()
	return ino.failed
}

// writeRuns makes data, which lie in buf unless that is nil, durable in the runs. hot marks those of a write-ahead log.
func (fs *FS) writeRuns(ctx context.Context, buf *host.Buffer, data []byte, runs []extent, hot bool) error {
	write := fs.write
	if hot {
		write = fs.writeLog
	}
	for _, e := range runs {
		n := int(e.blocks) * atoll.BlockSize
		if err := fs.Err(); err != nil {
			return err
		}
		if err := write(ctx, buf, data[:n], int64(e.page)*atoll.BlockSize); err != nil {
			return fmt.Errorf("write file: %w", err)
		}
		data = data[n:]
	}
	return nil
}

// place returns where blocks of a file are in the volume, and gives it runs for
// those that have no place yet.
func (fs *FS) place(ino *inode, first uint64, blocks int, hot bool) (runs []extent, err error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for end := first + uint64(blocks); first < end; {
		e, ok := ino.run(first)
		if !ok {
			if e, err = fs.extend(ino, e, int64(end-first), hot); err != nil {
				return nil, err
			}
		}
		e = e.cut(first, min(end, e.first+uint64(e.blocks)))
		runs = append(runs, e)
		first += uint64(e.blocks)
	}
	return runs, nil
}

// extend gives a file a run in a hole, of want blocks if there is one, and more if
// the file is long. fs.mu is held.
func (fs *FS) extend(ino *inode, hole extent, want int64, hot bool) (extent, error) {
	n := max(want*atoll.BlockSize, int64(hole.first)*atoll.BlockSize)
	if hot {
		n = logRun
	}
	n = min((n+unit-1)&^(unit-1), maxRun)
	s, err := fs.mu.room.take(n)
	if err != nil {
		return hole, err
	}
	e := extent{first: hole.first, blocks: uint32(min((s.to-s.from)/atoll.BlockSize, int64(hole.blocks))), page: uint64(s.from / atoll.BlockSize)}
	fs.mu.room.give(span{s.from + int64(e.blocks)*atoll.BlockSize, s.to})
	ino.add(e)
	if ino.links == 0 {
		return e, nil
	}
	fs.queue(op{code: opExtent, id: ino.id, ext: e})
	if hot {
		ino.logged = int64(e.first+uint64(e.blocks)) * atoll.BlockSize
		fs.queue(op{code: opSize, id: ino.id, size: ino.logged})
	}
	return e, nil
}

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.Sync() }

// SyncTo implements vfs.File. It queues nothing: full windows go to the volume
// anyway.
func (f *file) SyncTo(int64) (fullSync bool, err error) { return false, nil }

// Preallocate implements vfs.File. There is nothing to allocate.
func (f *file) Preallocate(_, _ int64) error { return nil }

// Prefetch implements vfs.File.
func (f *file) Prefetch(_, _ int64) error { return nil }

// Fd implements vfs.File.
func (f *file) Fd() uintptr { return vfs.InvalidFd }

// Stat implements vfs.File.
func (f *file) Stat() (vfs.FileInfo, error) {
	f.fs.mu.RLock()
	defer f.fs.mu.RUnlock()
	return info{f.name, f.ino.size, f.ino.changed, f.ino.dir}, nil
}
