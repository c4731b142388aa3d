package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// A page is read under its database's lock, so no command runs meanwhile. These constants bound a page.
const (
	defaultPageItems = 100
	maxPageItems     = 1000
	maxPageBytes     = 1 << 20 // The item that exceeds this many bytes read is the last.
	maxPageScan      = 10_000  // This many keys are examined, not counting expired ones that are not yet removed.
	maxShownKey      = 16 << 10
)

func (svc *insightService) ListKeys(ctx context.Context, r *atollv1.ListKeysRequest) (*atollv1.ListKeysResponse, error) {
	return browseDatabase(ctx, svc, r.Name, r, listKeys)
}

func (f *finder) findDatabase(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	rec, err := f.findMediumOrVersion(ctx, name, nil)
	if err != nil {
		return rec, err
	}
	return rec, naming.RequireKind(rec, catalog.KindDB)
}

// browseDatabase runs read at a database's primary, or here for a copy in a remote.
func browseDatabase[Q, R any](ctx context.Context, svc *insightService, name string, q *Q, read func(tx *db.Tx, split bool, q *Q) (*R, error)) (*R, error) {
	if atoll.IsCopyName(name) {
		local, _, err := svc.router.Open(ctx, route.Request{Credential: auth.Known(auth.Caller(ctx)), Action: auth.Read, Kind: catalog.KindDB, Name: name})
		if err != nil {
			return nil, err
		}
		return readAndLeave(ctx, &local.EngineHandle, q, read)
	}
	return route.AtPrimary(ctx, svc.calls, q, func(rec catalog.Medium) (*R, error) {
		return readDatabase(ctx, svc, rec, name, q, read)
	})
}

// readDatabase runs read on the state that name, NAME or NAME@VERSION, means.
func readDatabase[Q, R any](ctx context.Context, svc *insightService, rec catalog.Medium, name string, q *Q, read func(tx *db.Tx, split bool, q *Q) (*R, error)) (out *R, err error) {
	_, spec, err := naming.SplitSpec(name)
	if err != nil {
		return nil, err
	}
	version := ""
	if !spec.IsZero() {
		_, version, _ = naming.SplitName(name)
	}
	opened, err := svc.media.OpenEngine(ctx, rec, version)
	if err == nil {
		err = opened.LeaveIfLocked()
	}
	if err != nil {
		return nil, err
	}
	return readAndLeave(ctx, opened, q, read)
}

func readAndLeave[Q, R any](ctx context.Context, opened *mediaset.EngineHandle, q *Q, read func(tx *db.Tx, split bool, q *Q) (*R, error)) (out *R, err error) {
	defer opened.Leave()
	d := opened.Engine.(*db.DB)
	err = d.View(ctx, func(tx *db.Tx) (err error) {
		out, err = read(tx, d.Split(), q)
		return err
	})
	return out, err
}

// parseKeyType reads a type as Redis's TYPE names it. Empty is db.None.
func parseKeyType(text string) (db.Kind, error) {
	for kind := db.String; kind <= db.Stream && text != ""; kind++ {
		if kind.String() == text {
			return kind, nil
		}
	}
	if text == "" {
		return db.None, nil
	}
	return 0, fmt.Errorf("type %.40q: want string, list, hash, set, zset or stream: %w", text, atoll.ErrInvalid)
}

func pageLimit(asked int32) (int, error) {
	if asked < 0 || asked > maxPageItems {
		return 0, fmt.Errorf("limit %d: want at most %d: %w", asked, maxPageItems, atoll.ErrInvalid)
	}
	return cmp.Or(int(asked), defaultPageItems), nil
}

func errCursor() error {
	return fmt.Errorf("cursor: want that of the page before: %w", atoll.ErrInvalid)
}

// cursor is where a page has ended. Names can be longer than a request, so it has only the
// beginning of the last one, and counts the names with that beginning that were passed.
type cursor struct {
	kind   db.Kind
	number uint64 // number is the count of passed names, or an index.
	name   []byte
}

func parseCursor(p []byte) (c cursor, err error) {
	if len(p) == 0 {
		return c, nil
	}
	number, size := binary.Uvarint(p[1:])
	if size <= 0 || number >= 1<<62 || db.Kind(p[0]) > db.Stream {
		return c, errCursor()
	}
	return cursor{db.Kind(p[0]), number, p[1+size:]}, nil
}

func (c cursor) encode() []byte {
	return append(binary.AppendUvarint([]byte{byte(c.kind)}, c.number), c.name...)
}

// nameWalk follows a walk over names that resumes at a cursor's name.
type nameWalk struct {
	start, at cursor
}

// repeats reports whether an earlier page has passed the name, and if so passes it again.
func (w *nameWalk) repeats(name []byte) bool {
	if w.at.number >= w.start.number || !bytes.Equal(clip(name, maxShownKey), w.start.name) {
		w.start.number = 0
		return false
	}
	w.pass(name)
	return true
}

// pass moves the cursor behind a name.
func (w *nameWalk) pass(name []byte) {
	name = clip(name, maxShownKey)
	if !bytes.Equal(name, w.at.name) {
		w.at.name, w.at.number = append(w.at.name[:0], name...), 0
	}
	w.at.number++
}

func clip(p []byte, n int) []byte { return p[:min(len(p), n)] }

// keyPage collects a page of keys.
type keyPage struct {
	request        *atollv1.ListKeysRequest
	kind           db.Kind // kind is the requested type.
	limit          int
	scanned, bytes int
	keys           []*atollv1.Key
	kinds          []db.Kind // kinds has the type of each element of keys.
}

func listKeys(tx *db.Tx, split bool, r *atollv1.ListKeysRequest) (_ *atollv1.ListKeysResponse, err error) {
	page := keyPage{request: r}
	if page.kind, err = parseKeyType(r.Type); err != nil {
		return nil, err
	}
	if page.limit, err = pageLimit(r.Limit); err != nil {
		return nil, err
	}
	from, err := parseCursor(r.Cursor)
	if err != nil {
		return nil, err
	}
	first, last := db.None, db.None // A unified keyspace is one walk.
	if split {
		first, last = max(db.String, from.kind, page.kind), db.Stream
	}
	if split && page.kind != db.None {
		last = page.kind
	}
	out := &atollv1.ListKeysResponse{Total: tx.Keys(db.None)}
	for kind := first; kind <= last && out.Cursor == nil; kind++ {
		if kind != from.kind {
			from = cursor{kind: kind}
		}
		out.Cursor = page.walk(tx, from)
	}
	for i, key := range page.keys {
		if int64(len(key.Key)) == key.KeyBytes {
			if err := describeKey(tx, page.kinds[i], key); err != nil {
				return nil, err
			}
		}
	}
	out.Keys = page.keys
	return out, nil
}

// walk adds the keys of one keyspace, and returns a cursor if the page is full before their end.
func (p *keyPage) walk(tx *db.Tx, from cursor) (next []byte) {
	w, low := nameWalk{start: from, at: cursor{kind: from.kind}}, p.request.Prefix
	if bytes.Compare(from.name, low) > 0 {
		low = from.name
	}
	tx.Names(from.kind, db.Bound{Name: low}, db.Bound{}, false, func(name []byte, kind db.Kind) bool {
		switch {
		case !bytes.HasPrefix(name, p.request.Prefix):
			return false
		case w.repeats(name):
			return true
		case len(p.keys) == p.limit || p.scanned == maxPageScan || p.bytes >= maxPageBytes:
			next = w.at.encode()
			return false
		}
		w.pass(name)
		p.scanned, p.bytes = p.scanned+1, p.bytes+len(name)
		if (p.kind == db.None || kind == p.kind) && bytes.Contains(name, p.request.Contains) {
			p.keys = append(p.keys, &atollv1.Key{Key: bytes.Clone(clip(name, maxShownKey)), KeyBytes: int64(len(name)), Type: kind.String()})
			p.kinds = append(p.kinds, kind)
		}
		return true
	})
	return next
}

// describeKey fills in the length and the expiry of a key.
func describeKey(tx *db.Tx, kind db.Kind, key *atollv1.Key) (err error) {
	at, _ := tx.Expires(kind, key.Key)
	key.Expires = expiry(at)
	if kind == db.String {
		key.Length, err = tx.Strlen(key.Key)
	} else {
		key.Length, err = tx.Len(kind, key.Key)
	}
	return err
}

// expiry converts ms since 1970, 0 for never. A timestamp ends with the year 9999.
func expiry(ms int64) *timestamppb.Timestamp {
	if ms == 0 {
		return nil
	}
	return timestamppb.New(time.UnixMilli(min(ms, time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC).UnixMilli())))
}
