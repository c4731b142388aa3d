package service

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	stringPageBytes = 64 << 10
	maxShownElement = 4 << 10
	maxShownFields  = 100 // This limit applies to each entry of a stream.
)

func (svc *insightService) GetKey(ctx context.Context, r *atollv1.GetKeyRequest) (*atollv1.GetKeyResponse, error) {
	return browseDatabase(ctx, svc, r.Name, r, getKey)
}

// valuePage collects a page of a key's value.
type valuePage struct {
	tx           *db.Tx
	key          []byte
	from         cursor
	limit, bytes int
	out          *atollv1.GetKeyResponse
}

func getKey(tx *db.Tx, split bool, r *atollv1.GetKeyRequest) (*atollv1.GetKeyResponse, error) {
	kind, err := parseKeyType(r.Type)
	if err != nil {
		return nil, err
	}
	if kind == db.None {
		kind = tx.Kind(r.Key)
	}
	if kind == db.None || tx.CheckKind(kind, r.Key) != nil || !tx.Exists(kind, r.Key) {
		return nil, fmt.Errorf("key %.80q in %q: %w", r.Key, r.Name, atoll.ErrNotExist)
	}
	key := &atollv1.Key{Key: r.Key, KeyBytes: int64(len(r.Key)), Type: kind.String()}
	p := valuePage{tx: tx, key: r.Key, out: &atollv1.GetKeyResponse{Key: key}}
	if p.limit, err = pageLimit(r.Limit); err != nil {
		return nil, err
	}
	if p.from, err = parseCursor(r.Cursor); err != nil || len(r.Cursor) > 0 && p.from.kind != kind {
		return nil, errCursor()
	}
	if err := describeKey(tx, kind, key); err != nil {
		return nil, err
	}
	key.Key, p.from.kind = clip(key.Key, maxShownKey), kind
	switch kind {
	case db.String:
		p.readString()
	case db.List:
		err = p.readList()
	case db.Hash, db.Set:
		err = p.readNamed()
	case db.ZSet:
		err = p.readSorted(split)
	case db.Stream:
		err = p.readStream()
	}
	return p.out, err
}

func (p *valuePage) full() bool { return len(p.out.Elements) == p.limit || p.bytes >= maxPageBytes }

// element copies the beginnings of a name and a value.
func (p *valuePage) element(name, value []byte) *atollv1.KeyElement {
	p.bytes += len(name) + len(value)
	return &atollv1.KeyElement{
		Name: bytes.Clone(clip(name, maxShownElement)), NameBytes: int64(len(name)),
		Value: bytes.Clone(clip(value, maxShownElement)), ValueBytes: int64(len(value)),
	}
}

// add appends an element and reports whether another fits.
func (p *valuePage) add(e *atollv1.KeyElement) bool {
	p.out.Elements = append(p.out.Elements, e)
	return !p.full()
}

// advance sets the cursor n bytes or elements further, unless the value ends there.
func (p *valuePage) advance(n int) {
	if next := p.from.number + uint64(n); int64(next) < p.out.Key.Length {
		p.out.Cursor = cursor{kind: p.from.kind, number: next}.encode()
	}
}

func (p *valuePage) readString() {
	from := int64(p.from.number)
	p.out.Value = bytes.Clone(p.tx.Part(p.key, from, from+stringPageBytes))
	p.advance(len(p.out.Value))
}

func (p *valuePage) readList() error {
	from := int64(p.from.number)
	err := p.tx.Range(p.key, from, from+int64(p.limit)-1, func(v db.Value) bool {
		return p.add(p.element(strconv.AppendInt(nil, from+int64(len(p.out.Elements)), 10), v.Text()))
	})
	p.advance(len(p.out.Elements))
	return err
}

// readSorted reads a sorted set in the order of its scores, which are integers in a split keyspace.
func (p *valuePage) readSorted(split bool) error {
	from := int64(p.from.number)
	err := p.tx.ZRanks(p.key, from, from+int64(p.limit)-1, false, func(member []byte, s db.Score) bool {
		if split {
			return p.add(p.element(member, strconv.AppendInt(nil, s.Int(), 10)))
		}
		return p.add(p.element(member, scoreText(s.Float())))
	})
	p.advance(len(p.out.Elements))
	return err
}

// scoreText writes the shortest text of a score, with an exponent only where digits would be many.
func scoreText(f float64) []byte {
	if size := math.Abs(f); size >= 1e-6 && size < 1e21 {
		return strconv.AppendFloat(nil, f, 'f', -1, 64)
	}
	return bytes.ToLower(strconv.AppendFloat(nil, f, 'g', -1, 64))
}

// readNamed reads a hash or a set.
func (p *valuePage) readNamed() error {
	w := nameWalk{start: p.from, at: cursor{kind: p.from.kind}}
	each := func(name, value []byte, expires int64) bool {
		if w.repeats(name) {
			return true
		}
		if p.full() {
			p.out.Cursor = w.at.encode()
			return false
		}
		w.pass(name)
		e := p.element(name, value)
		e.Expires = expiry(expires)
		p.add(e)
		return true
	}
	low := db.Bound{Name: p.from.name}
	if p.from.kind == db.Hash {
		return p.tx.EachField(p.key, low, db.Bound{}, false, func(name []byte, v db.Value, at int64) bool { return each(name, v.Text(), at) })
	}
	return p.tx.Each(db.Set, p.key, low, db.Bound{}, false, func(name []byte, _ db.Value) bool { return each(name, nil, 0) })
}

// readStream reads entries. The name of its cursor is the id of the next one.
func (p *valuePage) readStream() error {
	var from db.StreamID
	if id := p.from.name; len(id) == 16 {
		from = db.StreamID{Ms: binary.BigEndian.Uint64(id), Seq: binary.BigEndian.Uint64(id[8:])}
	} else if len(id) > 0 {
		return errCursor()
	}
	entries, err := p.tx.Entries(p.key, false)
	if entries == nil {
		return err
	}
	entries.Each(from, db.MaxStreamID(), false, func(id db.StreamID, fields [][]byte) bool {
		if p.full() {
			p.out.Cursor = cursor{kind: db.Stream, name: binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Ms), id.Seq)}.encode()
			return false
		}
		e := p.element(fmt.Appendf(nil, "%d-%d", id.Ms, id.Seq), nil)
		e.FieldCount = int32(len(fields) / 2)
		for i := range min(len(fields)/2, maxShownFields) {
			e.Fields = append(e.Fields, p.element(fields[2*i], fields[2*i+1]))
		}
		p.add(e)
		return true
	})
	return nil
}
