package db

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// queueChanges overwrites key0 and adds further keys, in a batch that stays queued until finish is called. No
// record is left in memory.
func queueChanges(t *testing.T) (d *DB, finish func()) {
	d, err := OpenMemory(Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close(t.Context()) })
	if err := d.Update(t.Context(), func(tx *Tx) error { tx.Set([]byte("key0"), Value("\x00old"), false); return nil }); err != nil {
		t.Fatal(err)
	}
	synctest.Wait() // The sweeper has had its turn.
	tx := d.Enter()
	defer tx.Leave()
	for i := range queueRecords {
		tx.Set(fmt.Append(nil, "key", i), Value("\x00new"), false)
	}
	b, apply := tx.enqueue()
	clear(tx.recs)
	tx.shelf.clear()
	return d, func() {
		if !d.applied(apply()) || d.written(b) != nil {
			t.Error("the batch was not written:", d.Err())
		}
	}
}

func TestTurnsSeeQueuedBatch(t *testing.T) {
	key := []byte("key0")
	for name, current := range map[string]func(*Tx) bool{
		"get": func(tx *Tx) bool {
			v, _ := tx.Get(key)
			return string(v) == "\x00new"
		},
		"walk": func(tx *Tx) bool {
			n := 0
			tx.Names(None, Bound{}, Bound{}, false, func([]byte, Kind) bool { n++; return true })
			return n == queueRecords
		},
		"later batch": func(tx *Tx) bool {
			tx.put(tx.blind(append([]byte{prefixRow, 0}, key...)), []byte("later"))
			tx.apply(false)
			return tx.db.index.QueuedFor() == 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, finish := queueChanges(t)
				time.Sleep(time.Millisecond)
				result := make(chan bool, 1)
				go func() {
					tx := d.TryEnter()
					defer tx.Leave()
					result <- current(tx)
				}()
				synctest.Wait()
				if finish(); !<-result {
					t.Error("the turn has passed the batch")
				}
			})
		})
	}
}

func TestStalledBatchRefusesTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, finish := queueChanges(t)
		defer finish()
		time.Sleep(2 * queueStall)
		if tx := d.TryEnter(); tx != nil {
			tx.Leave()
			t.Error("a caller that cannot wait got the turn")
		}
	})
}

func TestOnlyTheFirstTryWaitsForALongTurn(t *testing.T) {
	d := openPacking(t, false)
	for turn := range int64(2) {
		tx := d.Enter()
		for range 10 {
			if d.TryEnter() != nil {
				t.Fatal("two have the turn")
			}
		}
		if tx.Leave(); d.spins.Load() != turn+1 {
			t.Errorf("%d waits for %d turns", d.spins.Load(), turn+1)
		}
	}
}
