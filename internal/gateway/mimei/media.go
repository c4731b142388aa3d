package mimei

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

const (
	extTree  = "mmtree" // a File with this extension is a file system
	autoMark = "{{auto}}"
	maxPart  = 1024 // bytes of appid, ext and mark
)

// midOf is the id of the medium that a user makes of these.
func midOf(uid, appid, ext, mark string) string {
	h := sha256.New()
	for _, part := range []string{uid, appid, ext, mark} {
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		h.Write([]byte(part))
	}
	return digest(h.Sum(nil))
}

// MMCreate makes a medium, and returns its id. The same user gets the same medium
// for the same appid, ext and mark; the mark "{{auto}}" is a new one each time.
func (c calls) MMCreate(ctx context.Context, sid, appid, ext, mark string, tp byte, right uint64) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	if tp == mimei.File && ext == extTree {
		tp = mimei.FileSystem
	}
	if tp < mimei.File || tp > mimei.FileSystem {
		return "", fail(mimei.ErrArg, "type %d: want 1 for a file, 2 for a database, 3 for a file system", tp)
	}
	if mark == autoMark {
		n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 96))
		if err != nil {
			return "", err
		}
		mark = n.String()
	}
	r := &record{
		Mid: midOf(x.uid, appid, ext, mark), Author: x.uid, Owner: x.name, App: appid, Ext: ext, Mark: mark,
		Type: tp, Right: newRight(right), Created: time.Now().UTC(),
	}
	return r.Mid, c.s.makeNew(ctx, x, r)
}

// makeNew makes the medium of a record for a session, unless it is there.
func (s *Service) makeNew(ctx context.Context, x *session, r *record) error {
	return s.create(ctx, r, func(m Medium) error {
		if err := s.mayCreate(ctx, x); err != nil {
			return err
		}
		return s.backend.Create(ctx, m)
	})
}

// create makes the medium of a record, if it is not there. The record comes last:
// what a crash leaves without one is found by the next try.
func (s *Service) create(ctx context.Context, r *record, make func(Medium) error) error {
	if len(r.App) > maxPart || len(r.Ext) > maxPart || len(r.Mark) > maxPart {
		return fail(mimei.ErrTooLarge, "appid, ext and mark may have %d bytes each", maxPart)
	}
	done, err := s.alone(ctx, r.Mid)
	if err != nil {
		return err
	}
	defer done()
	old, err := s.record(ctx, r.Mid)
	var e *mimei.Error
	if errors.As(err, &e) && e.Code == mimei.ErrNotExist {
		err = make(Medium{
			Name: r.name(), Owner: r.Owner, Kind: r.kind(), Split: true,
			Description: strings.TrimSpace(fmt.Sprintf("MiMei %s %s %s", r.App, r.Ext, r.Mark)),
		})
		if errors.Is(err, atoll.ErrExist) {
			err = nil
		}
		if err == nil && r.Type == mimei.File {
			err = s.addContent(ctx, r)
		}
		if err == nil {
			err = s.note(ctx, func(tx *db.Tx) error {
				old = r
				return store(tx, r)
			})
		}
	}
	if err == nil && old.Type != r.Type {
		err = fail(mimei.ErrType, "medium %s is there, of type %d", r.Mid, old.Type)
	}
	return err
}

// addContent makes the one file of a File.
func (s *Service) addContent(ctx context.Context, r *record) error {
	v, err := s.visitRecord(ctx, r, 0)
	if err != nil {
		return err
	}
	defer v.Leave()
	t := tree{v.Files}
	if _, err := t.Make(rootIno, contentName[1:], files.Make{Mode: unix.S_IFREG | 0o644}); err != nil && !errors.Is(err, files.ErrExist) {
		return err
	}
	return t.durable(ctx)
}

// MMOpen opens a medium: its present state with ver "cur" or "", "last", "release"
// or a version by number. Of a file system a path can follow.
func (c calls) MMOpen(ctx context.Context, sid, mid, ver string, opt ...string) (string, error) {
	x, r, err := c.s.medium(ctx, sid, mid, mimei.RightRead)
	if err != nil {
		return "", err
	}
	number, err := c.s.versionNumber(ctx, r, ver)
	if err != nil {
		return "", err
	}
	h := &handle{session: x, mid: r.Mid, number: number}
	path := ""
	if len(opt) > 0 {
		path = opt[0]
	}
	switch {
	case r.Type == mimei.Database && path != "":
		return "", fail(mimei.ErrType, "a database has no path %q", shorten(path))
	case r.Type == mimei.File:
		path = contentName
	}
	if r.kind() == KindFS {
		h.file = &file{path: "/" + path, write: true, typed: true}
	}
	return c.s.openHandle(ctx, h, r)
}

// MMList returns the mids with a prefix that the session may know of.
func (c calls) MMList(ctx context.Context, sid, prefix string) ([]string, error) {
	x, err := c.s.session(sid)
	if err != nil {
		return nil, err
	}
	all, err := c.s.listed(ctx, x, mimei.RightList)
	return slices.DeleteFunc(all, func(mid string) bool { return !strings.HasPrefix(mid, prefix) }), err
}

// listed returns the mids of all media on which a session has a right.
func (s *Service) listed(ctx context.Context, x *session, want uint64) ([]string, error) {
	who, err := s.grantee(ctx, x)
	if err != nil {
		return nil, err
	}
	out := []string{}
	err = s.eachRecord(ctx, func(r *record) {
		has := r.rights(x)&want != 0
		if !has && grantedRights(who, r.Name, r.ID, r.Owner)&want != 0 {
			_, err := s.entitled(ctx, x, r.Mid, want) // The medium may have left the granted directory.
			has = err == nil
		}
		if has {
			out = append(out, r.Mid)
		}
	})
	return out, err
}

// eachRecord calls fn for what is known of each medium.
func (s *Service) eachRecord(ctx context.Context, fn func(*record)) error {
	var all [][]byte
	err := s.book(ctx, func(tx *db.Tx) (err error) {
		all, err = tx.Members(db.Hash, keyMedia)
		return err
	})
	for _, mid := range all {
		if r, err := s.record(ctx, string(mid)); err == nil {
			fn(r)
		}
	}
	return err
}

// closeAll closes the handles of a medium.
func (s *Service) closeAll(ctx context.Context, mid string) {
	var all []*handle
	s.mu.Lock()
	for _, h := range s.mu.handles {
		if h.mid == mid {
			all = append(all, h)
		}
	}
	s.mu.Unlock()
	for _, h := range all {
		s.endHandle(ctx, h)
	}
}
