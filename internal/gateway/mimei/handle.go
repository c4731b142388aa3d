package mimei

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// handle is an open medium, or file, of a session.
type handle struct {
	id      string
	session *session
	mid     string
	number  uint64 // of the version; 0 is cur
	used    atomic.Int64
	txBytes atomic.Int64 // about what the open transaction adds
	seat    *seat
	file    *file // nil of a database
	trusted bool  // of another server, which has looked at the rights

	right   auth.Right // The handle is closed when this is lost, so that it no longer keeps its medium in use.
	release func()     // It ends the hold on that right, and may be nil. Service.mu guards it.

	unreadBytes int64 // The file's unread entries count this much. Service.mu guards the field.

	mu sync.Mutex // guards the fields below
	tx *db.Txn
	// away is the visit at another server in which a transaction is open.
	away *Visit
	// watched is the visit of which FSWatch has told.
	watched *Visit
}

// open returns the transaction that is open on the handle, if there is one.
func (h *handle) open() *db.Txn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.tx
}

func (h *handle) touch() { h.used.Store(time.Now().UnixNano()) }

// handle finds a handle.
func (s *Service) handle(id string) (*handle, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.mu.handles[id]
	if h == nil {
		return nil, fail(mimei.ErrSession, "handle %q is closed, or never was", shorten(id))
	}
	h.touch()
	h.session.used.Store(h.used.Load())
	return h, nil
}

// keep gives a handle its id. Guests are not told apart, and do not keep each other out:
// when they have too many, one of these makes room.
func (s *Service) keep(h *handle) (string, error) {
	h.id = newID()
	h.touch()
	old, err := s.enlist(h)
	if err != nil {
		return "", err
	}
	if old != nil {
		s.endHandle(context.Background(), old)
	}
	return h.id, nil
}

// enlist makes a handle known, and returns the one that has to make room, if any.
func (s *Service) enlist(h *handle) (old *handle, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := h.session
	switch {
	case s.mu.closed || x.id != "" && s.mu.sessions[x.id] == nil:
		return nil, fail(mimei.ErrSession, "the session has ended")
	case len(s.mu.handles) >= s.maxOpen && !(x.guest && len(s.mu.ofGuests) >= maxHandles):
		return nil, fail(mimei.ErrTooLarge, "%d handles are open, and the server has no memory for more; close some, or raise --memory", s.maxOpen)
	case x.guest:
		if len(s.mu.ofGuests) >= maxHandles {
			old = takeIdle(s.mu.ofGuests, func(h *handle) int64 { return h.used.Load() })
		}
		s.mu.ofGuests[h.id] = h
	case len(x.handles) >= maxHandles:
		return nil, fail(mimei.ErrTooLarge, "the session has %d handles open; close some", maxHandles)
	}
	s.mu.handles[h.id], x.handles[h.id] = h, h
	if s.hold != nil {
		h.release = s.hold(h.right, func() { s.endHandle(context.Background(), h) })
	}
	return old, nil
}

// spare keeps a handle that ends with its request from having to make room.
func (s *Service) spare(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.ofGuests, id)
}

// endHandle closes a handle, and reports whether it was open.
func (s *Service) endHandle(ctx context.Context, h *handle) bool {
	s.mu.Lock()
	if h.release != nil {
		h.release()
	}
	_, open := s.mu.handles[h.id]
	delete(s.mu.handles, h.id)
	delete(s.mu.ofGuests, h.id)
	delete(h.session.handles, h.id)
	s.giveBack(h)
	s.dropUnread(h)
	s.mu.Unlock()
	if open {
		h.close(ctx)
	}
	return open
}

// close gives up what the handle holds.
func (h *handle) close(context.Context) {
	h.mu.Lock()
	tx := h.tx
	h.tx = nil
	h.mu.Unlock()
	if tx != nil {
		tx.Rollback()
	}
	if h.seat != nil {
		h.seat.leave()
	}
}

// MMClose closes a handle of any kind.
func (c calls) MMClose(ctx context.Context, mmsid string) error {
	h, err := c.s.handle(mmsid)
	if err != nil {
		return err
	}
	if !c.s.endHandle(ctx, h) {
		return fail(mimei.ErrSession, "handle %q is closed", shorten(mmsid))
	}
	return nil
}

// data is a database as a function of a call sees it.
type data struct {
	*db.Tx
	split bool
	reply *reply // of the call
}

// database finds the database of a handle, and checks the rights on it.
func (s *Service) database(ctx context.Context, id string, write bool) (*handle, *db.DB, error) {
	h, err := s.handle(id)
	if err != nil {
		return nil, nil, err
	}
	if h.file != nil {
		return nil, nil, fail(mimei.ErrType, "the handle is of files, not of a database")
	}
	want := uint64(mimei.RightRead)
	if write {
		want = mimei.RightWrite
	}
	if err := s.may(ctx, h, want); err != nil {
		return nil, nil, err
	}
	if write && h.number != 0 {
		return nil, nil, fail(mimei.ErrReadOnly, "versions do not change; open cur to write")
	}
	v, err := h.seat.take(ctx)
	if err == nil && write && !h.trusted {
		err = s.refuseImporting(h.mid)
	}
	if err == nil {
		err = h.stays(v)
	}
	if err != nil {
		return nil, nil, err
	}
	return h, v.DB, nil
}

// may checks the rights on the database of a handle.
func (s *Service) may(ctx context.Context, h *handle, want uint64) error {
	if h.trusted {
		return nil
	}
	_, err := s.allowed(ctx, h.session, h.mid, want)
	return err
}

// elsewhere says that a call has to be done at the server that has the database open.
type elsewhere struct {
	h *handle
	v *Visit
}

// Error implements error.
func (e *elsewhere) Error() string { return "the database is open at another server" }

// stays fails when a transaction has ended since its database moved, which is told once,
// and with *elsewhere when the database is not here.
func (h *handle) stays(v *Visit) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	lost := h.away != nil && h.away != v || h.tx != nil && v.far != nil
	if lost {
		if h.tx != nil {
			h.tx.Rollback()
		}
		h.tx, h.away = nil, nil
		return fail(mimei.ErrConflict, "the transaction ended as another server took the database over, or its client was unreachable; do it again")
	}
	if v.far != nil {
		return &elsewhere{h, v}
	}
	return nil
}

// pass has a call done where the database is, in the transaction that is open there.
func (e *elsewhere) pass(ctx context.Context, name string, args []any) (any, error) {
	out, err := e.v.far.call(ctx, name, args[1:])
	e.h.mu.Lock()
	defer e.h.mu.Unlock()
	switch {
	case name == "Begin" && err == nil:
		e.h.away = e.v
	case name == "Commit" || name == "Rollback" || errors.Is(err, mimei.ErrTxTimeout):
		e.h.away = nil
	}
	return out, err
}

// read runs fn on the database of a handle, or in its transaction.
func (s *Service) read(ctx context.Context, id string, fn func(data) error) error {
	return s.run(ctx, id, false, fn)
}

// write is read for what changes something. In a transaction fn runs once more at
// Commit.
func (s *Service) write(ctx context.Context, id string, fn func(data) error) error {
	return s.run(ctx, id, true, fn)
}

func (s *Service) run(ctx context.Context, id string, write bool, fn func(data) error) error {
	h, d, err := s.database(ctx, id, write)
	if err != nil {
		return err
	}
	return h.run(ctx, d, write, fn)
}

// run runs fn on the handle's database, or in its transaction.
func (h *handle) run(ctx context.Context, d *db.DB, write bool, fn func(data) error) error {
	do := func(tx *db.Tx) error { return fn(data{tx, d.Split(), &reply{}}) }
	switch tx := h.open(); {
	case tx != nil:
		return h.inTx(tx, do)
	case write:
		return d.Update(ctx, do)
	}
	return view(ctx, d, fn)
}

// inTx runs a call in a transaction. One that has run out of time is told of once.
func (h *handle) inTx(tx *db.Txn, fn func(*db.Tx) error) error {
	err := tx.Run(fn)
	if errors.Is(err, db.ErrTxTimeout) {
		h.mu.Lock()
		if h.tx == tx {
			h.tx = nil
		}
		h.mu.Unlock()
	}
	return replaced(err)
}

// late returns db.ErrTxTimeout if a transaction has run out of time, else nil.
func late(tx *db.Txn) error {
	if err := tx.Run(func(*db.Tx) error { return nil }); errors.Is(err, db.ErrTxTimeout) {
		return err
	}
	return nil
}

// replaced tells of a transaction that ended with the database it ran on.
func replaced(err error) error {
	if errors.Is(err, atoll.ErrClosed) || errors.Is(err, db.ErrTxDone) {
		return fail(mimei.ErrConflict, "the database was restored meanwhile; roll back and do it again")
	}
	return err
}

// Begin starts a transaction on a handle; it is rolled back after timeout seconds,
// a minute if that is 0.
func (c calls) Begin(ctx context.Context, dbsid string, timeout int) error {
	if timeout < 0 || timeout > 3600 {
		return fail(mimei.ErrArg, "timeout %d: want 1 to 3600 seconds, or 0 for 60", timeout)
	}
	if timeout == 0 {
		timeout = 60
	}
	h, d, err := c.s.database(ctx, dbsid, true)
	if err != nil {
		return err
	}
	if old := h.open(); old != nil && late(old) != nil {
		return h.inTx(old, func(*db.Tx) error { return nil }) // which tells of it, once
	}
	tx, err := d.Begin(ctx, time.Duration(timeout)*time.Second)
	if err != nil {
		return err
	}
	h.mu.Lock()
	first := h.tx == nil
	if first {
		h.tx = tx
		h.txBytes.Store(0)
	}
	h.mu.Unlock()
	if !first {
		tx.Rollback()
		return fail(mimei.ErrTx, "the handle has a transaction already; commit it or roll it back")
	}
	return nil
}

// endTx takes the transaction from a handle. It stays if it is to be committed and the
// right to write has been taken away since it began, or there is no space for it.
func (s *Service) endTx(ctx context.Context, id string, commit bool) (*db.Txn, error) {
	h, err := s.handle(id)
	if err != nil {
		return nil, err
	}
	if h.file == nil && h.number == 0 {
		if commit {
			if err := s.may(ctx, h, mimei.RightWrite); err != nil {
				return nil, err
			}
		}
		v, err := h.seat.take(ctx)
		if err == nil {
			err = h.stays(v)
		}
		if n := h.txBytes.Load(); err == nil && commit && n > 0 && h.open() != nil {
			err = v.DB.Admit(ctx, n)
		}
		if err != nil {
			return nil, err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	tx := h.tx
	h.tx = nil
	if tx == nil {
		return nil, fail(mimei.ErrTx, "the handle has no transaction; Begin starts one")
	}
	return tx, nil
}

// Commit makes the changes of a transaction, all or none. ErrConflict when others
// changed what it has read or written. When an answer is lost, TxStatus tells by the id,
// which is new each time, whether it was done.
func (c calls) Commit(ctx context.Context, dbsid string, id ...string) error {
	if len(id) > 0 && id[0] != "" {
		if err := txID(id[0]); err != nil {
			return err
		}
	}
	tx, err := c.s.endTx(ctx, dbsid, true)
	if err != nil {
		return err
	}
	if len(id) > 0 && id[0] != "" {
		err := tx.Run(func(tx *db.Tx) error {
			if !tx.Note([]byte(id[0])) {
				return fail(mimei.ErrExist, "a transaction %q was committed, or asked for, before", shorten(id[0]))
			}
			return nil
		})
		if err != nil {
			tx.Rollback()
			return replaced(err)
		}
	}
	return replaced(tx.Commit(ctx))
}

// Rollback ends a transaction without a change.
func (c calls) Rollback(ctx context.Context, dbsid string) error {
	tx, err := c.s.endTx(ctx, dbsid, false)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return late(tx)
}
