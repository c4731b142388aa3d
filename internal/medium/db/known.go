package db

import (
	"fmt"
	"math/bits"

	"github.com/cockroachdb/pebble/v2"
)

// known tells which records of rows and elements there may be, so that nobody looks for
// others in the index: a new member of a set costs no look at all. It is a chain of Bloom
// filters, each larger than the one before, and never forgets a key.
type known struct {
	all   bool // no record is missing
	learn bool // those missing are being learned
	vain  int  // looks for what was not there
	parts []bloomPart
	bytes int64
}

// filtered reports whether known is about a storage key. Of other records it says nothing.
func filtered(key []byte) bool { return key[0] == prefixRow || key[0] == prefixElement }

// bloomPart is a filter whose keys have all their bits in one line of 64 bytes.
type bloomPart struct {
	lines [][8]uint64
	room  int // for so many more keys
}

const (
	bloomLineKeys = 48        // keys of a line, about: 10 bits for each
	bloomFirst    = 64        // lines of the first part
	bloomLarge    = 32 << 10  // lines of a part from which on the next is twice as large, not 8 times
	bloomRoomy    = 128 << 10 // lines of the largest part that is filled by half
	vainLooks     = 2 << 10   // looks for what is not there, after which it is worth to learn all
	learnBytes    = 256 << 20 // of an index, above which that would take long
)

// newBloomPart returns an empty filter. The errors of all parts add up and each is a read from the
// disk, so those that cost little memory take half as many keys: they err 30 times less.
func newBloomPart(lines int) bloomPart {
	room := lines * bloomLineKeys
	if lines <= bloomRoomy {
		room /= 2
	}
	return bloomPart{make([][8]uint64, lines), room}
}

// spots returns the line of a hash, and six times a word and a bit in it.
func (p *bloomPart) spots(h uint64) (line *[8]uint64, at uint64) {
	i, _ := bits.Mul64(h, uint64(len(p.lines)))
	return &p.lines[i], h * 0x9e3779b97f4a7c15 >> 10
}

func (p *bloomPart) has(h uint64) bool {
	line, at := p.spots(h)
	for range 6 {
		if line[at&7]&(1<<(at>>3&63)) == 0 {
			return false
		}
		at >>= 9
	}
	return true
}

func (p *bloomPart) add(h uint64) {
	line, at := p.spots(h)
	for range 6 {
		line[at&7] |= 1 << (at >> 3 & 63)
		at >>= 9
	}
	p.room--
}

// has reports whether there may be a record whose key has this hash.
func (k *known) has(h uint64) bool {
	for i := len(k.parts) - 1; i >= 0; i-- {
		if k.parts[i].has(h) {
			return true
		}
	}
	return !k.all
}

// add notes a record that is written. They take limit bytes at most.
func (k *known) add(h uint64, limit int64) {
	if !k.all && !k.learn {
		return
	}
	for i := range k.parts {
		if k.parts[i].has(h) {
			return
		}
	}
	n := len(k.parts)
	if n == 0 || k.parts[n-1].room <= 0 {
		lines := bloomFirst
		if n > 0 {
			if lines = len(k.parts[n-1].lines) * 2; lines <= bloomLarge {
				lines *= 4
			}
		}
		if k.bytes+int64(lines)*64 > limit {
			k.crowd(h)
			return
		}
		k.bytes += int64(lines) * 64
		k.parts = append(k.parts, newBloomPart(lines))
		n++
	}
	k.parts[n-1].add(h)
}

// crowd adds a key to the last part although that is full: more and more missing keys seem
// to be there then, and are looked for. Without any part it gives up.
func (k *known) crowd(h uint64) {
	if n := len(k.parts); n > 0 {
		k.parts[n-1].add(h)
		return
	}
	*k = known{}
}

// looked notes that a look was in vain, and reports whether it is time to learn all.
func (k *known) looked() bool {
	k.vain++
	return k.vain == vainLooks
}

// learn reads which records there are, if they are not too many.
func (db *DB) learn() {
	if db.index.Metrics().DiskSpaceUsage() > learnBytes {
		return
	}
	tx := db.Enter()
	if db.Err() != nil || tx.shelf.known.all {
		tx.Leave()
		return
	}
	tx.shelf.known = known{learn: true, vain: vainLooks} // what is written from now on
	snap, loads := db.index.NewSnapshot(), db.bulkLoads
	tx.Leave()
	found := known{all: true}
	err := db.learnFrom(snap, &found)
	if cerr := snap.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		db.fail(fmt.Errorf("learn what there is: %w", err))
	}
	tx = db.Enter()
	defer tx.Leave()
	if k := &tx.shelf.known; k.learn && loads == db.bulkLoads { // it did not give up, nor was all cleared or loaded
		k.learn, k.all = false, found.all
		k.parts, k.bytes = append(found.parts, k.parts...), k.bytes+found.bytes
	}
}

func (db *DB) learnFrom(snap *pebble.Snapshot, found *known) error {
	for _, prefix := range []byte{prefixRow, prefixElement} {
		it, err := snap.NewIter(&pebble.IterOptions{LowerBound: []byte{prefix}, UpperBound: []byte{prefix + 1}})
		if err != nil {
			return err
		}
		for ok := it.First(); ok && found.all; ok = it.Next() {
			select {
			case <-db.quit:
				found.all = false
			default:
				found.add(db.tx.shelf.hash(it.Key()), db.memory.knownLimit())
			}
		}
		if err := it.Close(); err != nil {
			return err
		}
	}
	return nil
}
