package mimei

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// changes collects what changes in a file system, from the first call of take on.
type changes struct {
	bell chan struct{} // has a token when there is something to take
	mu   struct {
		sync.Mutex
		begun bool
		list  []fs.Change
		lost  bool // there were more than maxNews
	}
}

// maxNews is how many changes are kept for a reader that does not come.
const maxNews = 10_000

// add is called by the file system, which must not wait.
func (n *changes) add(c fs.Change) {
	n.mu.Lock()
	if len(n.mu.list) < maxNews {
		n.mu.list = append(n.mu.list, c)
	} else {
		n.mu.lost = true
	}
	n.mu.Unlock()
	select {
	case n.bell <- struct{}{}:
	default:
	}
}

// news returns the changes since the last call, or none when the context ends before there
// are any. lost says that there were more. The first call returns at once.
func (v *Visit) news(ctx context.Context) (list []fs.Change, lost bool, err error) {
	if v.far != nil {
		a, err := v.far.ask(ctx, question{Op: opNews})
		if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, atoll.ErrTimeout) {
			err = nil
		}
		return a.News, a.Len != 0, err
	}
	n := &v.changes
	n.mu.Lock()
	if !n.mu.begun {
		n.mu.begun, n.bell = true, make(chan struct{}, 1)
		v.Watch(n.add)
		n.mu.Unlock()
		return nil, false, nil
	}
	n.mu.Unlock()
	select {
	case <-n.bell:
	case <-ctx.Done():
	case <-v.Ended:
		return nil, true, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	list, lost = n.mu.list, n.mu.lost
	n.mu.list, n.mu.lost = nil, false
	return list, lost, nil
}

// FSWatch waits until something changes in the directory of a handle, and returns the
// names that came, went or have other contents or attributes since the last call; "" is
// the directory or file itself, "*" that anything may have changed. The first call begins
// to watch and returns at once, the others nothing when nothing has changed in time.
func (c calls) FSWatch(ctx context.Context, fsid string, seconds int) ([]string, error) {
	limit, cancel, err := waiting(ctx, seconds)
	if err != nil {
		return nil, err
	}
	defer cancel()
	for {
		h, t, ino, err := c.s.file(ctx, fsid, false)
		if err != nil {
			return nil, err
		}
		v, err := h.seat.take(ctx)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		watched := h.watched
		h.watched = v
		h.mu.Unlock()
		list, lost, err := v.news(limit)
		if err == nil && len(list) > 0 { // the right may have ended meanwhile
			err = c.s.mayUse(ctx, h, false)
		}
		switch {
		case err != nil:
			return nil, err
		case watched == nil:
			return []string{}, nil
		case lost || watched != v: // it was opened anew, after a restore for instance
			return []string{"*"}, nil
		}
		names, err := t.named(ino, list)
		if err != nil || len(names) > 0 || limit.Err() != nil {
			return names, err
		}
		if h.seat.over() {
			return nil, fail(mimei.ErrSession, "the handle was closed")
		}
	}
}

// named returns the names in a directory that changes are about.
func (t tree) named(dir uint64, list []fs.Change) ([]string, error) {
	names := []string{}
	inside := map[uint64]bool{}
	for _, c := range list {
		switch {
		case c.Parent == dir:
			names = append(names, c.Name)
		case c.Ino == dir:
			names = append(names, "")
		case c.Ino != 0:
			inside[c.Ino] = true
		}
	}
	if len(inside) > 0 {
		err := t.ReadDir(dir, 0, func(e *fs.Entry) bool {
			if inside[e.Ino] && e.Name != "." && e.Name != ".." {
				names = append(names, e.Name)
			}
			return true
		})
		if err != nil && !errors.Is(err, fs.ErrNotDir) {
			return nil, err
		}
	}
	names = slices.DeleteFunc(names, hidden)
	slices.Sort(names)
	return slices.Compact(names), nil
}

// FSTotals tells what is at a path and below it.
func (c calls) FSTotals(ctx context.Context, sid, mmfsid, path string) (out *mimei.Totals, err error) {
	err = c.in(ctx, sid, mmfsid, false, func(p *spot) error {
		a, err := p.find(path)
		if err != nil {
			return err
		}
		out = &mimei.Totals{}
		if !a.IsDir() {
			out.Size, out.Bytes, out.Files = a.Size, a.Blocks*512, 1
			return nil
		}
		u, err := p.Usage(ctx, a.Ino)
		if errors.Is(err, fs.ErrUnsupported) {
			*out = mimei.Totals{}
			return p.count(ctx, a.Ino, out)
		}
		*out = mimei.Totals{Size: u.Size, Bytes: u.Bytes, Files: u.Files, Dirs: u.Dirs}
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// count counts one by one, for file systems that keep no totals.
func (t tree) count(ctx context.Context, dir uint64, out *mimei.Totals) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	all, err := t.entries(dir)
	if err != nil {
		return err
	}
	for _, a := range all {
		if a.IsDir() {
			out.Dirs++
			if err := t.count(ctx, a.Ino, out); err != nil {
				return err
			}
			continue
		}
		out.Files++
		out.Bytes += a.Blocks * 512
		out.Size += a.Size
	}
	return nil
}
