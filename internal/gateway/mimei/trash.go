package mimei

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// While a medium is in the cluster's trash its record and references are put aside, so that
// its Mac files stay and its mid is free. They are known by the medium's id in the cluster,
// since several of one mid may be there. In the database mimei/.system:
//
//	trash            hash    <mid>:<id>: the record
//	refs:<mid>:<id>  hash    what refs:<mid> was
//	vers:<mid>:<id>  hash    what vers:<mid> was

var keyTrash = []byte("trash")

// MMDelete moves a medium to the trash, from which an administrator can take it
// back. ErrReferenced if others refer to it, unless opt has "force=true".
func (c calls) MMDelete(ctx context.Context, sid, mid string, opt ...string) error {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightAdmin)
	if err != nil {
		return err
	}
	done, err := c.s.alone(ctx, r.Mid)
	if err != nil {
		return err
	}
	defer done()
	if !slices.Contains(opt, "force=true") {
		who, err := c.s.referrer(ctx, r.Mid)
		if err != nil {
			return err
		}
		if who != "" {
			return fail(mimei.ErrReferenced, "medium %s refers to it; force=true deletes it all the same", who)
		}
	}
	c.s.closeAll(ctx, r.Mid)
	m, err := c.s.backend.Find(ctx, r.name())
	if err == nil {
		_, err = c.s.change(ctx, r.Mid, func(_ *db.Tx, r *record) error { r.Trashing = m.ID; return nil })
	}
	if err == nil {
		err = c.s.backend.Remove(c.s.delegate(ctx, r), r.name())
	}
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	defer c.s.forget(r.Mid)
	return c.s.note(ctx, func(tx *db.Tx) error {
		r, err := load(tx, r.Mid)
		if errors.Is(err, mimei.ErrNotExist) {
			return nil // putAside was quicker
		} else if err != nil {
			return err
		}
		if _, err := tx.HDel(keyFollow, []byte(r.Mid)); err != nil { // or it would be back in an hour
			return err
		}
		return move(tx, keyMedia, r.Mid, keyTrash, r.Mid+":"+r.Trashing)
	})
}

// putAside treats the record of a medium that another door has deleted or renamed as MMDelete
// would. It returns that of the medium which has the name now, nil if there is none.
func (s *Service) putAside(ctx context.Context, r *record) (*record, error) {
	s.closeAll(ctx, r.Mid)
	err := s.note(ctx, func(tx *db.Tx) error {
		if now, err := load(tx, r.Mid); err != nil || now.ID != r.ID {
			return err // another was quicker
		}
		return move(tx, keyMedia, r.Mid, keyTrash, r.Mid+":"+r.ID)
	})
	if s.forget(r.Mid); err == nil || errors.Is(err, mimei.ErrNotExist) {
		r, err = s.record(ctx, r.Mid)
	}
	if errors.Is(err, mimei.ErrNotExist) {
		return nil, nil
	}
	return r, err
}

// move moves a record with its references from one key and name to others.
func move(tx *db.Tx, from []byte, name string, to []byte, newName string) error {
	v, err := tx.HGet(from, []byte(name))
	if err != nil || v == nil {
		return err
	}
	if _, err := tx.HSet(to, []byte(newName), bytes.Clone(v)); err != nil {
		return err
	}
	for _, key := range []func(string) []byte{keyRefs, keyVers} {
		tx.Del(db.Hash, key(newName))
		if err := tx.Rename(db.Hash, key(name), key(newName)); err != nil && !errors.Is(err, db.ErrNoKey) {
			return err
		}
	}
	_, err = tx.HDel(from, []byte(name))
	return err
}

// review looks at what has become of the deleted media whose names in keyTrash have a prefix,
// and reports whether one is back.
func (s *Service) review(ctx context.Context, prefix string) (back bool, err error) {
	var all []string
	err = s.book(ctx, func(tx *db.Tx) error {
		return tx.Each(db.Hash, keyTrash, db.Bound{Name: []byte(prefix)}, db.Bound{}, false, func(name []byte, _ db.Value) bool {
			in := strings.HasPrefix(string(name), prefix)
			if in {
				all = append(all, string(name))
			}
			return in
		})
	})
	for _, aside := range all {
		if err != nil {
			break
		}
		var one bool
		one, err = s.reviewOne(ctx, aside)
		back = back || one
	}
	return back, err
}

// reviewOne forgets a medium that is gone for good, and gives one that has its name again
// its record. Under another name it keeps its Mac files, and nothing else.
func (s *Service) reviewOne(ctx context.Context, aside string) (back bool, err error) {
	i := strings.LastIndex(aside, ":")
	mid, id := aside[:i], aside[i+1:]
	name, err := s.backend.NameOf(ctx, id)
	if errors.Is(err, atoll.ErrNotExist) {
		return false, s.note(ctx, func(tx *db.Tx) error {
			tx.Del(db.Hash, keyRefs(aside))
			tx.Del(db.Hash, keyVers(aside))
			_, err := tx.HDel(keyTrash, []byte(aside))
			return err
		})
	}
	if err != nil || name != mid && name != home+mid {
		return false, err
	}
	return true, s.note(ctx, func(tx *db.Tx) error {
		if _, err := load(tx, mid); !errors.Is(err, mimei.ErrNotExist) {
			return err // another was quicker
		}
		return move(tx, keyTrash, aside, keyMedia, mid)
	})
}
