package fuse

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	opStatFS      = 17
	opGetLock     = 31
	opReadDirPlus = 44
	replyHeader   = 16
	// replyBufferSize holds any answer but for the data that a request asks for by size.
	replyBufferSize = 8192
)

func opcode(p []byte) uint32    { return binary.NativeEndian.Uint32(p[4:]) }
func requestID(p []byte) uint64 { return binary.NativeEndian.Uint64(p[8:]) }
func isForget(op uint32) bool   { return op == opForget || op == opForgetMany }

// readsFile reports whether the answer to a request has a file's data or size.
func readsFile(op uint32) bool {
	return op == opRead || op == opGetAttr || op == opLookup || op == opReadDirPlus
}

// mayPostpone reports whether a request of a kind may wait for something and has changed nothing until then.
func mayPostpone(op uint32) bool {
	return op == opGetLock || op == opSetLock || op == opWaitLock || op == opStatFS
}

// replyError returns the error number of an answer.
func replyError(p []byte) unix.Errno {
	return unix.Errno(-int32(binary.NativeEndian.Uint32(p[4:])))
}

// link is how a responder reaches its kernel: through the device, or through a relay.
type link struct {
	// drain, which may be nil, returns when the requests that waited for memory in the kernel have been read.
	drain       func()
	reply       func(head, data []byte)
	notify      func(message []byte) unix.Errno
	revoke      func(ctx context.Context, message []byte) unix.Errno // revoke is notify that always has the kernel's result.
	lock        func(ino uint64, who fs.LockHolder, l fs.Lock) error // lock sets a lock in the kernel's lock mirror.
	pause       func()                                               // pause returns when the mount is paused or has ended.
	onPostponed func(request []byte)                                 // If set, this is called for each postponed request.
	fail        func()                                               // fail ends the mount, so that it is mounted again.
	yieldSlot   func() (retake func())                               // If set, a request calls this while it waits for later messages of its kernel.
	hangUp      func()                                               // If set, hangUp ends the connection to a relay.
}

// responder answers one kernel's requests from one open file system.
type responder struct {
	raw     *raw
	link    link
	library *gofuse.ProtocolServer
	fence   *fence
	log     *slog.Logger
	usage   *Usage
	init    []byte // init is the kernel's INIT request.

	memory   *budget.Pool
	reads    *budget.Window // reads counts the buffers of large READs.
	handled  atomic.Uint32  // handled counts requests.
	nodesDue chan struct{}  // nodesDue wakes limitNodes.

	cancel        context.CancelFunc // cancel ends raw.life.
	stopWaits     context.CancelFunc // stopWaits ends raw.waits.
	stopRecalls   context.CancelFunc // stopRecalls ends notices.telling.
	stopNotifying func()             // This returns once no notification is in flight.
	wg            sync.WaitGroup
	parked        bool
	abandoned     bool      // If set, the mount may come back with its journal.
	recovery      *recovery // recovery is nil unless a journal is being replayed.

	checkpointing sync.Mutex
	revoker       revoker

	mu      sync.Mutex
	waiters [][]byte // The next responder answers these postponed requests.
}

// newResponder makes a mount a client of a file system: a new one, or the one of a
// ticket. Call start or end next, after the recovery if it has one.
func newResponder(f *fs.FS, o Options, l link, t *ticket) (*responder, error) {
	s := &responder{link: l, fence: o.fence, log: o.Log, stopNotifying: func() {}}
	s.usage = cmp.Or(o.Usage, new(Usage))
	s.memory, s.reads, s.nodesDue = o.Budget, o.Budget.Share(budget.MountRequests).NewWindow(windowFloor), make(chan struct{}, 1)
	r := &raw{RawFileSystem: gofuse.NewDefaultRawFileSystem(), server: &notifier{send: l.notify, abandoned: make(chan struct{})}, f: f, root: o.Root, relayed: o.far, notices: newNotices(o.Log)}
	r.life, s.cancel = context.WithCancel(context.Background())
	r.waits, s.stopWaits = context.WithCancel(r.life)
	r.notices.telling, s.stopRecalls = context.WithCancel(r.life)
	r.pageSize = os.Getpagesize()
	r.files.Store(firstFileNumber())
	r.renew(r.life, o.Timeout)
	if o.Versions != nil {
		r.past = newPast(*o.Versions)
	}
	if o.RemoteUser != nil {
		r.maxLocks = maxUserLocks
	}
	attached := make(chan struct{})
	defer close(attached)
	client := fs.ClientOptions{
		Hold: true, KeepAtime: o.Flags&syscall.MS_NOATIME != 0, Lock: l.lock, Demoted: r.demoted, MaxLocks: r.maxLocks,
		Notify: func(ch fs.Change) {
			if t != nil || isClosed(attached) { // A new mount has no caches yet, and may wait for this change's replay.
				<-attached
				r.notify(ch)
			}
		},
		Session: &fs.SessionOptions{Owner: o.Owner, Place: o.Place, Exclusive: o.Exclusive, Pause: l.pause, Journal: true, Disconnect: l.hangUp},
	}
	var err error
	if t == nil {
		err = r.attach(o, client)
	} else {
		err = r.resume(t, client)
	}
	if err == nil && r.c.SharesLease() {
		r.c.Close()
		err = fmt.Errorf("it was mounted by release 0.3.0 or earlier: %w", ErrNotResumable)
	}
	if err != nil {
		s.cancel()
		return nil, err
	}
	if r.asks && !f.ReadOnly() {
		r.pages = &pageCache{s: s}
	}
	r.directMaps = t == nil || t.DirectMaps
	if t != nil && t.Checkpoint != nil {
		s.recovery = &recovery{responder: s, client: client, changed: map[fs.Change]bool{}, modes: map[uint64]uint32{}}
	}
	if t != nil && t.Uncached {
		r.c.ReleaseLeases()
	}
	var answers gofuse.RawFileSystem = r
	if o.RemoteUser != nil {
		s.fence = nil // A guest's relay applies the fence.
		answers = &remoteUserFS{raw: r, owner: gofuse.Owner{Uid: o.RemoteUser.UID, Gid: o.RemoteUser.GID}, keepOwners: o.RemoteUser.KeepOwners}
	}
	s.raw, s.library = r, gofuse.NewProtocolServer(answers, mountOptions(o, r.asks))
	s.wg.Go(func() { r.tend(o.Timeout) })
	return s, nil
}

// attach begins a session. A mount gets the cache lease only if no other client can change anything.
func (r *raw) attach(o Options, client fs.ClientOptions) error {
	r.c = r.f.Attach(client)
	err := r.c.Admit()
	wantsLease := o.Exclusive || !o.far && r.f.ReadOnly()
	r.asks = err != nil || !wantsLease || !r.c.Lease(r.recall)
	if err == nil && o.Exclusive && r.asks {
		err = fs.ErrMounted
	}
	if err != nil {
		r.c.Close()
	}
	return err
}

// resume continues the session of a ticket.
func (r *raw) resume(t *ticket, client fs.ClientOptions) error {
	if t.Format != ticketFormat || t.Root != r.root {
		return fmt.Errorf("it was paused by another release, or its directory was replaced: %w", ErrNotResumable)
	}
	n := r.notices
	n.asked.Add(1) // This counts the backlog, which recall waits for.
	if t.Checkpoint != nil {
		c, err := r.f.Recover(*t.Checkpoint, client)
		r.c, r.asks, n.resumed = c, !t.Lease, true
		r.server.muted.Store(true)
		return refusal(err)
	}
	c, missed, err := r.f.Resume(t.Session, client, r.recall)
	if err != nil {
		return refusal(err)
	}
	r.c, r.asks, n.backlog, n.resumed = c, !t.Lease, missed, true
	if t.Lease && !c.HasLease() { // Any number of mounts can have the lease of a version.
		c.Lease(r.recall)
	}
	if r.past != nil {
		r.past.restore(t.Versions)
	}
	return nil
}

// negotiate gives the library the kernel's INIT, and returns the answer.
func (s *responder) negotiate(init []byte) ([]byte, error) {
	out := make([]byte, replyBufferSize)
	if len(init) < requestHeader+16 || opcode(init) != opInit {
		return nil, fmt.Errorf("the first FUSE request is not INIT: %w", atoll.ErrInvalid)
	}
	n, _ := s.library.HandleRequest([][]byte{init}, [][]byte{out})
	if n < replyHeader || replyError(out) != 0 {
		return nil, fmt.Errorf("the kernel's version of FUSE is too old: %w", atoll.ErrUnsupported)
	}
	s.init, s.raw.pageSize = slices.Clone(init), pageSizeOf(init)
	s.raw.applyReexportFlags(init)
	s.raw.directMaps = s.raw.directMaps && offers(init, gofuse.CAP_DIRECT_IO_ALLOW_MMAP)
	s.raw.server.capabilities = binary.NativeEndian.Uint32(init[requestHeader+12:])
	return out[:n], nil
}

// start begins to notify the kernel of other clients' changes.
func (s *responder) start() {
	s.usage.responder.Store(s)
	r := s.raw
	notifying, stop := context.WithCancel(r.life)
	stopped := make(chan struct{})
	s.stopNotifying = func() {
		stop()
		select {
		case <-stopped:
		case <-r.server.abandoned:
		}
	}
	go func() {
		defer close(stopped)
		defer s.refuseLeases()
		if err := r.catchUp(notifying); err != nil {
			s.log.Warn("locks of other mounts not restored; mounting again", "err", err)
			s.link.fail()
		}
		var pruning sync.WaitGroup
		pruning.Go(func() { s.limitNodes(notifying) })
		r.tell(notifying)
		stop()
		pruning.Wait()
	}()
}

// handle answers a request.
func (s *responder) handle(p []byte) {
	op, size := opcode(p), 0
	like := op
	if op == opReadDirPlus {
		like = opReadDir
	}
	if len(p) >= int(userRequestSize(like)) {
		size = int(replySize(like, p))
	}
	s.usage.count(op, len(p)+min(size, maxTransfer))
	s.noteRequest()
	switch {
	case size > maxTransfer || op == opInit:
		s.link.reply(replyTo(requestID(p), unix.EINVAL, nil), nil)
	case op == opFlush && !s.raw.asks:
		// FLUSH is turned off as early as askOnce, because a server that is killed closes the mirror's files.
		s.link.reply(replyTo(requestID(p), unix.ENOSYS, nil), nil)
	case op == opInterrupt && s.raw.waits.Err() != nil: // The kernel resends the interrupt to the next responder.
		s.link.reply(replyTo(requestID(p), unix.EAGAIN, nil), nil)
	case readsFile(op) && s.raw.asks && s.raw.c.AwaitOtherReplays() != nil:
		s.link.reply(replyTo(requestID(p), unix.EIO, nil), nil)
	case op == opRead: // The data get a buffer of their own, which disks fill faster.
		if size > largeRequest {
			s.reads.Take(s.raw.ctx(), int64(size))
			defer s.reads.Release(int64(size))
		}
		buf := host.Alloc(size)
		s.answer(p, make([]byte, replyHeader), buf.Bytes())
		buf.Release()
	default:
		buf := host.Alloc(replyBufferSize + size)
		if size > 0 {
			clear(buf.Bytes())
		}
		s.answer(p, buf.Bytes(), nil)
		buf.Release()
	}
}

// answer has the library put its answer into head and what follows in data, and sends it.
func (s *responder) answer(p, head, data []byte) {
	n, st := s.execute(p, head, data)
	switch {
	case !st.Ok():
		s.link.reply(replyTo(requestID(p), unix.Errno(st), nil), nil)
	case n == 0: // The request expects no answer.
	case replyError(head) == unix.Errno(postponed) && mayPostpone(opcode(p)):
		s.mu.Lock()
		s.waiters = append(s.waiters, slices.Clone(p))
		s.mu.Unlock()
		if s.link.onPostponed != nil {
			s.link.onPostponed(p)
		}
	default:
		s.raw.grantLeases(p, head[:min(n, len(head))])
		s.link.reply(head[:min(n, len(head))], data[:max(n-len(head), 0)])
	}
}

// run returns the library's answer to a request that asks for no data.
func (s *responder) run(p []byte) []byte {
	out := make([]byte, replyBufferSize)
	n, st := s.execute(p, out, nil)
	if !st.Ok() || n < replyHeader {
		return replyTo(requestID(p), unix.Errno(st), nil)
	}
	return out[:n]
}

// execute has the library run a request, and commits what that has changed.
func (s *responder) execute(p, head, data []byte) (int, gofuse.Status) {
	if s.fence.stopsRequest(p) {
		return 0, gofuse.EIO
	}
	n, st := s.library.HandleRequest([][]byte{p}, [][]byte{head, data})
	if !st.Ok() || n < replyHeader || replyError(head) != 0 {
		return n, st
	}
	err := s.commit(p)
	if err == nil && s.raw.asks && overwrites(p) {
		var written uint64
		if opcode(p) != opFallocate {
			written = uint64(binary.NativeEndian.Uint32(head[replyHeader:]))
		}
		err = s.raw.c.For(requestID(p)&^resentBit).MarkDone(s.raw.node(changedNode(p)), written)
	}
	if err == nil {
		err = s.raw.commitForNFS(p)
	}
	if err != nil {
		return 0, gofuse.EIO // The outcome of the change is unknown.
	}
	return n, st
}

// commit makes the change of a request durable, if the journal could not repeat it after a crash.
func (s *responder) commit(p []byte) error {
	r, op := s.raw, opcode(p)
	switch kindOf(op, p) {
	case kindNaming:
		return r.c.CommitNames()
	case kindChanging:
		node := r.node(changedNode(p))
		if op == opCopyRange && r.c.WritesThrough(r.node(nodeID(p))) { // Others may change the source.
			if err := r.c.Exclude(node); err != nil {
				return err
			}
		}
		return r.c.Commit(r.ctx(), node)
	}
	return nil
}

// suspend is the first step of a pause. Requests must still be answered meanwhile: a notice waits
// for those that hold a page or a directory.
func (s *responder) suspend() {
	s.stopWaits()
	s.raw.c.Suspend()
	s.stopRecalls() // This comes after Suspend: the kernel must not see an unlock before the changes.
	s.stopNotifying()
}

// park is the last step of a pause, when no request runs or comes any more.
func (s *responder) park() (*ticket, error) {
	r := s.raw
	if isClosed(r.server.abandoned) {
		return nil, fmt.Errorf("requests were left to the next primary: %w", atoll.ErrClosed)
	}
	s.checkpointing.Lock()
	defer s.checkpointing.Unlock()
	// A paused mount may be unmounted, and nobody would hear of a later loss.
	if err := syncWithin(r.life, "the mount", func() error { return r.f.Sync(r.life) }); err != nil {
		return nil, err
	}
	if r.life.Err() != nil {
		return nil, fmt.Errorf("requests or notices did not finish: %w", atoll.ErrTimeout)
	}
	r.c.EndWriteLeases()
	locked, uncached := r.c.Locked(), !r.c.HasReadLeases()
	id, from, err := r.c.ParkRecoverable(r.notices.untold())
	if err != nil {
		return nil, err
	}
	s.parked = true
	t := &ticket{Format: ticketFormat, Session: id, Root: r.root, Lease: !r.asks, Init: s.init, Locked: locked, Waiters: s.waiters, Uncached: uncached, DirectMaps: r.directMaps}
	if r.past != nil {
		t.Versions = r.past.save()
	}
	if from.Session != 0 {
		t.Fallback = &from
	}
	return t, nil
}

// end releases everything except a parked or abandoned session. No request runs or comes any more.
func (s *responder) end() {
	s.cancel()
	s.stopNotifying()
	s.wg.Wait()
	if s.abandoned && !s.parked {
		s.raw.c.Abandon()
	} else if !s.parked {
		s.raw.c.Close()
	}
	if s.raw.past != nil {
		s.raw.past.tidy(true)
	}
}

// notifier tells a kernel what to drop from its caches.
type notifier struct {
	send         func(message []byte) unix.Errno
	capabilities uint32      // These are the first 32 flags that the kernel has offered.
	muted        atomic.Bool // muted is set during a recovery, when a notice could wait for an unanswered request.

	abandoned   chan struct{} // abandon closes it.
	abandonOnce sync.Once
}

// A notice has one of these codes where an answer has its error.
const (
	noticeInode = 2
	noticeEntry = 3
)

func (n *notifier) notice(code uint32, body []byte) gofuse.Status {
	if n.muted.Load() {
		return gofuse.OK
	}
	p := replyTo(0, 0, body)
	binary.NativeEndian.PutUint32(p[4:], code)
	return gofuse.Status(n.send(p))
}

// InodeNotify drops the attributes of a node, and unless off is negative its data from there on.
func (n *notifier) InodeNotify(node uint64, off, length int64) gofuse.Status {
	body := binary.NativeEndian.AppendUint64(make([]byte, 0, 24), node)
	body = binary.NativeEndian.AppendUint64(body, uint64(off))
	return n.notice(noticeInode, binary.NativeEndian.AppendUint64(body, uint64(length)))
}

// EntryNotify drops a name.
func (n *notifier) EntryNotify(parent uint64, name string) gofuse.Status {
	body := make([]byte, 16+len(name)+1) // The fields are directory, length, flags, name and NUL.
	binary.NativeEndian.PutUint64(body, parent)
	binary.NativeEndian.PutUint32(body[8:], uint32(len(name)))
	copy(body[16:], name)
	return n.notice(noticeEntry, body)
}
