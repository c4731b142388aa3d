package mimei

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// openOverLimit returns a database whose keys take far more than a command may. The names of the kinds interleave.
func openOverLimit(t *testing.T, split bool) *db.DB {
	d, err := db.OpenMemory(db.Options{Split: split, MaxUnitBytes: 32 << 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	tx := d.Enter()
	defer tx.Leave()
	for i := range 1000 {
		name := fmt.Append(nil, i)
		switch v := db.Raw(name); i % 5 {
		case 0:
			tx.Set(name, v, false)
		case 1:
			_, _ = tx.Push(name, false, v)
		case 2:
			_, _ = tx.HSet(name, name, v)
		case 3:
			_, _ = tx.SAdd(name, name)
		default:
			_, _ = tx.ZPut(name, name, db.Score(i), 0)
		}
		_, _ = tx.SAdd([]byte("large"), name)
	}
	return d
}

// The digest keeps one key in memory at a time, and goes by kind and then by name.
func TestDigestKeepsLittleInMemory(t *testing.T) {
	for _, split := range []bool{false, true} {
		d, want := openOverLimit(t, split), sha256.New()
		err := d.View(t.Context(), func(tx *db.Tx) (err error) {
			for kind := db.String; kind <= db.Stream; kind++ {
				var names [][]byte
				tx.Names(kind, db.Bound{}, db.Bound{}, false, func(name []byte, _ db.Kind) bool {
					names = append(names, slices.Clone(name))
					return true
				})
				for _, name := range names {
					add(want, []byte{byte(kind)}, name)
					err = errors.Join(err, sumKey(tx, want, kind, name))
				}
			}
			return err
		})
		have, sumErr := (&Visit{DB: d}).sum(t.Context())
		if err != nil || sumErr != nil || !slices.Equal(have, want.Sum(nil)) {
			t.Errorf("the digest is %x, not %x: %v, %v", have, want.Sum(nil), sumErr, err)
		}
		err = d.Snapshot(t.Context(), func(ctx context.Context, s *db.Snapshot) error {
			return s.KeysOf(ctx, db.String, func(tx *db.Tx, name []byte) error {
				_, err := tx.Get(name)
				if tx.Memory() > 1<<10 {
					return fmt.Errorf("%d bytes are in memory", tx.Memory())
				}
				return err
			})
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// A read outside of a transaction cannot gather more than a command may.
func TestReadsAreLimited(t *testing.T) {
	err := view(t.Context(), openOverLimit(t, true), func(d data) error {
		_, err := d.combine([]string{"large"}, union)
		return err
	})
	if !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("a union beyond the limit: %v", err)
	}
}
