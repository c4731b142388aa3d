package pebblefs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// DataStart is the byte from which on a volume is not the index's: it and what is
// behind belong to the kind of medium, if that asks for it.
const DataStart = volume.IndexBytes

// Options are the settings of Open. The zero value will do.
type Options struct {
	// CheckpointBytes is how long the journal may grow before the table is written
	// anew; 0 means 1 MiB. It is at least twice as long as the table.
	CheckpointBytes int64
	// Timeout bounds each operation that waits for the volume; 0 means 15
	// times atoll.RequestTimeout, more than the volume of a file system waits for a lost
	// quorum. vfs.FS knows no contexts.
	Timeout time.Duration
	// Deferred keeps all changes in memory until Prepare, so that opening needs no
	// free space (P5).
	Deferred bool
	// Failed, if not nil, is called with what Err will return. It must not block.
	Failed func(error)
	Log    *slog.Logger
}

// FS is a file system in a volume. It implements vfs.FS; all methods may be called
// concurrently.
type FS struct {
	vol     *volume.Volume
	opts    Options
	log     chan struct{} // room for one: whoever writes the journal
	journal journal
	slots   chan struct{} // pieces on their way that nobody waits for
	kick    chan struct{} // something for run to do
	done    context.Context
	stop    context.CancelFunc
	alive   context.Context // of writes; ended by Abort
	abort   context.CancelFunc
	wg      sync.WaitGroup

	progress func() // progress keeps the context of Open from timing out while Pebble reads.
	failure  *failure
	deferral deferral
	closing  atomic.Bool  // expendable files cannot be written
	squeezed atomic.Int64 // when a write last needed the last reserve, in Unix nanoseconds

	piggyback pageQueue

	mu struct {
		sync.RWMutex // memory work only; guards inodes too
		landed       sync.Cond
		tree         *tree
		pending      []byte   // operations that are not in the journal
		cuts         []int    // where each of them ends
		gone         []*inode // files that lose their last name by them
		room         *room
		trash        []span // to be discarded and given to room
		locks        map[string]bool
		closed       bool
	}
}

var _ vfs.FS = (*FS)(nil)

// Open loads the table of files from a volume, which is new (nothing was ever
// written to its index) or was used by this package. The first DataStart bytes are
// the FS's alone from then on; close the FS before the volume. On a read-only
// volume, as of a version, files can only be read. ErrCorrupt, ErrVersion.
func Open(ctx context.Context, vol *volume.Volume, opts Options) (*FS, error) {
	if opts.CheckpointBytes == 0 {
		opts.CheckpointBytes = 1 << 20
	}
	if opts.Timeout == 0 {
		opts.Timeout = 15 * atoll.RequestTimeout
	}
	if opts.Log == nil {
		opts.Log = slog.New(slog.DiscardHandler)
	}
	fs := &FS{vol: vol, opts: opts, log: make(chan struct{}, 1), slots: make(chan struct{}, 8), kick: make(chan struct{}, 1)}
	fs.progress = stream.ProgressOf(ctx)
	fs.failure = newFailure(opts.Log, opts.Failed)
	fs.deferral.sem = semaphore.NewWeighted(allWriters)
	fs.deferral.on.Store(opts.Deferred && !vol.ReadOnly())
	fs.piggyback.writing = make(chan struct{}, 1)
	fs.mu.locks = map[string]bool{}
	fs.mu.landed.L = &fs.mu.RWMutex
	fs.alive, fs.abort = context.WithCancel(volume.Admitted(context.Background()))
	if err := fs.start(volume.Admitted(ctx)); err != nil {
		fs.abort()
		return nil, fmt.Errorf("open index in volume: %w", err)
	}
	fs.done, fs.stop = context.WithCancel(fs.alive)
	if !vol.ReadOnly() {
		fs.wg.Go(fs.run)
	}
	return fs, nil
}

// start loads what the volume holds, and begins a new table if that is nothing.
func (fs *FS) start(ctx context.Context) error {
	end := min(fs.vol.Size(), DataStart)
	if end < firstFile+unit {
		return fmt.Errorf("volume of %d bytes, want %d or more: %w", end, firstFile+unit, atoll.ErrInvalid)
	}
	err := fs.load(ctx)
	if err != nil {
		return err
	}
	if fs.mu.room, err = newRoom(fs.mu.tree, end); err != nil {
		return err
	}
	if err := fs.trimLogs(ctx); err != nil || fs.vol.ReadOnly() {
		return err
	}
	if fs.journal.generation == 0 && fs.Prepared() {
		if err := fs.writeTable(ctx); err != nil {
			return err
		}
	}
	return fs.findTrash(ctx)
}

// trimLogs finds out how long write-ahead logs are: the table has the room they
// were given (see the package's comment).
func (fs *FS) trimLogs(ctx context.Context) error {
	for _, f := range fs.mu.tree.files() {
		if !isLog(f.names[0]) {
			continue
		}
		size := int64(0)
		for _, e := range f.ino.extents {
			at := int64(e.first) * atoll.BlockSize
			err := fs.vol.Extents(ctx, int64(e.page)*atoll.BlockSize, int64(e.blocks)*atoll.BlockSize, func(n int64, hole bool) bool {
				if at += n; !hole {
					size = at
				}
				return true
			})
			if err != nil {
				return err
			}
		}
		f.ino.size = min(f.ino.size, size)
	}
	return nil
}

// findTrash has room discarded that a crash left written though no file has it.
func (fs *FS) findTrash(ctx context.Context) error {
	free := fs.mu.room.free
	fs.mu.room.free = nil
	for _, f := range free {
		used := int64(0)
		at := f.from
		err := fs.vol.Extents(ctx, f.from, f.to-f.from, func(n int64, hole bool) bool {
			if at += n; !hole {
				used = at
			}
			return true
		})
		if err != nil {
			return err
		}
		if used = (used + unit - 1) &^ (unit - 1); used > f.from {
			fs.mu.trash = append(fs.mu.trash, span{f.from, min(used, f.to)})
			f.from = min(used, f.to)
		}
		fs.mu.room.give(f)
	}
	fs.wake()
	return nil
}

// Err returns why nothing reaches the volume any more, nil while all is well (P3).
// What Pebble answered counts only if it is nil afterwards.
func (fs *FS) Err() error { return fs.failure.err() }

// Abort keeps everything that comes after from the volume: for an owner that has
// lost its lease. Close is still to be called.
func (fs *FS) Abort() {
	fs.failure.set(fmt.Errorf("index: %w", atoll.ErrClosed))
	fs.abort() // what is under way may never end
}

func (fs *FS) wake() {
	select {
	case fs.kick <- struct{}{}:
	default:
	}
}

const (
	// removeDelay is how long a removal waits for a sync to make it durable.
	removeDelay = 100 * time.Millisecond
	// discardRetry is the pause after a discard that failed.
	discardRetry = time.Second
)

// run makes removals durable, and discards what removed files leave.
func (fs *FS) run() {
	var retry <-chan time.Time
	for {
		select {
		case <-fs.done.Done():
			return
		case <-fs.failure.done:
			return
		case <-fs.kick:
		case <-retry:
		}
		fs.commitRemovals()
		if retry = nil; !fs.emptyTrash() {
			retry = time.After(discardRetry)
		}
	}
}

// commitRemovals commits removals that no sync follows, as in an idle index.
func (fs *FS) commitRemovals() {
	fs.mu.RLock()
	none := len(fs.mu.gone) == 0
	fs.mu.RUnlock()
	if none || fs.inMemory() {
		return
	}
	select {
	case <-fs.done.Done():
	case <-time.After(removeDelay):
		ctx, cancel := fs.wait()
		defer cancel()
		fs.commit(ctx)
	}
}

// emptyTrash discards what no file has, and reports whether it got to the end.
func (fs *FS) emptyTrash() bool {
	fs.mu.Lock()
	trash := fs.mu.trash
	fs.mu.trash = nil
	fs.mu.Unlock()
	for i, s := range trash {
		ctx, cancel := fs.wait()
		err := fs.discard(ctx, s)
		cancel()
		fs.mu.Lock()
		if err == nil {
			fs.mu.room.give(s)
		} else {
			fs.mu.trash = append(fs.mu.trash, trash[i:]...)
		}
		fs.mu.Unlock()
		if err != nil {
			return false
		}
	}
	return true
}

func (fs *FS) discard(ctx context.Context, s span) error {
	if fs.Err() != nil {
		return fs.Err()
	}
	return fs.vol.Discard(ctx, s.from, s.to-s.from, true)
}

// letGo frees the blocks of files that are removed for good, when the last reader
// is done.
func (fs *FS) letGo(gone []*inode) {
	if len(gone) == 0 {
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, ino := range gone {
		ino.orphan = true
		fs.free(ino)
	}
}

// free gives up the blocks of a removed file that nobody uses. fs.mu is held.
func (fs *FS) free(ino *inode) {
	if !ino.orphan || ino.opens > 0 || len(ino.flying) > 0 {
		return
	}
	for _, e := range ino.extents {
		fs.mu.trash = append(fs.mu.trash, span{int64(e.page) * atoll.BlockSize, int64(e.page+uint64(e.blocks)) * atoll.BlockSize})
	}
	ino.extents, ino.win = nil, nil
	fs.wake()
}

// Close makes all operations and the data of all files durable, unless the FS was
// aborted or never prepared. Files must be closed before; the volume stays open. It returns what
// Err does.
func (fs *FS) Close(ctx context.Context) error {
	fs.mu.Lock()
	if fs.mu.closed {
		fs.mu.Unlock()
		return nil
	}
	fs.mu.closed = true
	var dirty []*inode
	for _, ino := range fs.mu.tree.byID {
		if ino.dirty || len(ino.flying) > 0 {
			dirty = append(dirty, ino)
		}
	}
	fs.mu.Unlock()
	defer fs.abort()
	defer context.AfterFunc(ctx, fs.Abort)()
	if !fs.vol.ReadOnly() && !fs.inMemory() {
		ctx := volume.Admitted(ctx)
		for _, ino := range dirty {
			f := &file{fs: fs, ino: ino, read: true, write: true}
			_ = f.report(f.sync(ctx)) // Err has what matters
		}
		fs.commit(ctx)
	}
	fs.stop()
	fs.wg.Wait()
	fs.piggyback.close()
	return fs.Err()
}

// wait returns the context of one operation that writes.
func (fs *FS) wait() (context.Context, context.CancelFunc) {
	return context.WithTimeout(fs.alive, fs.opts.Timeout+fs.vol.MaxReplicaWait())
}

// change applies an operation on names and queues it.
func (fs *FS) change(o op) (*inode, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.changeLocked(o)
}

func (fs *FS) changeLocked(o op) (*inode, error) {
	if fs.vol.ReadOnly() {
		return nil, pathError("change", o.name, atoll.ErrReadOnly)
	}
	if o.code == opCreate {
		o.id = fs.mu.tree.next
	}
	gone, err := fs.mu.tree.apply(&o)
	if err != nil {
		return nil, err
	}
	if gone != nil {
		fs.mu.gone = append(fs.mu.gone, gone)
		fs.wake()
	}
	fs.queue(o)
	if o.code == opCreate {
		return fs.mu.tree.byID[o.id], nil
	}
	return nil, nil
}

// spill commits pending operations when there are many.
func (fs *FS) spill(err error) error {
	fs.mu.RLock()
	many := len(fs.mu.pending) > opsBytes
	fs.mu.RUnlock()
	if err != nil || !many {
		return err
	}
	ctx, cancel := fs.wait()
	defer cancel()
	fs.commit(ctx)
	return nil
}

// Create implements vfs.FS.
func (fs *FS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	name = clean(name)
	fs.mu.Lock()
	if d := fs.mu.tree.names[name]; d != nil && d.dir {
		fs.mu.Unlock()
		return nil, pathError("create", name, os.ErrExist)
	}
	ino, err := fs.changeLocked(op{code: opCreate, name: name})
	var f *file
	if err == nil {
		ino.expendable = category == "pebble-compaction"
		f = fs.open(ino, name, true, true)
	}
	fs.mu.Unlock()
	if err := fs.spill(err); err != nil {
		return nil, err
	}
	return f, nil
}

// open returns a new handle. fs.mu is held.
func (fs *FS) open(ino *inode, name string, read, write bool) *file {
	if !ino.dir {
		ino.opens++
	}
	if write {
		ino.hot = isLog(name)
	}
	return &file{fs: fs, ino: ino, name: path.Base(name), read: read, write: write}
}

// isLog tells write-ahead logs by their names.
func isLog(name string) bool { return strings.HasSuffix(name, ".log") }

// Link implements vfs.FS.
func (fs *FS) Link(oldName, newName string) error {
	_, err := fs.change(op{code: opLink, name: clean(oldName), to: clean(newName)})
	return fs.spill(err)
}

// Open implements vfs.FS.
func (fs *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.find("open", name, true, false)
	if err != nil {
		return nil, err
	}
	if slices.Contains(opts, vfs.SequentialReadsOption) {
		return &sequential{file: f}, nil
	}
	return f, nil
}

func (fs *FS) find(what, name string, read, write bool) (*file, error) {
	name = clean(name)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	ino := fs.mu.tree.names[name]
	if ino == nil {
		return nil, pathError(what, name, os.ErrNotExist)
	}
	if ino.dir && write {
		return nil, pathError(what, name, os.ErrInvalid)
	}
	return fs.open(ino, name, read, write), nil
}

// OpenReadWrite implements vfs.FS.
func (fs *FS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	var f vfs.File
	h, err := fs.find("open", name, true, true)
	f = h
	if errors.Is(err, os.ErrNotExist) {
		f, err = fs.Create(name, c)
	}
	if err != nil {
		return nil, err
	}
	for _, o := range opts {
		o.Apply(f)
	}
	return f, nil
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(name string) (vfs.File, error) {
	f, err := fs.find("open", name, false, false)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Remove implements vfs.FS. The blocks of a file that is still open are kept
// until it is closed.
func (fs *FS) Remove(name string) error {
	_, err := fs.change(op{code: opRemove, name: clean(name)})
	return fs.spill(err)
}

// RemoveAll implements vfs.FS.
func (fs *FS) RemoveAll(name string) error {
	name = clean(name)
	fs.mu.Lock()
	err := fs.removeAll(name)
	fs.mu.Unlock()
	return fs.spill(err)
}

func (fs *FS) removeAll(name string) error {
	ino := fs.mu.tree.names[name]
	if ino == nil {
		return nil
	}
	if ino.dir {
		for _, child := range fs.mu.tree.list(name) {
			if err := fs.removeAll(path.Join(name, child)); err != nil {
				return err
			}
		}
		if name == "/" {
			return nil
		}
	}
	_, err := fs.changeLocked(op{code: opRemove, name: name})
	return err
}

// Rename implements vfs.FS. It is atomic.
func (fs *FS) Rename(oldName, newName string) error {
	_, err := fs.change(op{code: opRename, name: clean(oldName), to: clean(newName)})
	return fs.spill(err)
}

// ReuseForWrite implements vfs.FS. Nothing is gained by reusing blocks of a
// volume that is a log, so it makes a new file and removes the old one.
func (fs *FS) ReuseForWrite(oldName, newName string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Remove(oldName); err != nil {
		return nil, err
	}
	return fs.Create(newName, c)
}

// MkdirAll implements vfs.FS.
func (fs *FS) MkdirAll(dir string, _ os.FileMode) error {
	dir = clean(dir)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for i := 1; i <= len(dir); i++ {
		if i < len(dir) && dir[i] != '/' || dir == "/" {
			continue
		}
		ino := fs.mu.tree.names[dir[:i]]
		if ino != nil && !ino.dir {
			return pathError("mkdir", dir[:i], os.ErrExist)
		}
		if ino == nil {
			if _, err := fs.changeLocked(op{code: opMkdir, name: dir[:i]}); err != nil {
				return err
			}
		}
	}
	return nil
}

// Lock implements vfs.FS. The medium has one owner anyway, so the lock is one
// within this process.
func (fs *FS) Lock(name string) (io.Closer, error) {
	name = clean(name)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.mu.locks[name] {
		return nil, pathError("lock", name, atoll.ErrBusy)
	}
	if fs.mu.tree.names[name] == nil {
		if _, err := fs.changeLocked(op{code: opCreate, name: name}); err != nil {
			return nil, err
		}
	}
	fs.mu.locks[name] = true
	return &lock{fs, name}, nil
}

type lock struct {
	fs   *FS
	name string
}

// Close releases the lock.
func (l *lock) Close() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	delete(l.fs.mu.locks, l.name)
	return nil
}

// List implements vfs.FS.
func (fs *FS) List(dir string) ([]string, error) {
	dir = clean(dir)
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	if ino := fs.mu.tree.names[dir]; ino == nil || !ino.dir {
		return nil, pathError("list", dir, os.ErrNotExist)
	}
	return fs.mu.tree.list(dir), nil
}

// Stat implements vfs.FS.
func (fs *FS) Stat(name string) (vfs.FileInfo, error) {
	name = clean(name)
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	ino := fs.mu.tree.names[name]
	if ino == nil {
		return nil, pathError("stat", name, os.ErrNotExist)
	}
	return info{path.Base(name), ino.size, ino.changed, ino.dir}, nil
}

// PathBase implements vfs.FS.
func (fs *FS) PathBase(p string) string { return path.Base(p) }

// PathJoin implements vfs.FS.
func (fs *FS) PathJoin(elem ...string) string { return path.Join(elem...) }

// PathDir implements vfs.FS.
func (fs *FS) PathDir(p string) string { return path.Dir(p) }

// GetDiskUsage implements vfs.FS. The room on the nodes is not known here.
func (fs *FS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{}, vfs.ErrUnsupported
}

// Unwrap implements vfs.FS.
func (fs *FS) Unwrap() vfs.FS { return nil }

// info implements vfs.FileInfo.
type info struct {
	name    string
	size    int64
	changed time.Time
	dir     bool
}

func (i info) Name() string           { return i.name }
func (i info) Size() int64            { return i.size }
func (i info) ModTime() time.Time     { return i.changed }
func (i info) IsDir() bool            { return i.dir }
func (i info) Sys() any               { return nil }
func (i info) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

func (i info) Mode() os.FileMode {
	if i.dir {
		return os.ModeDir | 0o755
	}
	return 0o644
}

// acquire takes a place in a channel semaphore.
func acquire(ctx context.Context, sem chan struct{}) error {
	select {
	case sem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for another writer: %w: %w", atoll.ErrTimeout, ctx.Err())
	}
}
