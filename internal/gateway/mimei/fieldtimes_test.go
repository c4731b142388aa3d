package mimei

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// An export carries the expiry of fields, and one that has passed on the way removes its field.
func TestExportsCarryFieldExpiry(t *testing.T) {
	ctx, key := t.Context(), []byte("h")
	open := func(now int64) *db.DB {
		d, err := db.OpenMemory(db.Options{Clock: func() int64 { return now }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.Abort)
		return d
	}
	from, to := open(1000), open(3000)
	err := from.Update(ctx, func(tx *db.Tx) (err error) {
		for name, at := range map[string]int64{"brief": 2000, "long": 9000, "never": 0} {
			_, failed := tx.HSetUntil(key, []byte(name), db.Raw(nil), at)
			err = errors.Join(err, failed)
		}
		return err
	})
	e := &exporter{sum: sha256.New()}
	if err := errors.Join(err, e.keys(ctx, from, nil), e.put(ctx, &item{Op: opDel})); err != nil {
		t.Fatal(err)
	}
	var have string
	err = to.Update(ctx, func(tx *db.Tx) error {
		for items := readItems(bytes.NewReader(e.buf)); ; {
			i, err := items.next()
			if err == nil && i.Op == opDel {
				break
			} else if err == nil {
				err = loadKey(tx, false, i)
			}
			if err != nil {
				return err
			}
		}
		if err := loadKey(tx, false, &item{Op: opTimes, Name: key, data: packed([][]byte{key})}); !errors.Is(err, mimei.ErrIntegrity) {
			t.Errorf("a field without a time: %v", err)
		}
		return tx.EachField(key, db.Bound{}, db.Bound{}, false, func(name []byte, _ db.Value, at int64) bool {
			have += fmt.Sprintf("%s@%d ", name, at)
			return true
		})
	})
	if err != nil || have != "long@9000 never@0 " {
		t.Errorf("%s: %v", have, err)
	}
}
