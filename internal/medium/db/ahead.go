package db

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Want is what a command will ask for: a key, and fields or members under it.
type Want struct {
	Key     []byte
	Members [][]byte
}

const (
	aheadAtOnce = 16                    // records read side by side for one caller
	coldRead    = 50 * time.Microsecond // a read that takes longer came from a disk
	coldUnits   = 8                     // that one is worth looking ahead for so many units
	coldMost    = 4096                  // of such units
)

// Cold reports whether units lately had to wait for a disk, so that Ahead is worth its cost.
func (tx *Tx) Cold() bool { return tx.cold > 0 }

// waited notes how long it took to read a record from the index.
func (tx *Tx) waited(d time.Duration) {
	if d > coldRead {
		tx.cold = min(tx.cold+coldUnits, coldMost)
	}
}

// ahead is a record that is read before it is asked for.
type ahead struct {
	key     []byte
	members [][]byte // to be read as well if it is a collection
	val     []byte
	none    bool // there is no such record
	took    time.Duration
}

// Ahead looks which of the wanted records are not in memory, and returns a function that
// reads them from the disk, side by side, and others have their turns meanwhile; nil if
// there is nothing to read. It must be called once, after the turn. In split databases only
// strings are read. Wants are kept.
func (tx *Tx) Ahead(wants []Want) (read func()) {
	db := tx.db
	if db.failure.Load() != nil || tx.txn != nil {
		return nil
	}
	var list []ahead
	for _, w := range wants {
		key := append([]byte{prefixRow, tx.space(String)}, w.Key...)
		if id, known := tx.held(key); !known {
			list = append(list, ahead{key: key, members: w.Members})
		} else if id != 0 {
			for _, m := range w.Members {
				key := append(collection(nil, prefixElement, id), m...)
				if _, known := tx.held(key); !known {
					list = append(list, ahead{key: key})
				}
			}
		}
	}
	if len(list) == 0 {
		return nil
	}
	db.readers.Add(1)
	if tx.writes == nil {
		tx.writes = &writes{}
	}
	begun := tx.writes.now
	return func() {
		list = db.readAhead(list)
		db.readers.Done()
		tx := db.Enter()
		defer tx.Leave()
		if db.Err() != nil {
			return
		}
		for _, a := range list {
			tx.waited(a.took)
			if a.none {
				tx.lacked()
			}
			if !tx.writes.since(tx.shelf.hash(a.key), begun) && (a.none || a.val != nil) { // else Pebble has at least the block in memory
				tx.shelf.put(a.key, a.val)
			}
		}
	}
}

// held reports whether a record is in memory, and the id if it is that of a collection.
func (tx *Tx) held(key []byte) (id uint64, known bool) {
	if r := tx.cached(key); r != nil {
		if r.row != nil && r.row.packed == nil {
			id = r.row.id
		}
		return id, true
	}
	val, known := tx.shelf.get(key)
	if known && key[0] == prefixRow {
		id = collectionIn(val)
	}
	return id, known
}

// collectionIn returns the id of the collection that a row is, 0 if it is none or is packed.
func collectionIn(val []byte) uint64 {
	var r row
	if len(val) == 0 || val[0]&isPacked != 0 || r.decode(val, false) != nil {
		return 0
	}
	return r.id
}

// readAhead reads records, and the members of those that are collections.
func (db *DB) readAhead(list []ahead) []ahead {
	db.readEach(list)
	var more []ahead
	for _, a := range list {
		if len(a.members) == 0 || a.val == nil {
			continue
		}
		if id := collectionIn(a.val); id != 0 {
			for _, m := range a.members {
				more = append(more, ahead{key: append(collection(nil, prefixElement, id), m...)})
			}
		}
	}
	db.readEach(more)
	return append(list, more...)
}

func (db *DB) readEach(list []ahead) {
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)) - 1; i < len(list); i = int(next.Add(1)) - 1 {
			a := &list[i]
			begun := time.Now()
			val, closer, err := db.index.Get(a.key)
			a.took = time.Since(begun)
			a.none = errors.Is(err, pebble.ErrNotFound)
			if err != nil { // who needs it will see the error
				continue
			}
			if len(val) < shelfRecord {
				a.val = append(make([]byte, 0, len(val)), val...)
			}
			closer.Close()
		}
	}
	var wg sync.WaitGroup
	for range min(len(list), aheadAtOnce) - 1 {
		wg.Go(func() { growStack(len(list)); work() })
	}
	work()
	wg.Wait()
}

// growStack gives a new goroutine the stack that a read of Pebble needs, while there is nothing on
// it to move. Growing step by step on the way down costs a quarter of the read.
//
//go:noinline
func growStack(i int) byte {
	var frame [20 << 10]byte
	return frame[i%len(frame)]
}

// writes tells whether a record may have been written since some moment, by its key's hash.
type writes struct {
	now   uint64
	all   uint64 // when the database was cleared
	slots [4096]uint64
}

func (w *writes) note(hash uint64) {
	w.now++
	w.slots[hash%uint64(len(w.slots))] = w.now
}

func (w *writes) noteAll() {
	w.now++
	w.all = w.now
}

func (w *writes) since(hash, moment uint64) bool {
	return max(w.all, w.slots[hash%uint64(len(w.slots))]) > moment
}
