package db

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// run holds records of a bulk load in memory, to be sorted and written together. They lie in pages, which the
// garbage collector does not look into:
//
//	record = key length:4 value length:4 position:8 key value
//	entry  = scratch for sorting:32 page:14 offset:18
type run struct {
	pages [][]byte
	bytes int64 // bytes is the size of the pages and of the records' entries.
	// hasLarge says that a record has a larger page to itself. That counts largeCopies times.
	hasLarge bool
	// lists has the entries of the records of each kind.
	lists [recordLists][]uint64

	// split is the collection that has elements in other runs too, if any. Those here begin with
	// the entry splitFrom.
	split     *splitCollection
	splitFrom int
}

type splitCollection struct {
	id   uint64
	name []byte
}

// These constants index run.lists.
const (
	elementList = iota
	scoreList
	rowList
	expiryList
	nameList // nameList holds keys of rows in space 0, which are only compared and not stored.
	recordLists
)

const (
	pageBits   = 18
	pageBytes  = 1 << pageBits
	recordHead = 16
	// largeCopies is how often a record is in memory while its table is written: in its page, in a
	// block, and compressed.
	largeCopies = 3
	// entryBytes is what an entry takes, with the spare capacity of its list.
	entryBytes = 10
)

// fits reports whether the last page has space for a record with n bytes of key and value.
func (r *run) fits(n int) bool {
	if len(r.pages) == 0 {
		return false
	}
	last := r.pages[len(r.pages)-1]
	return len(last)+recordHead+n <= pageBytes
}

// add appends a record to the last page, and returns its key and value to be filled.
func (r *run) add(list, keyLen, valueLen int, position int64) (key, value []byte) {
	last := len(r.pages) - 1
	page, at := r.pages[last], len(r.pages[last])
	r.pages[last] = page[:at+recordHead+keyLen+valueLen]
	r.lists[list] = append(r.lists[list], uint64(last<<pageBits|at))
	r.bytes += entryBytes
	p := r.pages[last][at:]
	binary.LittleEndian.PutUint32(p, uint32(keyLen))
	binary.LittleEndian.PutUint32(p[4:], uint32(valueLen))
	binary.LittleEndian.PutUint64(p[8:], uint64(position))
	return p[recordHead:][:keyLen], p[recordHead+keyLen:]
}

func (r *run) at(entry uint64) []byte { return r.pages[uint32(entry)>>pageBits][entry%pageBytes:] }

func (r *run) key(entry uint64) []byte {
	p := r.at(entry)
	return p[recordHead:][:binary.LittleEndian.Uint32(p)]
}

func (r *run) record(entry uint64) (key, value []byte) {
	p := r.at(entry)
	keyLen, valueLen := binary.LittleEndian.Uint32(p), binary.LittleEndian.Uint32(p[4:])
	return p[recordHead:][:keyLen], p[recordHead+keyLen:][:valueLen]
}

func (r *run) position(entry uint64) int64 { return int64(binary.LittleEndian.Uint64(r.at(entry)[8:])) }

const (
	// Keys are compared whole if there are at most sortDirectly, or if they share more than sortDepth bytes.
	sortDirectly = 4
	sortDepth    = 256
)

// sort orders entries by their keys, which are the same before the byte at depth. It sorts by four bytes at a
// time, as numbers: comparing keys where they lie would miss the processor's cache twice for each step. It
// returns the later one of two entries with the same key, and whether there is such a pair.
func (r *run) sort(entries []uint64, depth int) (duplicate uint64, found bool) {
	if len(entries) <= sortDirectly || depth > sortDepth || !r.loadDigits(entries, depth) {
		return r.sortWhole(entries)
	}
	slices.Sort(entries)
	for from, to := 0, 1; from < len(entries); from, to = to, to+1 {
		for to < len(entries) && entries[to]>>32 == entries[from]>>32 {
			to++
		}
		if to-from > 1 {
			duplicate, found = r.sort(entries[from:to], depth+4)
			if found {
				return duplicate, true
			}
		}
	}
	return 0, false
}

// loadDigits puts four bytes of each key into its entry, zeros behind its end. It reports
// whether any key is that long.
func (r *run) loadDigits(entries []uint64, depth int) (some bool) {
	for i, entry := range entries {
		var digits uint32
		if key := r.key(entry); len(key) >= depth+4 {
			digits, some = binary.BigEndian.Uint32(key[depth:]), true
		} else if len(key) > depth {
			var padded [4]byte
			copy(padded[:], key[depth:])
			digits, some = binary.BigEndian.Uint32(padded[:]), true
		}
		entries[i] = uint64(digits)<<32 | uint64(uint32(entry))
	}
	return some
}

func (r *run) sortWhole(entries []uint64) (duplicate uint64, found bool) {
	slices.SortFunc(entries, func(a, b uint64) int { return bytes.Compare(r.key(a), r.key(b)) })
	for i := 1; i < len(entries); i++ {
		if a, b := entries[i-1], entries[i]; bytes.Equal(r.key(a), r.key(b)) {
			return uint64(max(uint32(a), uint32(b))), true
		}
	}
	return 0, false
}
