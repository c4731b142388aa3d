package mimei

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// A medium is used where it is open. When that is another server, a visit is a
// connection to it. On that the other server does what it is asked: single operations on
// file systems, and whole calls on databases, whose transactions live there. Rights are
// looked at before, by the server with the sessions. When the connection ends, so does the
// visit, with all that it held.

// Elsewhere is what Backend.Visit fails with when another server has the medium open.
type Elsewhere struct {
	// Connect makes a connection that the other server gives to Service.ServeMember.
	Connect func(ctx context.Context) (net.Conn, error)
}

// Error implements error.
func (e *Elsewhere) Error() string {
	return fmt.Sprintf("the medium is open at another server: %v", atoll.ErrFenced)
}

// Unwrap returns the kind of the error.
func (e *Elsewhere) Unwrap() error { return atoll.ErrFenced }

// visit opens a medium wherever it is.
func (s *Service) visit(ctx context.Context, kind Kind, name string, number uint64) (v *Visit, err error) {
	err = atPrimary(ctx, func() (err error) {
		v, err = s.backend.Visit(ctx, kind, name, number)
		return err
	}, func(there *Elsewhere) (err error) {
		v, err = there.visit(ctx, kind, name)
		return err
	})
	return v, err
}

// atPrimary calls local, and remote if that fails with *Elsewhere. It retries both while the
// medium's primary changes, so they must be idempotent.
func atPrimary(ctx context.Context, local func() error, remote func(*Elsewhere) error) error {
	return await.Primary(ctx, true, func() (await.Outcome, error) {
		var there *Elsewhere
		if err := local(); !errors.As(err, &there) {
			return await.Done, err
		}
		err := remote(there)
		if !await.PrimaryLost(err) {
			return await.Done, err
		}
		return await.Unknown, fmt.Errorf("find the server that has the medium open: %v: %w", err, atoll.ErrUnavailable)
	})
}

// question is what one server asks another: first to visit a medium, then for operations
// by their names in deeds. Only the fields that an operation needs are set.
type question struct {
	ID    uint64
	Op    string // opCancel gives up the question with this ID
	Limit time.Duration

	Ino, To       uint64
	Name, NewName string
	Data          []byte
	Off, Dst, Len int64
	Flags         uint32
	Make          fs.Make
	Set           fs.Set
}

// response is the answer to a question.
type response struct {
	ID    uint64
	Error failure

	Attr    fs.Attr
	Attrs   []fs.Attr
	Entries []fs.Entry
	Usage   fs.Usage
	Quota   fs.Quota
	Names   []string
	Data    []byte
	Len     int64
	Changes []mimei.Change
	News    []fs.Change
}

const (
	opVisit  = "visit"
	opCancel = "cancel"
	// opLock comes instead of opVisit, and is the only question of its connection.
	opLock = "lock"

	// Of file systems: what has changed.
	opNews = "news"

	// Of databases: a call, the digest of all, and what differs from a version.
	opCall = "call"
	opSum  = "sum"
	opDiff = "diff"
	// opLoad loads items of an import.
	opLoad = "load"
)

// failure is an error on its way: what is wrong, and of which kind it is.
type failure struct {
	Text  string // "" for none
	Code  mimei.Code
	Errno syscall.Errno
	Kind  int // of atoll.Kinds, from 1 on
}

func failureOf(err error) (f failure) {
	if err == nil {
		return f
	}
	f.Text = err.Error()
	var e *mimei.Error
	var p *fs.Error
	switch {
	case errors.As(err, &e):
		f.Code, f.Text = e.Code, e.Text
	case errors.As(err, &p):
		f.Errno = p.Errno
	default:
		for i, kind := range atoll.Kinds() {
			if errors.Is(err, kind) {
				f.Kind = i + 1
				break
			}
		}
	}
	return f
}

// err is the error that it was, as far as anybody asks.
func (f failure) err() error {
	kinds := atoll.Kinds()
	switch {
	case f.Text == "":
		return nil
	case f.Code != "":
		return &mimei.Error{Code: f.Code, Text: f.Text}
	case f.Errno != 0:
		for _, e := range []error{
			fs.ErrNotExist, fs.ErrExist, fs.ErrNotDir, fs.ErrIsDir, fs.ErrNotEmpty, fs.ErrNameTooLong, fs.ErrTooManyLink, fs.ErrLoop, fs.ErrInvalid, fs.ErrPerm,
			fs.ErrAccess, fs.ErrTooBig, fs.ErrNoAttr, fs.ErrAttrTooBig, fs.ErrNoData, fs.ErrStale, fs.ErrReadOnly, fs.ErrNoSpace, fs.ErrQuota, fs.ErrUnsupported,
			fs.ErrCrossDevice,
		} {
			if fs.Errno(e) == f.Errno {
				return e
			}
		}
	case f.Kind > 0 && f.Kind <= len(kinds):
		return fmt.Errorf("%s: %w", f.Text, kinds[f.Kind-1])
	}
	return fmt.Errorf("%s: %w", f.Text, atoll.ErrIO)
}

// far is a connection to the server that has a medium open. It implements Files.
type far struct {
	nc    net.Conn
	write sync.Mutex // one writes at a time
	enc   *gob.Encoder
	ended chan struct{}
	mu    struct {
		sync.Mutex
		next  uint64
		waits map[uint64]chan *response
		err   error // why it has ended
	}
}

var _ Files = (*far)(nil)

// visit visits a medium at the server that has it open.
func (e *Elsewhere) visit(ctx context.Context, kind Kind, name string) (*Visit, error) {
	f, leave, err := e.open(ctx, question{Op: opVisit, Name: name, NewName: string(kind)})
	if err != nil {
		return nil, err
	}
	v := &Visit{far: f, Ended: f.ended, Leave: leave}
	if kind == KindFS {
		v.Files = f
	}
	return v, nil
}

// open connects and asks the first question. On success the caller must call leave.
func (e *Elsewhere) open(ctx context.Context, first question) (f *far, leave func(), err error) {
	nc, err := e.Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	f = &far{nc: nc, enc: gob.NewEncoder(nc), ended: make(chan struct{})}
	f.mu.waits = map[uint64]chan *response{}
	var wg sync.WaitGroup
	wg.Go(f.read)
	leave = func() {
		_ = nc.Close()
		wg.Wait()
	}
	if _, err := f.ask(ctx, first); err != nil {
		leave()
		return nil, nil, err
	}
	return f, leave, nil
}

// read hands answers to those who wait for them.
func (f *far) read() {
	dec := gob.NewDecoder(f.nc)
	var err error
	for {
		a := &response{}
		if err = dec.Decode(a); err != nil {
			break
		}
		f.mu.Lock()
		wait := f.mu.waits[a.ID]
		delete(f.mu.waits, a.ID)
		f.mu.Unlock()
		if wait != nil {
			wait <- a
		}
	}
	_ = f.nc.Close()
	f.mu.Lock()
	f.mu.err = fmt.Errorf("the server that has the medium open: %v: %w", err, atoll.ErrUnreachable)
	f.mu.Unlock()
	close(f.ended)
}

// ask asks a question and waits for the answer. Without one it is unknown whether
// anything was done. The response is never nil.
func (f *far) ask(ctx context.Context, q question) (*response, error) {
	wait := make(chan *response, 1)
	f.mu.Lock()
	if err := f.mu.err; err != nil {
		f.mu.Unlock()
		return &response{}, err
	}
	f.mu.next++
	q.ID = f.mu.next
	f.mu.waits[q.ID] = wait
	f.mu.Unlock()
	if until, ok := ctx.Deadline(); ok {
		q.Limit = time.Until(until)
	}
	if err := f.send(q); err != nil {
		return &response{}, err
	}
	select {
	case a := <-wait:
		return a, a.Error.err()
	case <-f.ended:
		select {
		case a := <-wait:
			return a, a.Error.err()
		default:
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		return &response{}, f.mu.err
	case <-ctx.Done():
		f.mu.Lock()
		delete(f.mu.waits, q.ID)
		f.mu.Unlock()
		return &response{}, errors.Join(fmt.Errorf("wait for the server that has the medium open: %w", context.Cause(ctx)), f.send(question{ID: q.ID, Op: opCancel}))
	}
}

func (f *far) send(q question) error {
	f.write.Lock()
	defer f.write.Unlock()
	err := f.nc.SetWriteDeadline(time.Now().Add(callTimeout))
	if err == nil {
		err = f.enc.Encode(q)
	}
	if err != nil {
		_ = f.nc.Close() // which the reader notices
		return fmt.Errorf("ask the server that has the medium open: %v: %w", err, atoll.ErrUnreachable)
	}
	return nil
}

// call has a call on a database done; its handle is that of the visit.
func (f *far) call(ctx context.Context, name string, args []any) (any, error) {
	text, err := value.Pack(args)
	if err != nil {
		return nil, err
	}
	a, err := f.ask(ctx, question{Op: opCall, Name: name, Data: text})
	if err != nil {
		return nil, err
	}
	return value.Unpack(a.Data)
}

// now is ask for operations that have no context.
func (f *far) now(q question) (*response, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return f.ask(ctx, q)
}

func (f *far) attr(q question) (fs.Attr, error) {
	a, err := f.now(q)
	return a.Attr, err
}

func (f *far) tell(q question) error {
	_, err := f.now(q)
	return err
}

// Attr implements Files.
func (f *far) Attr(ino uint64) (fs.Attr, error) { return f.attr(question{Op: "attr", Ino: ino}) }

// Lookup implements Files.
func (f *far) Lookup(parent uint64, name string) (fs.Attr, error) {
	return f.attr(question{Op: "lookup", Ino: parent, Name: name})
}

// Readlink implements Files.
func (f *far) Readlink(ino uint64) (string, error) {
	a, err := f.now(question{Op: "readlink", Ino: ino})
	return string(a.Data), err
}

// ReadDir implements Files.
func (f *far) ReadDir(ino, cookie uint64, fn func(*fs.Entry) bool) error {
	return f.ReadDirAttr(ino, cookie, func(e *fs.Entry, _ *fs.Attr) bool { return fn(e) })
}

// ReadDirAttr implements Files.
func (f *far) ReadDirAttr(ino, cookie uint64, fn func(*fs.Entry, *fs.Attr) bool) error {
	for {
		a, err := f.now(question{Op: "list", Ino: ino, To: cookie})
		if err != nil || len(a.Entries) == 0 {
			return err
		}
		for i := range a.Entries {
			attr := &a.Attrs[i]
			if attr.Ino == 0 {
				attr = nil
			}
			if !fn(&a.Entries[i], attr) {
				return nil
			}
			cookie = a.Entries[i].Cookie
		}
	}
}

// Usage implements Files.
func (f *far) Usage(ctx context.Context, dir uint64) (fs.Usage, error) {
	a, err := f.ask(ctx, question{Op: "usage", Ino: dir})
	return a.Usage, err
}

// Quota implements Files.
func (f *far) Quota(ctx context.Context, id uint64) (fs.Quota, fs.Usage, error) {
	a, err := f.ask(ctx, question{Op: "quota", Ino: id})
	return a.Quota, a.Usage, err
}

// Make implements Files.
func (f *far) Make(parent uint64, name string, m fs.Make) (fs.Attr, error) {
	return f.attr(question{Op: "make", Ino: parent, Name: name, Make: m})
}

// Temp implements Files.
func (f *far) Temp(parent uint64, m fs.Make) (fs.Attr, error) {
	return f.attr(question{Op: "temp", Ino: parent, Make: m})
}

// Link implements Files.
func (f *far) Link(ino, parent uint64, name string) (fs.Attr, error) {
	return f.attr(question{Op: "link", Ino: ino, To: parent, Name: name})
}

// Rename implements Files.
func (f *far) Rename(parent uint64, name string, newParent uint64, newName string, flags uint32) error {
	return f.tell(question{Op: "rename", Ino: parent, Name: name, To: newParent, NewName: newName, Flags: flags})
}

// Unlink implements Files.
func (f *far) Unlink(parent uint64, name string) error {
	return f.tell(question{Op: "unlink", Ino: parent, Name: name})
}

// Rmdir implements Files.
func (f *far) Rmdir(parent uint64, name string) error {
	return f.tell(question{Op: "rmdir", Ino: parent, Name: name})
}

// SetAttr implements Files.
func (f *far) SetAttr(ctx context.Context, ino uint64, s fs.Set) (fs.Attr, error) {
	a, err := f.ask(ctx, question{Op: "setattr", Ino: ino, Set: s})
	return a.Attr, err
}

// GetXattr implements Files.
func (f *far) GetXattr(ino uint64, name string) ([]byte, error) {
	a, err := f.now(question{Op: "getxattr", Ino: ino, Name: name})
	return a.Data, err
}

// ListXattr implements Files.
func (f *far) ListXattr(ino uint64) ([]string, error) {
	a, err := f.now(question{Op: "listxattr", Ino: ino})
	return a.Names, err
}

// SetXattr implements Files.
func (f *far) SetXattr(ino uint64, name string, value []byte, flags uint32) error {
	return f.tell(question{Op: "setxattr", Ino: ino, Name: name, Data: value, Flags: flags})
}

// RemoveXattr implements Files.
func (f *far) RemoveXattr(ino uint64, name string) error {
	return f.tell(question{Op: "removexattr", Ino: ino, Name: name})
}

// Read implements Files.
func (f *far) Read(ctx context.Context, ino uint64, p []byte, off int64) (int, error) {
	n := 0
	for n < len(p) {
		want := min(farPiece, len(p)-n)
		a, err := f.ask(ctx, question{Op: "read", Ino: ino, Off: off + int64(n), Len: int64(want)})
		n += copy(p[n:], a.Data)
		if err != nil || len(a.Data) < want {
			return n, err
		}
	}
	return n, nil
}

// farPiece bounds what is read at a time.
const farPiece = 4 << 20

// Write implements Files.
func (f *far) Write(ctx context.Context, ino uint64, p []byte, off int64, kill bool) error {
	flags := uint32(0)
	if kill {
		flags = 1
	}
	_, err := f.ask(ctx, question{Op: "write", Ino: ino, Data: p, Off: off, Flags: flags})
	return err
}

// Copy implements Files.
func (f *far) Copy(ctx context.Context, from uint64, off int64, to uint64, dst, n int64) (int64, error) {
	a, err := f.ask(ctx, question{Op: "copy", Ino: from, Off: off, To: to, Dst: dst, Len: n})
	return a.Len, err
}

// Seek implements Files.
func (f *far) Seek(ino uint64, off int64, hole bool) (int64, error) {
	q := question{Op: "seek", Ino: ino, Off: off}
	if hole {
		q.Flags = 1
	}
	a, err := f.now(q)
	return a.Len, err
}

// Fsync implements Files.
func (f *far) Fsync(ctx context.Context, ino uint64) error {
	_, err := f.ask(ctx, question{Op: "fsync", Ino: ino})
	return err
}

// Hold implements Files. It is done when it returns: what follows may need it.
func (f *far) Hold(ino uint64) { _ = f.tell(question{Op: "hold", Ino: ino}) } // without an answer the visit is over

// Forget implements Files.
func (f *far) Forget(ino, n uint64) {
	_ = f.tell(question{Op: "forget", Ino: ino, Len: int64(n)}) // as in Hold
}
