package resp

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

var errKeyTwice = fmt.Errorf("the key occurs twice: %w", atoll.ErrCorrupt)

// bulkLoader gives the keys of a snapshot to a bulk load, as far as that takes them. It leaves
// streams and hashes whose fields expire to the loader.
type bulkLoader struct {
	bulk  *db.Bulk
	split bool
	kind  db.Kind // kind is the current key's, or None if the key is left to the loader.
}

// add reports whether it has stored an item, which is storable and ends at an offset.
func (l *bulkLoader) add(it *rdb.Item, offset int64) (done bool, err error) {
	if it.Kind == rdb.Key {
		l.kind = kindOf(it.Type)
		if it.TimedFields || !l.bulk.Takes(l.kind) {
			l.kind = db.None
			return false, l.bulk.Reserve(it.Name, offset)
		}
		l.bulk.BeginKey(it.Name, l.kind, it.Time, offset)
		return true, nil
	}
	switch {
	case l.kind == db.None:
		return false, nil
	case it.Kind == rdb.EndKey:
		return true, l.bulk.EndKey()
	case l.kind == db.String:
		return true, l.bulk.AddPart(it.Value)
	case l.kind == db.List:
		return true, l.bulk.AddElement(it.Value)
	case it.Time != 0:
		return true, fmt.Errorf("hash field %.200q has an expiry that its key has not announced: %w", it.Name, atoll.ErrUnsupported)
	case l.kind == db.Hash:
		return true, l.bulk.AddField(it.Name, it.Value, offset)
	case l.kind == db.Set:
		return true, l.bulk.AddMember(it.Name, offset)
	case l.split:
		return true, l.bulk.AddScored(it.Name, db.IntScore(int64(it.Score)), offset)
	}
	return true, l.bulk.AddScored(it.Name, db.FloatScore(it.Score), offset)
}

// placeDuplicate gives the error for a duplicate the file offset of the duplicate, not the offset at which it was
// detected.
func placeDuplicate(err error) error {
	d, ok := errors.AsType[*db.DuplicateError](err)
	switch {
	case !ok:
		return err
	case d.Member:
		return &rdb.Error{Offset: d.Position, Key: d.Key, Err: errTwice}
	}
	return &rdb.Error{Offset: d.Position, Key: d.Key, Err: errKeyTwice}
}
