package mimei

import (
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// host serves one visit of another server to a medium that is open here.
type host struct {
	s     *Service
	v     *Visit
	h     *handle // of a database
	nc    net.Conn
	write sync.Mutex
	enc   *gob.Encoder
	wg    sync.WaitGroup
	mu    struct {
		sync.Mutex
		running map[uint64]context.CancelFunc
	}
}

// ServeMember serves a connection of another server, which has looked at the rights of
// whoever it asks for. It returns when that leaves, or the medium is open here no more.
func (s *Service) ServeMember(nc net.Conn) {
	defer nc.Close()
	if s.enter() != nil {
		return // the other side looks for the medium's next server
	}
	defer s.calls.Done()
	ctx, cancel := context.WithCancel(asServer(context.Background()))
	defer cancel()
	h := &host{s: s, nc: nc, enc: gob.NewEncoder(nc)}
	h.mu.running = map[uint64]context.CancelFunc{}
	dec := gob.NewDecoder(nc)
	var q question
	if err := nc.SetReadDeadline(time.Now().Add(callTimeout)); err != nil || dec.Decode(&q) != nil {
		return
	}
	if q.Op == opLock {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		h.answer(&response{ID: q.ID, Error: failureOf(s.backend.Lock(ctx, Kind(q.NewName), q.Name, q.Flags != 0))})
		return
	}
	err := h.begin(ctx, q)
	h.answer(&response{ID: q.ID, Error: failureOf(err)})
	if err != nil || nc.SetReadDeadline(time.Time{}) != nil {
		return
	}
	defer h.end(ctx)
	h.wg.Go(func() {
		select {
		case <-ctx.Done():
		case <-s.quit:
		case <-h.v.Ended:
		}
		_ = nc.Close()
	})
	for {
		q := question{}
		if dec.Decode(&q) != nil {
			break
		}
		h.take(ctx, q)
	}
	cancel()
	h.wg.Wait()
}

// begin opens the medium that the other server wants to visit.
func (h *host) begin(ctx context.Context, q question) (err error) {
	if q.Op != opVisit {
		return fmt.Errorf("%q before the medium was named: %w", q.Op, atoll.ErrInvalid)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if h.v, err = h.s.backend.Visit(ctx, Kind(q.NewName), q.Name, 0); err != nil || h.v.DB == nil {
		return err
	}
	h.h = &handle{session: &session{admin: true, handles: map[string]*handle{}}, mid: q.Name, trusted: true}
	h.h.seat = newSeat(func(context.Context) (*Visit, error) {
		return nil, fmt.Errorf("the database was closed: %w", atoll.ErrFenced)
	})
	h.h.seat.mu.visit = h.v // the only one: the visitor comes again when it has ended
	if _, err = h.s.keep(h.h); err != nil {
		h.v.Leave()
	}
	return err
}

func (h *host) end(ctx context.Context) {
	if h.h == nil {
		h.v.Leave()
		return
	}
	h.s.endHandle(ctx, h.h)
}

// take begins to answer a question.
func (h *host) take(ctx context.Context, q question) {
	h.mu.Lock()
	if q.Op == opCancel {
		if cancel := h.mu.running[q.ID]; cancel != nil {
			cancel()
		}
		h.mu.Unlock()
		return
	}
	limit := callTimeout
	if q.Limit > 0 {
		limit = min(slowTimeout, q.Limit)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	h.mu.running[q.ID] = cancel
	h.mu.Unlock()
	h.wg.Go(func() {
		defer h.s.survive(h.nc)
		a := &response{}
		err := h.do(ctx, &q, a)
		a.ID, a.Error = q.ID, failureOf(err)
		h.mu.Lock()
		delete(h.mu.running, q.ID)
		h.mu.Unlock()
		cancel()
		h.answer(a)
		if h.v.ended() {
			_ = h.nc.Close() // the visitor comes again
		}
	})
}

func (h *host) answer(a *response) {
	h.write.Lock()
	defer h.write.Unlock()
	err := h.nc.SetWriteDeadline(time.Now().Add(callTimeout))
	if err == nil {
		err = h.enc.Encode(a)
	}
	if err != nil {
		_ = h.nc.Close()
	}
}

// do does what a question asks for.
func (h *host) do(ctx context.Context, q *question, a *response) (err error) {
	if h.h != nil {
		switch q.Op {
		case opCall:
			return h.call(ctx, q, a)
		case opSum:
			a.Data, err = h.v.sum(ctx)
			return err
		case opDiff:
			return h.differ(ctx, q, a)
		case opLoad:
			return h.load(ctx, q)
		}
	}
	if q.Op == opNews && h.v.Files != nil {
		ctx, cancel := context.WithTimeout(ctx, q.Limit*9/10) // so that the answer is in time
		defer cancel()
		list, lost, err := h.v.news(ctx)
		if a.News = list; lost {
			a.Len = 1
		}
		return err
	}
	deed := deeds[q.Op]
	if deed == nil || h.v.Files == nil {
		return fmt.Errorf("operation %q: %w", q.Op, atoll.ErrUnsupported)
	}
	return deed(ctx, h.v.Files, q, a)
}

// call does a call on the database.
func (h *host) call(ctx context.Context, q *question, a *response) error {
	x, err := value.Unpack(q.Data)
	if err != nil {
		return err
	}
	args, _ := x.([]any)
	out, err := h.s.Call(ctx, q.Name, append([]any{h.h.id}, args...))
	if err != nil {
		return err
	}
	if a.Data, err = value.Pack(out); err != nil {
		return fail(mimei.ErrInternal, "answer %s: %v", q.Name, err)
	}
	return nil
}

// load loads items of an import.
func (h *host) load(ctx context.Context, q *question) error {
	var batch []*item
	for s := readItems(bytes.NewReader(q.Data)); ; {
		i, err := s.next()
		if err == io.EOF {
			return h.v.load(ctx, batch)
		}
		if err != nil {
			return err
		}
		batch = append(batch, i)
	}
}

// differ lists what differs from a version to the present state.
func (h *host) differ(ctx context.Context, q *question, a *response) error {
	from, err := h.s.backend.Visit(ctx, KindDB, q.Name, q.To)
	if err != nil {
		return err
	}
	defer from.Leave()
	return h.s.differ(ctx, q.Name, q.To, from, h.v, func(c mimei.Change) bool {
		a.Changes = append(a.Changes, c)
		return len(a.Changes) <= maxChanges
	})
}

// deeds are the operations on file systems.
var deeds = map[string]func(context.Context, Files, *question, *response) error{
	"attr": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.Attr(q.Ino)
		return err
	},
	"lookup": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.Lookup(q.Ino, q.Name)
		return err
	},
	"readlink": func(_ context.Context, f Files, q *question, a *response) error {
		target, err := f.Readlink(q.Ino)
		a.Data = []byte(target)
		return err
	},
	"list": func(_ context.Context, f Files, q *question, a *response) error {
		return f.ReadDirAttr(q.Ino, q.To, func(e *fs.Entry, attr *fs.Attr) bool {
			if attr == nil {
				attr = &fs.Attr{}
			}
			a.Entries, a.Attrs = append(a.Entries, *e), append(a.Attrs, *attr)
			return len(a.Entries) < 1000
		})
	},
	"usage": func(ctx context.Context, f Files, q *question, a *response) (err error) {
		a.Usage, err = f.Usage(ctx, q.Ino)
		return err
	},
	"quota": func(ctx context.Context, f Files, q *question, a *response) (err error) {
		a.Quota, a.Usage, err = f.Quota(ctx, q.Ino)
		return err
	},
	"make": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.Make(q.Ino, q.Name, q.Make)
		return err
	},
	"temp": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.Temp(q.Ino, q.Make)
		return err
	},
	"link": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.Link(q.Ino, q.To, q.Name)
		return err
	},
	"rename": func(_ context.Context, f Files, q *question, _ *response) error {
		return f.Rename(q.Ino, q.Name, q.To, q.NewName, q.Flags)
	},
	"unlink": func(_ context.Context, f Files, q *question, _ *response) error { return f.Unlink(q.Ino, q.Name) },
	"rmdir":  func(_ context.Context, f Files, q *question, _ *response) error { return f.Rmdir(q.Ino, q.Name) },
	"setattr": func(ctx context.Context, f Files, q *question, a *response) (err error) {
		a.Attr, err = f.SetAttr(ctx, q.Ino, q.Set)
		return err
	},
	"getxattr": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Data, err = f.GetXattr(q.Ino, q.Name)
		return err
	},
	"listxattr": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Names, err = f.ListXattr(q.Ino)
		return err
	},
	"setxattr": func(_ context.Context, f Files, q *question, _ *response) error {
		return f.SetXattr(q.Ino, q.Name, q.Data, q.Flags)
	},
	"removexattr": func(_ context.Context, f Files, q *question, _ *response) error { return f.RemoveXattr(q.Ino, q.Name) },
	"read": func(ctx context.Context, f Files, q *question, a *response) error {
		p := make([]byte, min(max(q.Len, 0), farPiece))
		n, err := f.Read(ctx, q.Ino, p, q.Off)
		a.Data = p[:n]
		return err
	},
	"write": func(ctx context.Context, f Files, q *question, _ *response) error {
		return f.Write(ctx, q.Ino, q.Data, q.Off, q.Flags != 0)
	},
	"copy": func(ctx context.Context, f Files, q *question, a *response) (err error) {
		a.Len, err = f.Copy(ctx, q.Ino, q.Off, q.To, q.Dst, q.Len)
		return err
	},
	"seek": func(_ context.Context, f Files, q *question, a *response) (err error) {
		a.Len, err = f.Seek(q.Ino, q.Off, q.Flags != 0)
		return err
	},
	"fsync": func(ctx context.Context, f Files, q *question, _ *response) error { return f.Fsync(ctx, q.Ino) },
	"hold":  func(_ context.Context, f Files, q *question, _ *response) error { f.Hold(q.Ino); return nil },
	"forget": func(_ context.Context, f Files, q *question, _ *response) error {
		f.Forget(q.Ino, uint64(q.Len))
		return nil
	},
}
