package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/host"
	"github.com/atollstore/atoll/internal/qos"
)

// Clients of NBD use a volume at any gateway, wherever it is open, and stay connected when
// it moves. What they get is a follower, a device that passes calls on to the volume: here,
// or at the server that owns it, over a connection of members. A call that comes to nothing
// since the volume was closed is made again at its next owner.
//
// That is right only if nothing that was acknowledged is lost, as the clients do not see
// that anything happened: an owner that dies takes with it what a writeback volume had in
// memory. The head tells (catalog.Head.Since). After such an end the clients are
// disconnected, and know as from a disk that lost power.
//
// A call that was sent once is made again only under another owner, or a later epoch: the
// first may still arrive where it was sent to, and must not count there. A change that an
// owner may have made before it died is not made again: others may have read and overwritten
// it since. Its clients are disconnected, by which they know that the outcome is unknown.

const (
	// followFor is how long calls wait for the next owner, and missFor for one after the
	// connection to the last was lost without a word.
	followFor = openTimeout
	missFor   = time.Second
)

// follower is the device that clients of one volume have at this server.
type follower struct {
	set    *followers
	rec    catalog.Medium
	export string     // NAME or NAME@@IMPORT, as it was asked for
	dev    nbd.Device // the follower, with limits where they are this server's to keep
	limits *qos.Throttle
	at     atomic.Pointer[spot]
	seeks  chan struct{} // room for one: whoever looks where the volume is
	lost   atomic.Bool   // it does not follow any more
	users  int           // guarded by followers.mu
}

// spot is where a follower has its volume.
type spot struct {
	nbd.Device
	epoch atoll.Epoch      // of the owner, or an earlier one
	owner *catalog.Process // nil: this server
	gone  func() bool      // whether it is known to be of no more use
	leave func()
}

var (
	_ nbd.Device    = (*follower)(nil)
	_ nbd.Versioned = (*follower)(nil)
)

// followers are those of this server.
type followers struct {
	s    *Server
	life context.Context // of calls to other servers
	end  context.CancelFunc
	mu   struct {
		sync.Mutex
		by   map[string]*follower
		devs map[nbd.Device]*follower
	}
}

func newFollowers(s *Server) *followers {
	f := &followers{s: s}
	f.life, f.end = context.WithCancel(context.Background())
	f.mu.by, f.mu.devs = map[string]*follower{}, map[nbd.Device]*follower{}
	return f
}

// open gives a client the device of a volume's export.
func (fs *followers) open(ctx context.Context, rec catalog.Medium, export string) (nbd.Device, error) {
	key := rec.ID.String() + strings.TrimPrefix(export, rec.Name)
	for {
		fs.mu.Lock()
		f := fs.mu.by[key]
		if f == nil {
			f = &follower{set: fs, rec: rec, export: export, seeks: make(chan struct{}, 1)}
			fs.mu.by[key] = f
		}
		f.users++
		fs.mu.Unlock()
		err := f.join(ctx, rec.Size)
		if err == nil {
			return f.dev, nil
		}
		fs.release(f)
		if !f.lost.Load() || ctx.Err() != nil {
			return nil, err
		}
	}
}

// join makes sure that a follower is where its volume is, for one more client, who gets
// the present size.
func (f *follower) join(ctx context.Context, size int64) error {
	at := f.at.Load()
	if at != nil && !at.gone() {
		n, err := (&backend{s: f.set.s}).ownerOf(ctx, f.rec.ID)
		if err != nil {
			return err
		}
		if n == nil && at.owner == nil || n != nil && at.owner != nil && n.proc.Wire == at.owner.Wire {
			if far, is := at.Device.(*farDevice); is {
				far.size.Store(size)
			}
			return nil
		}
	}
	_, err := f.seek(ctx, at, nil)
	if err != nil && at != nil && ctx.Err() == nil {
		f.giveUp(err)
	}
	return err
}

// release ends a client's use.
func (fs *followers) release(f *follower) {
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
	if at := f.at.Load(); last && at != nil {
		at.leave()
	}
}

// find returns the follower that a device is, nil if it is none.
func (fs *followers) find(dev nbd.Device) *follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.mu.devs[dev]
}

// next returns where to make a call again that failed at a spot, nil if nowhere. While the
// volume moves it waits.
func (f *follower) next(ctx context.Context, at *spot, err error) *spot {
	moved := errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrFenced) || at.owner != nil && errors.Is(err, atoll.ErrUnreachable)
	if !moved || ctx.Err() != nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, followFor)
	defer cancel()
	to, err := f.seek(limited, at, err)
	if err != nil && ctx.Err() == nil { // else only this client has left
		f.giveUp(err)
	}
	if p, ok := nbd.PeerOf(ctx); ok && p.Left != nil && p.Left() {
		return nil
	}
	return to
}

// change makes a call that changes data. Where an owner may have got it, it is made again
// only if that one left in good order.
func (f *follower) change(ctx context.Context, call func(*spot) error) error {
	for at := f.at.Load(); ; {
		sent := at.reaches() // from this server nobody follows after a death
		err := call(at)
		if err == nil {
			return nil
		}
		to := f.next(ctx, at, err)
		if to == nil {
			return err
		}
		if sent && !f.leftInOrder(ctx, at) {
			f.giveUp(fmt.Errorf("it is unknown whether the last owner has made a change: %w", err))
			return err
		}
		at = to
	}
}

// reaches reports whether a call may get to another server.
func (at *spot) reaches() bool {
	far, is := at.Device.(*farDevice)
	return is && !far.Ended()
}

// leftInOrder reports whether the owner of a spot is known to have closed the volume.
func (f *follower) leftInOrder(ctx context.Context, at *spot) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), followFor)
	defer cancel()
	h, err := f.set.s.cat.Head(ctx, f.rec.ID)
	return err == nil && h.Since != 0 && h.Since <= at.epoch
}

// seek finds out where the volume is now, after last, if there was one, where cause ended
// the use. After an error it is nil, and the clients cannot go on.
func (f *follower) seek(ctx context.Context, last *spot, cause error) (*spot, error) {
	select {
	case f.seeks <- struct{}{}:
		defer func() { <-f.seeks }()
	case <-ctx.Done():
		return nil, fmt.Errorf("find the owner of volume %q: %w", f.rec.Name, atoll.ErrTimeout)
	}
	if at := f.at.Load(); at != last { // somebody was quicker
		return at, nil
	}
	if f.lost.Load() {
		return nil, fmt.Errorf("volume %q: %w", f.rec.Name, atoll.ErrFenced)
	}
	err := f.follows(ctx, last, cause)
	var at *spot
	for pause := 5 * time.Millisecond; err == nil; pause = min(2*pause, 200*time.Millisecond) {
		if at, err = f.connect(ctx); err == nil {
			break
		}
		if moves := errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrFenced); !moves {
			break
		}
		select {
		case <-time.After(pause):
			err = f.follows(ctx, last, nil)
		case <-ctx.Done():
		}
	}
	if err != nil {
		return nil, err
	}
	f.settle(at, last)
	return at, nil
}

// settle makes a spot the present one.
func (f *follower) settle(at, last *spot) {
	fs := f.set
	if f.dev == nil {
		f.dev = f
		if o, is := at.Device.(*openSpot); is { // one wait for a request, not for each of its parts
			f.limits, at.Device = o.limits, o.raw
			f.dev = nbd.Limited(f, f.limits)
		}
		fs.mu.Lock()
		fs.mu.devs[f.dev] = f
		fs.mu.Unlock()
	} else if o, is := at.Device.(*openSpot); is {
		at.Device = o.dev
	}
	f.at.Store(at)
	if last == nil {
		return
	}
	if f.limits != nil && last.owner == nil { // whoever has the volume keeps to them now
		_ = f.limits.Set(qos.Limits{}) // which are in order
	}
	last.leave()
	fs.s.log.Info("clients follow their volume", "medium", f.rec.ID, "name", f.rec.Name, "here", at.owner == nil)
}

// giveUp disconnects the clients.
func (f *follower) giveUp(err error) {
	if f.lost.Swap(true) {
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
	fs.s.log.Warn("clients of a volume disconnected", "medium", f.rec.ID, "name", f.rec.Name, "err", err)
	if fs.s.nbd != nil {
		fs.s.nbd.Drop(f.dev)
	}
}

// follows waits until another owner has followed on last, and fails if the clients must not
// go on there.
func (f *follower) follows(ctx context.Context, last *spot, cause error) error {
	if last == nil {
		return nil
	}
	if strings.Contains(f.export, "@@") {
		return fmt.Errorf("import to volume %q was cut off: %w", f.rec.Name, atoll.ErrUnreachable)
	}
	// Clients of an owner that was taken over are disconnected in any case (drop).
	s, durable := f.set.s, f.rec.Props[propCache] == "writethrough" && last.owner != nil
	missed := time.Now().Add(missFor)
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		h, err := s.cat.Head(ctx, f.rec.ID)
		if err != nil {
			return err
		}
		_, alive := s.cat.State().Processes[h.Process]
		switch {
		case h.Clean || h.Epoch > last.epoch:
			if durable || h.Since != 0 && h.Since <= last.epoch {
				return nil
			}
			return fmt.Errorf("the owner of volume %q has died, and what it had not written: %w", f.rec.Name, atoll.ErrFenced)
		case !alive && durable && errors.Is(cause, atoll.ErrUnreachable):
			return nil // this server takes it over, or finds who does
		case !alive, errors.Is(cause, atoll.ErrUnreachable) && time.Now().After(missed):
			return fmt.Errorf("the owner of volume %q is gone: %w", f.rec.Name, atoll.ErrUnreachable)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("wait for the next owner of volume %q: %w", f.rec.Name, atoll.ErrTimeout)
		}
	}
}

// openSpot is a volume that is open here.
type openSpot struct {
	nbd.Device
	*openVolume
}

// connect opens the volume here, or at the server that has it.
func (f *follower) connect(ctx context.Context) (*spot, error) {
	s := f.set.s
	rec, err := s.cat.Medium(ctx, f.rec.ID)
	if err != nil {
		return nil, err
	}
	export := rec.Name + strings.TrimPrefix(f.export, f.rec.Name)
	h, err := s.cat.Head(ctx, f.rec.ID)
	if err != nil {
		return nil, err
	}
	var o *openVolume
	owner, err := s.openOrFind(ctx, rec.ID, func(ctx context.Context) (err error) {
		_, _, staging := splitName(export)
		o, err = s.volumes.openHere(ctx, rec, staging)
		return err
	})
	if err != nil {
		return nil, err
	}
	if owner == nil {
		return &spot{
			Device: &openSpot{o.dev, o}, epoch: o.medium.Epoch(), leave: func() { s.volumes.Release(o.dev) },
			gone: func() bool { return !o.medium.Valid() },
		}, nil
	}
	far, err := f.set.dial(ctx, owner, export)
	if err != nil {
		return nil, err
	}
	return &spot{Device: far, epoch: h.Epoch, owner: owner, leave: far.close, gone: far.broken}, nil
}

// Size implements nbd.Device.
func (f *follower) Size() int64 { return f.at.Load().Size() }

// ReadOnly implements nbd.Device.
func (f *follower) ReadOnly() bool { return f.at.Load().ReadOnly() }

// Read implements nbd.Device.
func (f *follower) Read(ctx context.Context, p []byte, off int64) (err error) {
	for at := f.at.Load(); at != nil; at = f.next(ctx, at, err) {
		if err = at.Read(ctx, p, off); err == nil {
			return nil
		}
	}
	return err
}

// Write implements nbd.Device.
func (f *follower) Write(ctx context.Context, b *host.Buffer, p []byte, off int64, fua bool) error {
	return f.change(ctx, func(at *spot) error { return at.Write(ctx, b, p, off, fua) })
}

// Flush implements nbd.Device.
func (f *follower) Flush(ctx context.Context) (err error) {
	for at := f.at.Load(); at != nil; at = f.next(ctx, at, err) {
		if err = at.Flush(ctx); err == nil {
			return nil
		}
	}
	return err
}

// Discard implements nbd.Device.
func (f *follower) Discard(ctx context.Context, off, n int64, fua bool) error {
	return f.change(ctx, func(at *spot) error { return at.Discard(ctx, off, n, fua) })
}

// Zero implements nbd.Device.
func (f *follower) Zero(ctx context.Context, off, n int64, punch, fua bool) error {
	return f.change(ctx, func(at *spot) error { return at.Zero(ctx, off, n, punch, fua) })
}

// Prefetch implements nbd.Device.
func (f *follower) Prefetch(ctx context.Context, off, n int64) (err error) {
	for at := f.at.Load(); at != nil; at = f.next(ctx, at, err) {
		if err = at.Prefetch(ctx, off, n); err == nil {
			return nil
		}
	}
	return err
}

// Extents implements nbd.Device. What was told is not told again.
func (f *follower) Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) (err error) {
	more := true
	for at := f.at.Load(); at != nil; at = f.next(ctx, at, err) {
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
func (f *follower) Contexts(ctx context.Context) ([]string, error) {
	if v, ok := f.at.Load().Device.(nbd.Versioned); ok {
		return v.Contexts(ctx)
	}
	return nil, nil
}

// Status implements nbd.Versioned.
func (f *follower) Status(ctx context.Context, name string, off, n int64, fn func(n int64, flags uint32) bool) (err error) {
	more := true
	for at := f.at.Load(); at != nil; at = f.next(ctx, at, err) {
		v, ok := at.Device.(nbd.Versioned)
		if !ok {
			return fmt.Errorf("tell %s: %w", name, atoll.ErrNotExist)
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

// farDevice is a volume at the server that owns it. Calls do not end before it is known
// what became of them: else another client could begin while they are under way (N4).
type farDevice struct {
	*nbd.Client
	size   atomic.Int64 // what it was when a client came last
	set    *followers
	owner  *catalog.Process
	export string
	dead   atomic.Bool
	mu     struct {
		sync.Mutex
		told map[string]*nbd.Client // by what they can tell of it
	}
}

// dial opens an export at another server.
func (fs *followers) dial(ctx context.Context, owner *catalog.Process, export string, contexts ...string) (*farDevice, error) {
	c, err := nbd.Dial(ctx, nbd.Address{Network: "tcp", Addr: owner.Wire, Export: export}.String(), nbd.DialOptions{
		Contexts: contexts,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := fs.s.dialOwner(ctx, owner, protoNBD)
			if err != nil {
				return nil, err
			}
			if t, ok := conn.NetConn().(*net.TCPConn); ok {
				err = t.SetLinger(0) // what is not sent when it is closed is never to arrive
			}
			return conn, err
		},
	})
	var said *nbd.ServerError
	if errors.As(err, &said) && said.Text != "" {
		return nil, repeated{said}
	}
	if err != nil {
		return nil, err
	}
	f := &farDevice{Client: c, set: fs, owner: owner, export: export}
	f.mu.told = map[string]*nbd.Client{}
	f.size.Store(c.Size())
	return f, nil
}

// repeated is what another server said, in its words only.
type repeated struct{ *nbd.ServerError }

// Error implements error.
func (r repeated) Error() string { return r.Text }

func (f *farDevice) broken() bool { return f.dead.Load() }

func (f *farDevice) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.mu.told {
		_ = c.Close() // nothing is under way
	}
	_ = f.Client.Close()
}

// note remembers that the connection is broken.
func (f *farDevice) note(err error) error {
	if errors.Is(err, atoll.ErrUnreachable) {
		f.dead.Store(true)
	}
	return err
}

// Size implements nbd.Device.
func (f *farDevice) Size() int64 { return f.size.Load() }

// ReadOnly implements nbd.Device.
func (f *farDevice) ReadOnly() bool { return f.Features().ReadOnly }

// Read implements nbd.Device.
func (f *farDevice) Read(_ context.Context, p []byte, off int64) error {
	return f.note(f.ReadAt(f.set.life, p, off))
}

// Write implements nbd.Device.
func (f *farDevice) Write(_ context.Context, _ *host.Buffer, p []byte, off int64, fua bool) error {
	return f.note(f.WriteAt(f.set.life, p, off, fua))
}

// Flush implements nbd.Device.
func (f *farDevice) Flush(context.Context) error { return f.note(f.Client.Flush(f.set.life)) }

// Discard implements nbd.Device.
func (f *farDevice) Discard(_ context.Context, off, n int64, fua bool) error {
	return f.note(f.Trim(f.set.life, off, n, fua))
}

// Zero implements nbd.Device.
func (f *farDevice) Zero(_ context.Context, off, n int64, punch, fua bool) error {
	return f.note(f.Client.Zero(f.set.life, off, n, punch, fua))
}

// Prefetch implements nbd.Device.
func (f *farDevice) Prefetch(_ context.Context, off, n int64) error {
	return f.note(f.Cache(f.set.life, off, n))
}

// Extents implements nbd.Device.
func (f *farDevice) Extents(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	all, err := f.BlockStatus(ctx, off, n)
	for _, e := range all {
		if !fn(e.Length, e.Hole && e.Zero) {
			break
		}
	}
	return f.note(err)
}

// Status implements nbd.Versioned. What is asked for is agreed on when a connection begins,
// so each context has one of its own.
func (f *farDevice) Status(ctx context.Context, name string, off, n int64, fn func(n int64, flags uint32) bool) error {
	f.mu.Lock()
	c := f.mu.told[name]
	f.mu.Unlock()
	if c == nil {
		d, err := f.set.dial(ctx, f.owner, f.export, name)
		if err != nil {
			return err
		}
		f.mu.Lock()
		if c = cmp.Or(f.mu.told[name], d.Client); c != d.Client {
			_ = d.Client.Close() // another was quicker
		}
		f.mu.told[name] = c
		f.mu.Unlock()
	}
	return c.Status(ctx, name, off, n, fn)
}
