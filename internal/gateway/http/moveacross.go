package http

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	nethttp "net/http"
	"slices"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A MOVE to another file system makes a durable copy, and then removes the source unless that has
// changed meanwhile. A remote source's primary takes part through two headers:
//
//	Atoll-Tree-Sum   with the tree: an opaque digest of its state; with DELETE: the state to remove
//	Atoll-Tree-Lock  with the tree: the token of a lock on it that the header If shows; repeatable
const (
	headerTreeSum  = "Atoll-Tree-Sum"
	headerTreeLock = "Atoll-Tree-Lock"
)

// moveTicket describes the source of a move before it is copied.
type moveTicket struct {
	sum    string
	tokens []string // These are the tokens of the source's locks that the request holds.
}

func (q *request) moveAcross() error {
	for _, name := range []string{files.HeaderMode, files.HeaderTime, files.HeaderOwner} {
		if q.r.Header.Get(name) != "" {
			return fmt.Errorf("a move to another file system does not take the header %s: %w", name, atoll.ErrInvalid)
		}
	}
	from, err := q.findSource(false)
	if err == nil {
		err = q.wholeTree(from)
	}
	if err == nil && q.remote == nil {
		q.moving, err = q.prepareMove(from)
	}
	if err != nil {
		return err
	}
	copying, status := *q, &heldStatus{ResponseWriter: q.w}
	copying.w = status
	if err := copying.copyReplacing(from); err != nil {
		return err
	}
	if err := q.removeSource(); err != nil {
		return fmt.Errorf("copied to %s:/%s, but the source was not removed: %w", q.to.name, q.to.path, err)
	}
	if !q.dav {
		status.code = nethttp.StatusCreated
	}
	q.w.WriteHeader(status.code)
	return nil
}

// heldStatus keeps the status of a response back.
type heldStatus struct {
	nethttp.ResponseWriter
	code int
}

func (h *heldStatus) WriteHeader(code int) { h.code = code }

// prepareMove checks that the request may remove its source, and describes it.
func (q *request) prepareMove(from place) (moveTicket, error) {
	return q.inspectSource(from, func(*fs.Attr) {})
}

// inspectSource is prepareMove, and calls visit for each entry that the digest covers.
func (q *request) inspectSource(from place, visit func(*fs.Attr)) (t moveTicket, err error) {
	switch {
	case from.name == "":
		err = fmt.Errorf("the root cannot be moved: %w", atoll.ErrDenied)
	case q.f.ReadOnly():
		err = atoll.ErrReadOnly
	default:
		t.tokens, err = q.sourceTokens()
	}
	if err == nil {
		sum, entries := sha256.New(), 0
		err = q.visitTree(child{attr: from.attr}, func(ch child) error {
			entries++
			if entries > maxMoveEntries {
				return fmt.Errorf("a move to another file system takes at most %d entries: %w", maxMoveEntries, atoll.ErrTooLarge)
			}
			visit(&ch.attr)
			o, err := q.c.Object(ch.attr.Ino)
			if err == nil {
				_, err = fmt.Fprintf(sum, "%q %s\n%s", ch.name, etag(&ch.attr), o.Label)
			}
			return err
		})
		t.sum = hex.EncodeToString(sum.Sum(nil))
	}
	return t, q.about(q.path, err)
}

// sourceTokens returns the request's tokens for the locks that guard its path, and fails if one is missing.
func (q *request) sourceTokens() (tokens []string, err error) {
	lists, err := q.ifHeader()
	if err != nil {
		return nil, err
	}
	guards, err := q.guardsOf(q.currentLocks(), q.path, true)
	for _, g := range guards {
		if i := slices.IndexFunc(g, func(l *lock) bool { return q.holds(l, lists) }); i >= 0 {
			tokens = append(tokens, g[i].token)
		} else if len(g) > 0 {
			return nil, errLocked(g[0])
		}
	}
	slices.Sort(tokens)
	return slices.Compact(tokens), err
}

// visitTree calls fn for top and for everything below it.
func (q *request) visitTree(top child, fn func(child) error) error {
	if err := fn(top); err != nil || !top.attr.IsDir() {
		return err
	}
	return q.children(top.attr.Ino, func(ch child) error { return q.visitTree(ch, fn) })
}

func (q *request) removeSource() error {
	if q.remote == nil {
		return q.removeUnchanged(q.moving.sum)
	}
	resp, err := q.callSource(nethttp.MethodDelete, "?moved", nethttp.Header{headerTreeSum: {q.moving.sum}})
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// endsMove reports whether the request comes from removeSource.
func (q *request) endsMove() bool {
	return q.r.Method == nethttp.MethodDelete && q.r.Header.Get(headerTreeSum) != ""
}

// deleteMoved answers removeSource.
func (q *request) deleteMoved() error { return q.removeUnchanged(q.r.Header.Get(headerTreeSum)) }

// removeUnchanged durably removes the tree at the request's path, if it still has the given digest.
func (q *request) removeUnchanged(sum string) error {
	p, err := q.there(q.path, false)
	if err != nil {
		return err
	}
	return q.alone(func() error {
		if p.name != "" {
			if err := q.refresh(&p); err != nil {
				return err
			}
		}
		removal := newMoveRemoval(q)
		now, err := q.inspectSource(p, removal.allow)
		if err != nil {
			return err
		}
		if now.sum != sum {
			return q.about(q.path, errSourceChanged)
		}
		if err = q.releaseLocks(removal.run(p)); err == nil {
			err = q.c.Fsync(q.ctx, p.dir)
		}
		return q.about(q.path, err)
	}, p)
}
