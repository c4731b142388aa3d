package nbd

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api/replay"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Clients of NBD use a volume at any gateway, wherever it is open, and stay connected when it moves. They get a
// FailoverDevice, a failover device that passes calls to the volume's primary, which is this server or a peer. A call that
// fails because the volume was closed is retried at the next primary.
//
// Clients do not notice a failover, so it is correct only if no acknowledged write is lost. A primary that dies loses
// what a writeback volume had in memory; catalog.Head.Since shows whether one has died. In that case the follower
// replays those writes if it is the volume's sole writer (replay.go). Otherwise the clients are disconnected, and must
// treat the volume like a disk that lost power.
//
// A change is retried if it is known not to have happened: it was never sent, or the primary refused it and then closed
// the volume cleanly. One whose reply was lost may have been made, and others may have read and overwritten it since.
// Only a sole writer retries that. Otherwise its clients are disconnected, by which they know that the outcome is
// unknown.

// reconnectTimeout is how long calls retry an unreachable primary that still has its lease. A dead primary's lease ends
// sooner, and a live primary hands over sooner if another server is better connected.
const reconnectTimeout = 15 * time.Second

// FailoverDevice is the failover device that the clients of one volume share at this server.
type FailoverDevice struct {
	set    *followers
	Rec    catalog.Medium
	export string     // The export is NAME or NAME@@IMPORT, as the client requested it.
	dev    nbd.Device // dev is the FailoverDevice, wrapped in rate limits if this server enforces them.
	limits *qos.Throttle
	At     atomic.Pointer[Target]
	seeks  chan struct{} // seeks is a lock that is held during the search for the primary.
	Lost   atomic.Bool   // Lost is set once failover has been given up.
	users  int           // followers.mu guards users.
	replayer

	registered atomic.Bool // The catalog has, or had, this gateway's record (order.go).
}

// Target is the target of a FailoverDevice: its volume at one primary.
type Target struct {
	nbd.Device
	epoch   atoll.Epoch      // The epoch is the primary's, or an earlier one.
	primary *catalog.Process // This is the primary, or nil for this server.
	Gone    func() bool      // Gone reports whether the target is known to be unusable.
	leave   func()
	local   *export.Volume // local is nil if the primary is remote.

	since   atoll.Epoch  // since is nbd.Epochs.Since, or 0 without an attachment.
	role    nbd.Role     // The primary assigns the role.
	replays bool         // If set, changes are ordered, and logged if the primary is remote.
	term    uint64       // Targets have the same term if no other writer came between them.
	session *nbd.Session // Changes at this server use this session. It may be nil.
}

var (
	_ nbd.Device    = (*FailoverDevice)(nil)
	_ nbd.Versioned = (*FailoverDevice)(nil)
)

// followers is the set of this server's failover devices.
type followers struct {
	s    *Frontend
	life context.Context // This context bounds calls to other servers.
	end  context.CancelFunc
	byID sync.Map // byID finds a *FailoverDevice by its id, until its last request has ended.

	stopping atomic.Bool // The server is disconnecting its clients.

	mu struct {
		sync.Mutex
		by   map[string]*FailoverDevice
		devs map[nbd.Device]*FailoverDevice
	}
}

func newFollowers(s *Frontend) *followers {
	f := &followers{s: s}
	f.life, f.end = context.WithCancel(context.Background())
	f.mu.by, f.mu.devs = map[string]*FailoverDevice{}, map[nbd.Device]*FailoverDevice{}
	return f
}

// open gives a client the device of a volume's export.
func (fs *followers) open(ctx context.Context, rec catalog.Medium, export string) (nbd.Device, error) {
	key := rec.ID.String() + strings.TrimPrefix(export, rec.Name)
	for {
		fs.mu.Lock()
		f := fs.mu.by[key]
		if f == nil {
			f = &FailoverDevice{set: fs, Rec: rec, export: export, seeks: make(chan struct{}, 1)}
			f.writethrough = settings.Of(rec).Cache == settings.Writethrough
			f.life, f.end = context.WithCancel(fs.life)
			rand.Read(f.id[:])
			fs.byID.Store(f.id, f)
			fs.mu.by[key] = f
		}
		f.users++
		fs.mu.Unlock()
		err := f.join(ctx, rec.Size)
		if err == nil {
			err = f.awaitOtherGateways(ctx)
		}
		if err == nil && settings.Of(rec).Exclusive && !f.isImport() && !nbd.OnlyReads(ctx) {
			err = f.requireAlone(ctx)
		}
		if err == nil {
			return f.dev, nil
		}
		fs.release(f)
		if !f.Lost.Load() || ctx.Err() != nil {
			return nil, err
		}
	}
}

// join prepares a FailoverDevice for one more client: it makes sure that the target is the current primary, and updates the
// size.
func (f *FailoverDevice) join(ctx context.Context, size int64) error {
	at := f.At.Load()
	if at != nil && !at.Gone() {
		n, err := f.set.s.env.Router.PrimaryOf(ctx, f.Rec.ID)
		if err != nil {
			return err
		}
		if n == nil && at.primary == nil || n != nil && at.primary != nil && n.Process.Wire == at.primary.Wire {
			if remote, is := at.Device.(*remoteDevice); is {
				remote.size.Store(size)
			}
			return nil
		}
	}
	var cause error
	if at != nil && at.primary != nil && at.Gone() {
		cause = errNotSent
	}
	_, err := f.Seek(ctx, at, cause)
	if err != nil && at != nil && ctx.Err() == nil {
		f.giveUp(err)
	}
	return err
}

// release ends a client's use.
func (fs *followers) release(f *FailoverDevice) {
	fs.mu.Lock()
	f.users--
	last := f.users == 0
	if last {
		for key, g := range fs.mu.by {
			if g == f {
				delete(fs.mu.by, key)
			}
		}
		delete(fs.mu.devs, f.dev)
	}
	fs.mu.Unlock()
	if !last {
		return
	}
	f.stopReplayer()
	if at := f.At.Load(); at != nil {
		at.leave()
	}
	f.unregister()
}

// find returns the FailoverDevice behind a device, or nil.
func (fs *followers) find(dev nbd.Device) *FailoverDevice {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.mu.devs[dev]
}

// next returns the target at which to retry a failed call, or nil if there is none. It waits during a failover.
func (f *FailoverDevice) next(ctx context.Context, at *Target, err error) *Target {
	moved := errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrFenced) || errors.Is(err, nbd.ErrReconnect) ||
		at.primary != nil && connectionLost(err)
	if !moved || ctx.Err() != nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	to, err := f.Seek(limited, at, err)
	if err != nil && ctx.Err() == nil { // If ctx has ended, only this client has left.
		f.giveUp(err)
	}
	if p, ok := nbd.PeerOf(ctx); ok && p.Left != nil && p.Left() {
		return nil
	}
	return to
}

// Change makes a call that changes data, and retries it only where that is safe. It is not
// replayed.
func (f *FailoverDevice) Change(ctx context.Context, call func(*Target) error) error {
	return f.change(ctx, func(*Target) error { return nil }, call)
}

// change is Change, and runs prepare before each attempt.
func (f *FailoverDevice) change(ctx context.Context, prepare, call func(*Target) error) error {
	maybeApplied := false
	for at := f.At.Load(); ; {
		if err := prepare(at); err != nil {
			return err
		}
		sent, err := at.send(call)
		if err == nil {
			return nil
		}
		lost := sent && !answered(err) && (errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrClosed))
		var to *Target
		if !lost || at.replays {
			to = f.next(ctx, at, err)
		}
		if to == nil {
			if lost {
				f.giveUp(fmt.Errorf("the reply to a change was lost: %w", err))
			}
			return err
		}
		maybeApplied = maybeApplied || lost || sent && !errors.Is(err, nbd.ErrReconnect) && !f.intact(ctx, at, to)
		if maybeApplied && to.term != at.term {
			f.giveUp(fmt.Errorf("it is unknown whether the previous primary applied a change: %w", err))
			return err
		}
		at = to
	}
}

var errNotSent = fmt.Errorf("the connection to the volume's primary has ended: %w", atoll.ErrUnreachable)

// send makes a change at a target, and reports whether it may have got to another server. A local change never counts
// as sent, because no client fails over if this server dies.
func (at *Target) send(call func(*Target) error) (sent bool, err error) {
	remote, is := at.Device.(*remoteDevice)
	if !is {
		return false, call(at)
	}
	if !remote.beginChange() {
		return false, errNotSent
	}
	defer remote.endChange()
	return true, call(at)
}

// answered reports whether an error is another server's reply.
func answered(err error) bool {
	var serverErr *nbd.ServerError
	return errors.As(err, &serverErr)
}

// connectionLost reports whether an error is that of the connection to another server,
// rather than one that the server had with its nodes.
func connectionLost(err error) bool { return errors.Is(err, atoll.ErrUnreachable) && !answered(err) }

// intact reports whether the primary of at has all that was acknowledged at last.
func (f *FailoverDevice) intact(ctx context.Context, last, at *Target) bool {
	if at.since != 0 {
		return at.since <= last.epoch
	}
	return f.closedCleanly(ctx, last)
}

// closedCleanly reports whether a target's primary is known to have closed the volume cleanly.
func (f *FailoverDevice) closedCleanly(ctx context.Context, at *Target) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), await.Timeout)
	defer cancel()
	h, err := f.set.s.env.Catalog.Head(ctx, f.Rec.ID)
	return err == nil && h.Since != 0 && h.Since <= at.epoch
}

// Seek connects to the volume's current primary. last is the previous target or nil, and cause is the error that ended
// its use. If Seek fails, the clients cannot continue.
func (f *FailoverDevice) Seek(ctx context.Context, last *Target, cause error) (*Target, error) {
	select {
	case f.seeks <- struct{}{}:
		defer func() { <-f.seeks }()
	case <-ctx.Done():
		return nil, fmt.Errorf("find the primary of volume %q: %w", f.Rec.Name, atoll.ErrTimeout)
	}
	if at := f.At.Load(); at != last { // Another call has already found the new primary.
		return at, nil
	}
	if f.Lost.Load() {
		return nil, fmt.Errorf("volume %q: %w", f.Rec.Name, atoll.ErrFenced)
	}
	begun := time.Now()
	var at *Target
	again := false
	try := func() (_ await.Outcome, err error) {
		if again {
			if err := f.awaitNextPrimary(ctx, last, cause, begun); err != nil {
				return await.Done, err
			}
		}
		again = true
		at, err = f.resume(ctx, last)
		transient := await.PrimaryLost(err) || last != nil && isTransient(err)
		return await.Unknown.If(transient && !errors.Is(err, errDied)), err
	}
	err := f.awaitNextPrimary(ctx, last, cause, begun) // A slow close there must not use up the time for tries.
	if err == nil {
		err = await.Primary(ctx, true, try)
	}
	if errors.Is(err, errSamePrimary) {
		return last, nil
	}
	if err != nil {
		return nil, err
	}
	f.setTarget(at, last)
	return at, nil
}

// setTarget makes at the current target and releases last.
func (f *FailoverDevice) setTarget(at, last *Target) {
	fs := f.set
	if f.dev == nil {
		f.dev = f
		if o, is := at.Device.(*localDevice); is { // A request is throttled once, not once for each of its parts.
			f.limits, at.Device = quota.Of(o.Handle).Throttle(), export.Of(o.Handle).Unthrottled()
			f.dev = nbd.Limited(f, f.limits)
		}
		fs.mu.Lock()
		fs.mu.devs[f.dev] = f
		fs.mu.Unlock()
	} else if o, is := at.Device.(*localDevice); is {
		at.Device = export.Of(o.Handle).Device()
	}
	f.At.Store(at)
	if remote, is := at.Device.(*remoteDevice); is && at.replays {
		f.background.Go(func() { f.watch(at, remote) })
	}
	if last == nil {
		return
	}
	if f.limits != nil && last.primary == nil { // The new primary enforces the limits now.
		_ = f.limits.Set(qos.Limits{}) // Empty limits are always valid.
	}
	last.leave()
	fs.s.env.Log.Info("clients failed over to their volume's new primary", "medium", f.Rec.ID, "name", f.Rec.Name, "here", at.primary == nil)
}

// giveUp disconnects the clients. Every call does so before it returns, so no client gets the caller's error as a reply.
func (f *FailoverDevice) giveUp(err error) {
	defer f.set.s.nbd.Drop(f.dev)
	if f.Lost.Swap(true) {
		return
	}
	fs := f.set
	fs.mu.Lock()
	for key, g := range fs.mu.by {
		if g == f {
			delete(fs.mu.by, key)
		}
	}
	fs.mu.Unlock()
	fs.s.env.Log.Warn("clients of a volume disconnected", "medium", f.Rec.ID, "name", f.Rec.Name, "err", err)
}

// durable reports whether the clients lose nothing when the primary of a target dies. Clients of this server's own
// volumes are disconnected in any case (drop).
func (f *FailoverDevice) durable(at *Target) bool {
	return f.writethrough && at.primary != nil
}

var errDied = fmt.Errorf("died with unflushed writes: %w", atoll.ErrFenced)

func (f *FailoverDevice) errDied() error {
	return fmt.Errorf("the primary of volume %q %w", f.Rec.Name, errDied)
}

// isTransient reports whether an error may end with a failover, such as the error of a controller that died with the
// primary.
func isTransient(err error) bool {
	return errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrTimeout) || errors.Is(err, nbd.ErrReconnect)
}

// errSamePrimary says that a primary which seemed to be gone has only replaced its session.
var errSamePrimary = errors.New("the primary has not changed")

// awaitNextPrimary waits until another primary has succeeded last, or the same one is worth a new connection, and fails if the
// clients must not go on. The search began at begun.
func (f *FailoverDevice) awaitNextPrimary(ctx context.Context, last *Target, cause error, begun time.Time) error {
	if last == nil {
		return nil
	}
	if f.isImport() {
		return fmt.Errorf("import to volume %q was interrupted: %w", f.Rec.Name, atoll.ErrUnreachable)
	}
	s, durable, lost := f.set.s, f.durable(last), connectionLost(cause)
	headRead := time.Now()
	return await.PrimaryWithin(ctx, await.Limit, 50*time.Millisecond, true, func() (await.Outcome, error) {
		h, err := s.env.Catalog.Head(ctx, f.Rec.ID)
		if err == nil {
			headRead = time.Now()
		} else if !isTransient(err) || time.Since(headRead) >= await.Timeout { // Another gateway may have a quorum.
			return await.Done, err
		}
		primary, alive := s.env.Catalog.State().Processes[h.Process]
		sole := last.replays && last.primary != nil && h.SoleWriter == f.id
		switch {
		case err != nil:
		case h.Clean || h.Epoch > last.epoch:
			if durable || sole || h.Since != 0 && h.Since <= last.epoch {
				return await.Done, nil
			}
			return await.Done, f.errDied()
		case !alive && (durable && lost || sole):
			return await.Done, nil // This server takes the volume over, or finds the server that does.
		case lost && primary.Duty.Leaving: // A server that stops ends its connections long before a slow close.
		case !alive, lost && time.Since(begun) > reconnectTimeout:
			return await.Done, fmt.Errorf("the primary of volume %q is gone: %w", f.Rec.Name, atoll.ErrUnreachable)
		case lost:
			return await.Done, nil // The primary still has the volume, for example after a stall.
		case errors.Is(cause, nbd.ErrReconnect), last.primary != nil && last.Gone():
			return await.Done, nil
		case cause == nil && last.primary != nil && primary.Wire == last.primary.Wire:
			return await.Done, errSamePrimary
		}
		return await.NotSent, fmt.Errorf("wait for the next primary of volume %q: %w", f.Rec.Name, atoll.ErrTimeout)
	})
}

// localDevice is a volume that is open here.
type localDevice struct {
	nbd.Device
	*mediaset.Handle
}

// connect opens the volume here, or at the server that has it. fromRemote says that the follower
// has had a remote primary until now.
func (f *FailoverDevice) connect(ctx context.Context, fromRemote bool) (*Target, error) {
	s := f.set.s
	h, err := s.env.Catalog.Head(ctx, f.Rec.ID)
	if err != nil {
		return nil, err
	}
	// Each client was authorized when it joined.
	local, primary, err := s.env.Router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindVolume, ID: f.Rec.ID, Name: f.export})
	if err != nil {
		return nil, err
	}
	if primary == nil && local.Open == nil { // The volume was demoted to a mirror.
		local.Leave()
		return nil, mediaset.RefuseReceiving(local.Rec)
	}
	if primary == nil {
		o := local.Open
		at := &Target{
			Device: &localDevice{export.Of(o).Device(), o}, epoch: o.Medium().Epoch(), leave: local.Leave, local: export.Of(o),
			Gone: func() bool { return !o.Medium().Valid() },
		}
		if !fromRemote {
			export.Of(o).AwaitReplay(ctx)
		} else if err := f.connectHere(ctx, at, o); err != nil {
			local.Leave()
			return nil, err
		}
		return at, nil
	}
	var options nbd.DialOptions
	if !f.isImport() {
		options.Attachment = f.nextAttachment(!fromRemote)
	}
	remote, err := f.set.dialWith(ctx, primary, primary.Rec.Name+strings.TrimPrefix(f.export, f.Rec.Name), options)
	if err != nil {
		return nil, err
	}
	remote.life = f.life
	epochs, _ := remote.Attached()
	return &Target{
		Device: remote, epoch: cmp.Or(epochs.Primary, h.Epoch), primary: &primary.Process, leave: remote.close, Gone: remote.Ended,
		since: epochs.Since, role: epochs.Role, replays: epochs.Role != nbd.SharedWriter,
	}, nil
}

// Size implements nbd.Device.
func (f *FailoverDevice) Size() int64 { return f.At.Load().Size() }

// ReadOnly implements nbd.Device.
func (f *FailoverDevice) ReadOnly() bool { return f.At.Load().ReadOnly() }

// Read implements nbd.Device.
func (f *FailoverDevice) Read(ctx context.Context, p []byte, off int64) (err error) {
	for at := f.At.Load(); at != nil; at = f.next(ctx, at, err) {
		if err = at.Read(ctx, p, off); err == nil {
			return nil
		}
	}
	return err
}

// Write implements nbd.Device.
func (f *FailoverDevice) Write(ctx context.Context, b *host.Buffer, p []byte, off int64, fua bool) error {
	c := replay.Change{Kind: replay.Write, Off: off, N: int64(len(p)), Data: p, Buf: b}
	return f.apply(ctx, c, fua, func(at *Target) error { return at.Write(at.bind(ctx), b, p, off, fua) })
}

// Flush implements nbd.Device.
func (f *FailoverDevice) Flush(ctx context.Context) (err error) {
	for at := f.At.Load(); at != nil; at = f.next(ctx, at, err) {
		if _, err = at.send(func(at *Target) error { return f.flushAt(ctx, at) }); err == nil {
			return nil
		}
	}
	return err
}

// Discard implements nbd.Device.
func (f *FailoverDevice) Discard(ctx context.Context, off, n int64, fua bool) error {
	c := replay.Change{Kind: replay.Trim, Off: off, N: n}
	return f.apply(ctx, c, fua, func(at *Target) error { return at.Discard(at.bind(ctx), off, n, fua) })
}

// Zero implements nbd.Device.
func (f *FailoverDevice) Zero(ctx context.Context, off, n int64, punch, fua bool) error {
	c := replay.Change{Kind: replay.Zero, Off: off, N: n}
	return f.apply(ctx, c, fua, func(at *Target) error { return at.Zero(at.bind(ctx), off, n, punch, fua) })
}

// Prefetch implements nbd.Device.
func (f *FailoverDevice) Prefetch(ctx context.Context, off, n int64) (err error) {
	for at := f.At.Load(); at != nil; at = f.next(ctx, at, err) {
		if err = at.Prefetch(ctx, off, n); err == nil {
			return nil
		}
	}
	return err
}

// Extents implements nbd.Device. A retry continues after the extents that were already reported.
func (f *FailoverDevice) Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) (err error) {
	more := true
	for at := f.At.Load(); at != nil; at = f.next(ctx, at, err) {
		err = at.Extents(ctx, off, n, func(m int64, hole bool) bool {
			off, n = off+m, n-m
			more = fn(m, hole)
			return more
		})
		if err == nil || !more || n <= 0 {
			return err
		}
	}
	return err
}

// Contexts implements nbd.Versioned.
func (f *FailoverDevice) Contexts(ctx context.Context) ([]string, error) {
	if v, ok := f.At.Load().Device.(nbd.Versioned); ok {
		return v.Contexts(ctx)
	}
	return nil, nil
}

// Status implements nbd.Versioned.
func (f *FailoverDevice) Status(ctx context.Context, name string, off, n int64, fn func(n int64, flags uint32) bool) (err error) {
	more := true
	for at := f.At.Load(); at != nil; at = f.next(ctx, at, err) {
		v, ok := at.Device.(nbd.Versioned)
		if !ok {
			return fmt.Errorf("metadata context %s: %w", name, atoll.ErrNotExist)
		}
		err = v.Status(ctx, name, off, n, func(m int64, flags uint32) bool {
			off, n = off+m, n-m
			more = fn(m, flags)
			return more
		})
		if err == nil || !more || n <= 0 {
			return err
		}
	}
	return err
}

// remoteDevice is a volume at a remote primary. Calls do not return before their outcome is known, because another client
// could otherwise begin while they are in flight (N4).
type remoteDevice struct {
	*nbd.Client
	size    atomic.Int64 // The size is updated whenever a client joins.
	set     *followers
	primary *route.Remote
	export  string
	replica replicaReader
	life    context.Context // This context bounds the device's calls.
	closed  chan struct{}   // The channel is closed after close, once no change is in flight.
	mu      struct {
		sync.Mutex
		contextConns map[string]*nbd.Client // Each metadata context has its own connection.
		changes      int                    // This many changes are in flight.
		closing      bool                   // The device closes once those changes have their replies.
	}
}

// dial opens an export at another server.
func (fs *followers) dial(ctx context.Context, primary *route.Remote, export string, contexts ...string) (*remoteDevice, error) {
	return fs.dialWith(ctx, primary, export, nbd.DialOptions{Contexts: contexts})
}

// dialWith is dial with the contexts and the attachment of o.
func (fs *followers) dialWith(ctx context.Context, primary *route.Remote, export string, o nbd.DialOptions) (*remoteDevice, error) {
	c, err := nbd.Dial(ctx, nbd.Address{Network: "tcp", Addr: primary.Process.Wire, Export: export}.String(), nbd.DialOptions{
		Contexts: o.Contexts, Attachment: o.Attachment,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := primary.Dial(ctx, ALPN)
			if err != nil {
				return nil, err
			}
			if t, ok := conn.(*tls.Conn).NetConn().(interface{ SetLinger(int) error }); ok {
				err = t.SetLinger(0) // What is not sent when it is closed is never to arrive.
			}
			return conn, err
		},
	})
	var serverErr *nbd.ServerError
	if errors.As(err, &serverErr) && serverErr.Text != "" {
		return nil, relayedError{serverErr}
	}
	if err != nil {
		return nil, err
	}
	f := &remoteDevice{Client: c, set: fs, primary: primary, export: export, life: fs.life, closed: make(chan struct{})}
	f.mu.contextConns = map[string]*nbd.Client{}
	f.size.Store(c.Size())
	f.replica.Reader, f.replica.attachment = fs.s.env.ReplicaReader(primary), o.Attachment
	return f, nil
}

// relayedError is another server's error, which prints only that server's text.
type relayedError struct{ *nbd.ServerError }

// Error implements error.
func (r relayedError) Error() string { return r.Text }

// beginChange counts a change that is about to be sent. It returns false if the connection is closing or has ended.
func (f *remoteDevice) beginChange() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closing || f.Ended() {
		return false
	}
	f.mu.changes++
	return true
}

func (f *remoteDevice) endChange() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.changes--
	f.closeIfIdle()
}

// close ends the connections once no change waits for its reply: cutting one off would
// leave its outcome unknown.
func (f *remoteDevice) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.mu.closing {
		f.mu.closing = true
		f.closeIfIdle()
	}
}

// closeIfIdle carries out close when it is time. f.mu is held.
func (f *remoteDevice) closeIfIdle() {
	if !f.mu.closing || f.mu.changes > 0 {
		return
	}
	for _, c := range f.mu.contextConns {
		_ = c.Close() // Requests on these connections only read, and are retried.
	}
	_ = f.Client.Close()
	close(f.closed)
}

// Size implements nbd.Device.
func (f *remoteDevice) Size() int64 { return f.size.Load() }

// ReadOnly implements nbd.Device.
func (f *remoteDevice) ReadOnly() bool { return f.Features().ReadOnly }

// Read implements nbd.Device.
func (f *remoteDevice) Read(_ context.Context, p []byte, off int64) error {
	if f.readReplica(p, off) {
		return nil
	}
	return f.ReadAt(f.life, p, off)
}

// Write implements nbd.Device.
func (f *remoteDevice) Write(_ context.Context, _ *host.Buffer, p []byte, off int64, fua bool) error {
	return f.WriteAt(f.life, p, off, fua)
}

// Flush implements nbd.Device.
func (f *remoteDevice) Flush(context.Context) error { return f.Client.Flush(f.life) }

// Discard implements nbd.Device.
func (f *remoteDevice) Discard(_ context.Context, off, n int64, fua bool) error {
	return f.Trim(f.life, off, n, fua)
}

// Zero implements nbd.Device.
func (f *remoteDevice) Zero(_ context.Context, off, n int64, punch, fua bool) error {
	return f.Client.Zero(f.life, off, n, punch, fua)
}

// Prefetch implements nbd.Device.
func (f *remoteDevice) Prefetch(_ context.Context, off, n int64) error {
	return f.Cache(f.life, off, n)
}

// Extents implements nbd.Device.
func (f *remoteDevice) Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	all, err := f.BlockStatus(ctx, off, n)
	for _, e := range all {
		if !fn(e.Length, e.Hole && e.Zero) {
			break
		}
	}
	return err
}

// Status implements nbd.Versioned. Metadata contexts are negotiated in the handshake, so each context has its own
// connection.
func (f *remoteDevice) Status(ctx context.Context, name string, off, n int64, fn func(n int64, flags uint32) bool) error {
	f.mu.Lock()
	c := f.mu.contextConns[name]
	f.mu.Unlock()
	if c == nil {
		d, err := f.set.dial(ctx, f.primary, f.export, name)
		if err != nil {
			return err
		}
		f.mu.Lock()
		c = cmp.Or(f.mu.contextConns[name], d.Client)
		if c != d.Client {
			_ = d.Client.Close() // Another call has connected first.
		}
		f.mu.contextConns[name] = c
		f.mu.Unlock()
	}
	return c.Status(ctx, name, off, n, fn)
}
