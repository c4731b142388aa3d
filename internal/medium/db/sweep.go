package db

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	never       = math.MaxInt64
	litterFor   = 100 * time.Millisecond // elements of dropped collections may lie so long
	sweepKeys   = 256                    // expired keys removed in a turn
	sweepPoints = 512                    // elements that are deleted one by one, not as a range
)

// sweepBy asks for the sweeper at a time. The caller has the turn.
func (db *DB) sweepBy(ms int64) {
	if ms >= db.sweepAt {
		return
	}
	db.sweepAt = ms
	select {
	case db.kick <- struct{}{}:
	default:
	}
}

// sweepLoop removes expired keys when their time comes, and the elements of
// dropped collections.
func (db *DB) sweepLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-db.quit:
			return
		case <-db.kick:
		case <-timer.C:
		}
		if db.Err() != nil {
			return
		}
		tx := db.Enter()
		if db.sweepAt <= tx.now || db.sweepAt == never {
			db.sweepAt = never
			tx.sweepExpired()
			tx.Unit()
			tx.sweepLitter()
		}
		if db.ignorant {
			db.ignorant = false
			db.sweeper.Go(db.learn)
		}
		wait := time.Hour
		if db.sweepAt != never {
			wait = min(wait, time.Duration(max(db.sweepAt-tx.now, 0))*time.Millisecond)
		}
		tx.Leave() // nobody waits: what a crash undoes has expired still
		timer.Reset(wait)
	}
}

// sweepExpired removes keys whose time has come and plans for the next.
func (tx *Tx) sweepExpired() {
	var due [][]byte
	it := tx.walk([]byte{prefixExpiry}, []byte{prefixExpiry + 1}, false)
	for it.next() {
		at := int64(binary.BigEndian.Uint64(it.key[1:]))
		if at > tx.now || len(due) == sweepKeys {
			tx.db.sweepBy(at)
			break
		}
		due = append(due, append([]byte(nil), it.key[9:]...))
	}
	it.close()
	for _, name := range due {
		tx.Unit()
		tx.find(name[0], name[1:]) // looking is enough
	}
}

// sweepLitter deletes the elements of a few dropped collections. Nothing needs to
// wait for it: what a crash brings back is swept again.
func (tx *Tx) sweepLitter() {
	b := tx.db.index.NewBatch()
	defer b.Close()
	it := tx.walk([]byte{prefixGarbage}, []byte{prefixGarbage + 1}, false)
	var left int64 = sweepPoints
	var check error
	for check == nil && it.next() {
		if tx.db.drafts[binary.BigEndian.Uint64(it.key[1:])] != nil {
			continue
		}
		if left <= 0 || b.Count() > 2*sweepPoints {
			tx.db.sweepBy(tx.now)
			break
		}
		count, _ := binary.Varint(it.val[1:])
		left -= min(count, 16)
		for _, prefix := range []byte{prefixElement, prefixScore} {
			if prefix == prefixScore && Kind(it.val[0]) != ZSet {
				continue
			}
			lo := append([]byte{prefix}, it.key[1:]...)
			if count > sweepPoints {
				check = b.DeleteRange(lo, after(lo), nil)
			} else if Kind(it.val[0]) == String { // known without reading them
				w := row{id: binary.BigEndian.Uint64(lo[1:])}
				for i := int64(0); i < count && check == nil; i++ {
					check = b.DeleteSized(tx.placeKey(&w, i), pieceBytes, nil)
				}
			} else {
				check = tx.deleteEach(b, lo)
			}
		}
		if check == nil {
			check = b.Delete(it.key, nil)
		}
	}
	it.close()
	if check == nil && !b.Empty() {
		check = tx.db.index.Apply(b, pebble.NoSync)
	}
	if check != nil {
		tx.db.fail(fmt.Errorf("sweep: %w", check))
	}
}

// deleteEach deletes all records under a prefix one by one, which burdens later
// reads less than a range does.
func (tx *Tx) deleteEach(b *pebble.Batch, prefix []byte) error {
	it, err := tx.base.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: after(prefix)})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = b.Delete(it.Key(), nil)
	}
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return err
}
