package fs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Options of Open. Zero values get the defaults named.
type Options struct {
	// ReadOnly is for versions: nothing is changed, not even to mend.
	ReadOnly bool
	// Memory is shared by the file systems of a process; nil gives this one its own (384 MiB).
	Memory *Memory
	// WriteDelay is how long data may wait in memory when nobody syncs them, and then
	// how long the index may (1 s).
	WriteDelay time.Duration
	// InlineBytes is the size up to which a file is kept in the index though nobody
	// syncs it (2048).
	InlineBytes int64

	// Medium and Epoch name this opening of a working state, Medium and Version a version. The
	// epoch rises by one from each owner to the next. Without them no mount resumes after a Close.
	Medium, Epoch, Version uint64
	// KeptSince, unless 0, is an epoch since which the medium's head has not been rebuilt.
	KeptSince uint64
	// Restored says that this is not the first opening in its epoch.
	Restored bool
	// ServesFor returns what remains of the primary's lease. Nil stands for no limit.
	ServesFor func() time.Duration
	// ReadLeases lets clients get read leases. It must be the same for each opening.
	ReadLeases bool
	// Stopping is closed when the server takes no more mounts. It may be nil.
	Stopping <-chan struct{}
	// Clock dates and empties the trash. Nil stands for the machine's.
	Clock *clock.Clock

	// UID and GID own the root directory of a new file system.
	UID, GID uint32
	// Bucket closes the root directory of a new file system to all other users.
	Bucket bool

	// Space is a bound besides the cluster's free space, such as the medium's quota: how many
	// bytes may be in the file system and how many more still fit. Nil for none.
	Space func() (total, free int64)

	Log *slog.Logger

	fewHashes bool // for tests of names that have the same
}

func (o *Options) defaults() {
	if o.InlineBytes <= 0 {
		o.InlineBytes = 2048
	}
	if o.WriteDelay <= 0 {
		o.WriteDelay = time.Second
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
}

// FS is an open file system. All methods may be called concurrently.
type FS struct {
	vol   *volume.Volume
	opts  Options
	log   *slog.Logger
	index *index
	table int64 // bytes of its memtables

	opened   time.Time
	unopened bool         // the index had the witness: see witnessKey
	unserved atomic.Int64 // when Serves was last seen false (Unix nanoseconds)

	giveTable func() // gives their memory back

	nameMemory *budget.Part // The name cache counts here.

	gate  sync.RWMutex // held for reading by whatever changes something
	moves sync.Mutex   // held while a directory changes its parent

	inodes  inodeCache
	next    atomic.Uint64 // inode number to give out
	first   uint64        // that was given out since it was opened
	room    allocator
	purse   purse
	claim   *volume.Claim // dirty data, and freed pages that are not discarded yet
	quotas  quotas
	epochs  epochs
	dirty   dirtyList
	reaper  reaper
	clients clientList
	locks   lockTable
	trash   trash
	done    [ops]opCount
	leaked  atomic.Int64

	recoveries recoveries
	grants     cacheGrants
	leases     leaseTable
	arrivals   arrivals
	history    history

	ctx    context.Context // ends with Close or Abort; for the goroutines only
	cancel context.CancelFunc
	wg     sync.WaitGroup

	open        context.Context // ends when Close or Abort begins; for operations that wait for space
	stopWaiting context.CancelFunc

	closing atomic.Bool // clients are asked to pause
	closed  atomic.Bool
	users   atomic.Int64 // operations that run
}

// Open opens the file system on a volume, which is in writethrough mode, or makes
// an empty one if the volume is empty. The caller keeps the volume and closes it
// after the FS.
func Open(ctx context.Context, vol *volume.Volume, o Options) (*FS, error) {
	o.defaults()
	o.ReadOnly = o.ReadOnly || vol.ReadOnly()
	if o.Memory == nil {
		o.Memory = NewMemory(384 << 20)
		defer o.Memory.Close() // the index keeps a reference
	}
	o.Clock = clock.OrMachine(o.Clock)
	f := &FS{vol: vol, opts: o, log: o.Log, opened: time.Now()}
	f.arrivals.whole.Store(f.opened.UnixNano())
	f.takeMemory()
	ix, err := openIndex(ctx, vol, o, f.table)
	if err != nil {
		f.giveMemory()
		return nil, fmt.Errorf("open file system: %w", err)
	}
	f.index, ix.names.memory = ix, f.nameMemory
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.open, f.stopWaiting = context.WithCancel(f.ctx)
	f.claim = vol.NewClaim()
	f.inodes.init()
	f.dirty.init()
	f.reaper.init()
	f.locks.files, f.locks.changed = map[uint64][]heldLock{}, make(chan struct{})
	f.locks.waiters, f.locks.closing = map[LockHolder][]*lockWaiter{}, map[closingFile]time.Time{}
	f.room.init(f)
	f.purse.space = o.Space
	if err := errors.Join(f.load(ctx), f.loadQuotas(), f.loadTrash()); err != nil {
		f.cancel()
		f.giveMemory()
		f.dropClaim()
		return nil, errors.Join(fmt.Errorf("open file system: %w", err), ix.Close(ctx))
	}
	ix.loading = false
	for _, c := range f.recoveries.list { // the grace period begins now
		if c.session.crashed.Load() != 0 {
			c.session.crashed.Store(time.Now().UnixNano())
		}
	}
	f.wg.Go(f.trimmer)
	if !o.ReadOnly {
		for range writers {
			f.wg.Go(f.writer)
		}
		f.wg.Go(f.syncer)
		f.wg.Go(f.reap)
		f.wg.Go(f.discarder)
		f.wg.Go(f.janitor)
		f.wg.Go(f.sorter)
	}
	return f, nil
}

// Root is the inode of the root directory.
const Root = 1

// load reads what the file system is, or makes it, and mends what a crash left.
func (f *FS) load(ctx context.Context) error {
	v, err := f.index.get([]byte{keySuper})
	if err == ErrNotExist && !f.opts.ReadOnly {
		if err := f.checkBlank(ctx); err != nil {
			return err
		}
		return f.format(ctx)
	}
	if err != nil {
		return err
	}
	if len(v) != len(magic)+1 || !bytes.HasPrefix(v, []byte(magic)) {
		return fmt.Errorf("not a file system: %w", atoll.ErrCorrupt)
	}
	format := v[len(magic)]
	if format < format1 || format > format4 {
		return fmt.Errorf("file system of format %d, this program knows up to %d: %w", format, format4, atoll.ErrVersion)
	}
	if err := f.loadBucket(format); err != nil {
		return err
	}
	v, err = f.index.get([]byte{keyNext})
	if err == ErrNotExist {
		err = fmt.Errorf("the index has no next inode number: %w", atoll.ErrCorrupt)
	}
	if err != nil {
		return err
	}
	next, err := decodeCount(v)
	if err != nil {
		return err
	}
	f.first = uint64(next)
	f.next.Store(f.first)
	if err := f.loadStart(); err != nil {
		return err
	}
	if format == format1 && !f.opts.ReadOnly {
		err := f.index.prepare() // if it can: an upgrade may be large
		if err == nil {
			err = errors.Join(f.upgrade(ctx), f.index.sync())
		}
		if err != nil {
			return fmt.Errorf("bring file system to format %d: %w", format2, err)
		}
	}
	if err := f.loadTotals(); err != nil || f.opts.ReadOnly {
		return err
	}
	if _, err = f.index.get(witnessKey()); err != nil && err != ErrNotExist {
		return err
	}
	f.unopened = err == nil
	if err := f.room.recover(); err != nil {
		return err
	}
	temps, err := f.loadSessions()
	if err != nil {
		return err
	}
	if err := f.loadRecoveries(); err != nil {
		return err
	}
	return f.dropOrphans(temps)
}

// checkBlank makes sure that an index which names no file system has not lost one: it is
// empty, and the volume has no data of files.
func (f *FS) checkBlank(ctx context.Context) error {
	used := false
	err := f.index.scan(nil, nil, func(_, _ []byte) (bool, error) { used = true; return false, nil })
	if err == nil && !used {
		var pages int64
		pages, err = f.mapped(ctx, run{dataStart, f.vol.Size()/pageSize - dataStart})
		used = pages > 0
	}
	if err == nil && used {
		err = fmt.Errorf("the volume has data but its index names no file system; restore a version: %w", atoll.ErrCorrupt)
	}
	return err
}

// format makes an empty file system.
func (f *FS) format(ctx context.Context) error {
	now := time.Now().UnixNano()
	root := record{mode: modeDir | 0o755, uid: f.opts.UID, gid: f.opts.GID, nlink: 2, parent: Root, atime: now, mtime: now, ctime: now, btime: now}
	if f.opts.Bucket {
		root.mode = modeDir | bucketMode
	}
	f.next.Store(Root + 1)
	b := f.index.batch()
	k := key1(keyInode, Root)
	b.set([]byte{keySuper}, append([]byte(magic), format1))
	b.set([]byte{keyNext}, count(Root+1))
	b.set(k.one(), root.append(nil))
	f.room.format(b)
	if err := b.commit(); err != nil {
		return err
	}
	if err := f.upgrade(ctx); err != nil {
		return err
	}
	if err := f.loadTotals(); err != nil {
		return err
	}
	if !f.vol.HasSpace(formatBytes) { // it stays in memory until its first change, and off the reserve
		f.index.synced.Store(f.index.done.Load())
		return nil
	}
	return f.index.sync()
}

// newIno gives out an inode number that was never used. What is given out is
// recorded before, some at a time; after an open by each batch, for any may be the first.
func (f *FS) newIno(b *batch) uint64 {
	const step = 4096
	n := f.next.Add(1) - 1
	if n%step == 0 || n < f.first+step {
		b.set([]byte{keyNext}, count(int64(n/step+2)*step))
		f.keepLateStart(b)
	}
	return n
}

// enter lets an operation in while the file system is open, and may be answered from
// memory because it has not failed and nobody else can have it; exit lets it out.
func (f *FS) enter() error {
	f.users.Add(1)
	err := error(atoll.ErrClosed)
	if !f.closed.Load() {
		err = f.awaitServing()
	}
	if err == nil {
		err = f.index.confirm(nil)
	}
	if err != nil {
		f.exit()
	}
	return err
}

func (f *FS) exit() { f.users.Add(-1) }

// leave waits until no operation runs; none comes any more.
func (f *FS) leave() {
	for f.users.Load() > 0 {
		<-time.After(time.Millisecond)
	}
}

// begin lets an operation that changes something in; end lets it out.
func (f *FS) begin() error {
	if err := f.enter(); err != nil {
		return err
	}
	f.gate.RLock()
	err := ErrReadOnly
	if !f.opts.ReadOnly {
		err = f.index.prepare()
	}
	if err != nil {
		f.end()
	}
	return err
}

func (f *FS) end() {
	f.gate.RUnlock()
	f.exit()
}

// Err tells why the file system has failed and answers with errors only, nil while all is well.
// It is to be closed and opened again then.
func (f *FS) Err() error { return f.index.Err() }

// Serves reports whether this server is the primary, with a lease that is not in doubt.
func (f *FS) Serves() bool { return f.vol.Serves() }

// awaitServing waits for a lease that is in doubt, as volume.Volume.Serving does.
func (f *FS) awaitServing() error {
	if !f.Serves() {
		defer func() { f.unserved.Store(time.Now().UnixNano()) }()
	}
	return f.vol.Serving(f.ctx)
}

// sinceOutage returns how long ago Serves was last seen false.
func (f *FS) sinceOutage(now time.Time) time.Duration {
	if !f.Serves() {
		f.unserved.Store(now.UnixNano())
		return 0
	}
	return now.Sub(time.Unix(0, f.unserved.Load())).Abs()
}

// Leaving reports whether this opening takes no more mounts, because it or its server is being closed.
func (f *FS) Leaving() bool {
	select {
	case <-f.opts.Stopping:
		return true
	default:
		return f.closing.Load() || f.closed.Load()
	}
}

// Ended reports whether this opening serves nothing any more: it is closed, has failed, or is fenced.
func (f *FS) Ended() bool {
	noWait, cancel := context.WithCancel(context.Background())
	cancel()
	return f.closed.Load() || f.Err() != nil || errors.Is(f.vol.Serving(noWait), atoll.ErrFenced)
}

// Sync makes everything that was acknowledged before the call durable.
func (f *FS) Sync(ctx context.Context) error {
	if f.opts.ReadOnly {
		return nil
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := f.writeAll(ctx); err != nil {
		return fmt.Errorf("sync file system: %w", err)
	}
	return f.index.sync()
}

// Freeze makes everything acknowledged so far durable, and calls fn while nothing
// changes.
func (f *FS) Freeze(ctx context.Context, fn func(context.Context) error) error {
	if f.opts.ReadOnly {
		return fn(ctx)
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := f.index.prepare(); err != nil {
		return err
	}
	resume, err := f.suspendWriteLeases(ctx)
	defer resume()
	if err != nil {
		return err
	}
	if err := f.Sync(ctx); err != nil { // most of it, while others go on
		return err
	}
	f.gate.Lock()
	defer f.gate.Unlock()
	if err := f.writeAll(ctx); err != nil {
		return err
	}
	f.dirty.assertWritten()
	if err := f.fold(ctx); err != nil { // a version cannot
		return err
	}
	f.newEra()
	if err := f.index.saveEra(); err != nil {
		return err
	}
	defer func() { _ = f.noteSnapshot(0) }() // an error fails the file system, not the version
	number := f.vol.State().LastNumber + 1
	if err := errors.Join(f.noteSnapshot(number), f.storeArrival(number), f.index.sync()); err != nil {
		return err
	}
	return fn(ctx)
}

// Close writes what is in memory and stops. The FS is unusable after it, whether
// or not it returns an error; calls that come later get ErrClosed.
func (f *FS) Close(ctx context.Context) error {
	if !f.closed.Load() {
		f.pauseClients(ctx)
		f.noteAbsentMounts(time.Now())
	}
	if f.closed.Swap(true) {
		return nil
	}
	f.stopWaiting()
	f.leave()
	var err error
	if !f.opts.ReadOnly {
		err = f.writeAll(ctx)
	}
	f.cancel()
	f.wg.Wait()
	if !f.opts.ReadOnly && err == nil && f.index.Prepared() { // else nobody has changed anything
		err = f.finish(ctx)
	}
	if !f.opts.ReadOnly && err == nil {
		err = f.saveSessions()
	}
	f.giveMemory()
	f.dropClaim()
	if err = errors.Join(err, f.index.Close(ctx)); err != nil {
		return fmt.Errorf("close file system: %w", err)
	}
	return nil
}

// finish completes what the goroutines have left, and makes all durable.
func (f *FS) finish(ctx context.Context) error {
	if err := errors.Join(f.reapAll(), f.fold(ctx), f.room.close()); err != nil {
		return err
	}
	if err := f.discardFreed(ctx); err != nil { // nothing is lost by that
		f.log.Warn("deleted files keep their space until the file system is opened again", "err", err)
	}
	return f.index.sync()
}

// Abort stops without writing anything, as a crash would: for an owner that has
// lost its lease.
func (f *FS) Abort() {
	if f.closed.Swap(true) {
		return
	}
	f.index.Abort()
	f.cancel()
	f.wg.Wait()
	f.leave()
	f.giveMemory()
	f.dropClaim()
	if err := f.index.Close(context.Background()); err != nil {
		f.log.Debug("index closed after the lease was lost", "err", err)
	}
}
