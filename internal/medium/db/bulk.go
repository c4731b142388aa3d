package db

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// Bulk fills an empty database with keys that come in any order. It sorts their records in memory
// and gives them to the index as tables, so each is written once and none is looked up.
//
// Ids ascend, so elements need sorting only within their collection, and leave a table at a time.
// Rows are kept for as long as the memory lasts (bulkrows.go), because their tables overlap until
// the index has compacted them.
//
// One goroutine may use a Bulk. Meanwhile, turns may add keys whose names it has reserved, and must
// not look at others. What it has stored stays even if it fails, so like Load it is for imports,
// which are undone by other means.
type Bulk struct {
	db     *DB
	writer *bulkWriter

	memory   *budget.Part
	rows     rowRuns
	elements *run
	inWriter int64    // inWriter counts the bytes of the runs that the writer has.
	spare    [][]byte // spare holds pages for reuse.

	seq           uint64 // All rows get this sequence number.
	nextID, endID uint64 // The IDs in this range are reserved.
	keys          [kinds]int64
	expiring      expiries
	format        byte // format is the format that the rows need, or 0.

	// The fields below describe the current key.
	name       []byte
	position   int64
	row        row
	first      int              // first is the key's first entry in the lists of elements.
	firstScore int              // firstScore is its first entry in the list of scores.
	split      *splitCollection // split is set once the key has elements in an earlier run.
	packer     packer
	scratch    []byte
}

// DuplicateError refuses a bulk load in which a key, or a member or field of one, occurs twice.
// It may come from any later call.
type DuplicateError struct {
	Key      []byte // Key is truncated if it is long.
	Member   bool   // The duplicate is a member, not the key itself.
	Position int64  // Position is the input position of a repeated occurrence.
}

// Error implements error.
func (e *DuplicateError) Error() string {
	if e.Member {
		return fmt.Sprintf("key %.200q has a member or field twice", e.Key)
	}
	return fmt.Sprintf("key %.200q occurs twice", e.Key)
}

// Unwrap returns the kind of error.
func (e *DuplicateError) Unwrap() error { return atoll.ErrCorrupt }

const (
	// A bulk load uses its part of the share of imports, within these bounds.
	minBulkMemory = 4 << 20
	maxBulkMemory = 256 << 20
	// tableBytes is the size of the records of a table.
	tableBytes = 8 << 20
	// collectionPrefix is the length of what collection returns.
	collectionPrefix = 9
)

// BeginBulk begins a bulk load, which must be closed. The database must have no keys.
func (db *DB) BeginBulk(ctx context.Context) (*Bulk, error) {
	if db.version {
		return nil, fmt.Errorf("load into a version: %w", atoll.ErrReadOnly)
	}
	b := &Bulk{db: db, rows: newRowRuns(), elements: &run{}}
	_, err := db.Load(ctx, 0, func(tx *Tx) error {
		if tx.Keys(None) != 0 {
			return fmt.Errorf("a bulk load needs a database without keys: %w", atoll.ErrExist)
		}
		tx.apply(false) // The removals must be older than the tables.
		db.census.indexed, db.census.counted = expiries{}, true
		tx.shelf.known = known{all: true}
		b.seq = tx.seq()
		return nil
	})
	if err != nil {
		return nil, err
	}
	b.memory, b.writer = db.memory.imports.Join(nil), newBulkWriter(ctx, db)
	db.index.PostponeCompactions(true)
	return b, nil
}

// Takes reports whether BeginKey accepts keys of a kind.
func (b *Bulk) Takes(kind Kind) bool { return kind != Stream }

// Reserve records the name of a key that the caller stores in a turn. position is used only in a DuplicateError.
func (b *Bulk) Reserve(name []byte, position int64) error {
	key, _, err := b.add(b.rows.others, nameList, 2+len(name), 0, position)
	if err == nil {
		key[0], key[1] = prefixRow, 0
		copy(key[2:], name)
	}
	return err
}

// BeginKey begins a key that expires at expire, or never if that is 0. The calls for its kind follow, and
// then EndKey. None of them keeps its arguments.
func (b *Bulk) BeginKey(name []byte, kind Kind, expire, position int64) {
	if cap(b.name) > pageBytes {
		b.name = nil
	}
	b.name, b.position, b.split = append(b.name[:0], name...), position, nil
	b.row = row{kind: kind, expire: expire, seq: b.seq, val: append(b.row.val[:0], byte(Bytes))}
	b.first, b.firstScore = len(b.elements.lists[elementList]), len(b.elements.lists[scoreList])
	b.packer.begin(b.db.packs(kind))
	if kind != String {
		b.row.id = b.newID()
	}
}

// newID returns an id for elements (T5). They are reserved in growing ranges, so that the elements
// that turns store seldom lie within a table.
func (b *Bulk) newID() uint64 {
	if b.nextID == b.endID {
		tx := b.db.Enter()
		b.nextID = tx.counters.seq + 1
		tx.counters.seq += 64 + tx.counters.seq - b.seq
		b.endID = tx.counters.seq + 1
		tx.Leave()
	}
	b.nextID++
	return b.nextID - 1
}

// AddPart appends to a string. Each part but the last must be a multiple of 128 KiB.
func (b *Bulk) AddPart(p []byte) error {
	w := &b.row
	if len(w.val) > 1 || w.count%pieceBytes != 0 {
		return fmt.Errorf("a part of a string follows the last: %w", atoll.ErrInvalid)
	}
	if !w.long() && len(p) <= longString {
		w.val = append(w.val, p...)
		return nil
	}
	if !w.long() {
		w.id, b.format = b.newID(), max(b.format, formatLong)
	}
	for len(p) > 0 {
		n := min(len(p), pieceBytes)
		value, err := b.addPlaced(w.count/pieceBytes, n)
		if err != nil {
			return err
		}
		copy(value, p)
		p, w.count = p[n:], w.count+int64(n)
	}
	return nil
}

// AddElement appends to a list.
func (b *Bulk) AddElement(text []byte) error {
	value, err := b.addPlaced(b.row.count, 1+len(text))
	if err == nil {
		b.row.count++
		putRaw(value, text)
	}
	return err
}

// AddField adds to a hash.
func (b *Bulk) AddField(name, text []byte, position int64) error {
	value, err := b.addNamed(name, 1+len(text), position)
	if err == nil {
		putRaw(value, text)
	}
	return err
}

// AddMember adds to a set.
func (b *Bulk) AddMember(name []byte, position int64) error {
	_, err := b.addNamed(name, 0, position)
	return err
}

// AddScored adds to a sorted set.
func (b *Bulk) AddScored(name []byte, score Score, position int64) error {
	value, err := b.addNamed(name, 8, position)
	if err != nil {
		return err
	}
	binary.BigEndian.PutUint64(value, uint64(score))
	key, _, err := b.add(b.elements, scoreList, collectionPrefix+8+len(name), 0, position)
	if err == nil {
		scoreKey(key[:0], b.row.id, score, name)
	}
	return err
}

func putRaw(value, text []byte) {
	value[0] = byte(Bytes)
	copy(value[1:], text)
}

// addPlaced adds an element with a numeric index, and returns its value for the caller to fill.
func (b *Bulk) addPlaced(place int64, n int) ([]byte, error) {
	if err := b.passTable(); err != nil {
		return nil, err
	}
	key, value, err := b.add(b.elements, elementList, collectionPrefix+8, n, 0)
	if err == nil {
		binary.BigEndian.AppendUint64(collection(key[:0], prefixElement, b.row.id), uint64(place)^1<<63)
	}
	return value, err
}

// addNamedRecord adds the record of an element with a name, and returns its value to be filled.
func (b *Bulk) addNamedRecord(name []byte, n int, position int64) ([]byte, error) {
	key, value, err := b.add(b.elements, elementList, collectionPrefix+len(name), n, position)
	if err == nil {
		copy(key[len(collection(key[:0], prefixElement, b.row.id)):], name)
	}
	return value, err
}

// named reports whether the present key has elements that come in any order.
func (b *Bulk) named() bool {
	unordered := b.row.kind == Hash || b.row.kind == Set || b.row.kind == ZSet
	return !b.packer.on && unordered
}

// EndKey ends a key. A collection without elements is left out.
func (b *Bulk) EndKey() (err error) {
	switch {
	case b.packer.on:
		err = b.endPacked()
	case b.split != nil:
		err = b.passElements()
	default:
		err = b.sortElements()
	}
	w := b.row
	b.row.kind = None
	if err != nil || w.kind != String && w.count == 0 {
		return err
	}
	b.keys[w.kind]++
	if err := b.addRow(&w); err != nil {
		return err
	}
	return b.passTable()
}

func (b *Bulk) addRow(w *row) error {
	var space byte
	if b.db.split { // In a split database, a name could have several rows.
		space = byte(w.kind)
		if err := b.Reserve(b.name, b.position); err != nil {
			return err
		}
	}
	b.scratch = w.append(b.scratch[:0])
	key, value, err := b.add(b.rows.runOf(space, b.name), rowList, 2+len(b.name), len(b.scratch), b.position)
	if err != nil {
		return err
	}
	key[0], key[1] = prefixRow, space
	copy(key[2:], b.name)
	copy(value, b.scratch)
	if w.expire == 0 {
		return nil
	}
	b.expiring.move(0, w.expire)
	if key, _, err = b.add(b.rows.others, expiryList, 10+len(b.name), 0, b.position); err == nil {
		key[0], key[9] = prefixExpiry, space
		binary.BigEndian.PutUint64(key[1:], uint64(w.expire))
		copy(key[10:], b.name)
	}
	return err
}

// sortElements sorts the current key's elements, while the processor has them in its cache.
func (b *Bulk) sortElements() error {
	if !b.named() {
		return nil
	}
	r := b.elements
	for _, entries := range [][]uint64{r.lists[elementList][b.first:], r.lists[scoreList][b.firstScore:]} {
		if entry, found := r.sort(entries, collectionPrefix); found {
			return &DuplicateError{Key: shortName(b.name), Member: true, Position: r.position(entry)}
		}
	}
	return nil
}

func shortName(name []byte) []byte { return bytes.Clone(name[:min(len(name), namePrefix)]) }

// passTable gives the elements to the writer if they fill a table.
func (b *Bulk) passTable() error {
	if b.elements.bytes < tableBytes {
		return nil
	}
	return b.passElements()
}

// passElements gives the elements to the writer, with those of the present key so far.
func (b *Bulk) passElements() error {
	if err := b.sortElements(); err != nil {
		return err
	}
	if b.named() {
		if b.split == nil {
			b.split = &splitCollection{b.row.id, shortName(b.name)}
		}
		b.elements.split, b.elements.splitFrom = b.split, b.first
	}
	b.first, b.firstScore = 0, 0
	return b.pass(b.elements)
}

// pass gives the records of a run to the writer, and leaves it empty.
func (b *Bulk) pass(r *run) error {
	full := *r
	for *r = (run{}); len(full.pages) > 0; {
		select {
		case b.writer.runs <- &full:
			b.inWriter += full.bytes
			return nil
		case written := <-b.writer.written:
			b.recycle(written)
		case <-b.writer.ctx.Done():
			return context.Cause(b.writer.ctx)
		}
	}
	return nil
}

// add appends a record to a run, and returns its key and value to be filled before the next call.
func (b *Bulk) add(r *run, list, keyLen, valueLen int, position int64) (key, value []byte, err error) {
	if !r.fits(keyLen + valueLen) {
		if err := b.addPage(r, max(recordHead+keyLen+valueLen, pageBytes)); err != nil {
			return nil, nil, err
		}
	}
	key, value = r.add(list, keyLen, valueLen, position)
	return key, value, nil
}

func (b *Bulk) limit() int64 { return min(max(b.memory.Limit(), minBulkMemory), maxBulkMemory) }

func (b *Bulk) used() int64 { return b.rows.bytes() + b.elements.bytes + b.inWriter }

// addPage adds a page to r once there is memory for it. A page larger than the limit waits until all memory is free.
func (b *Bulk) addPage(r *run, size int) error {
	cost := int64(size)
	if size > pageBytes {
		cost *= largeCopies
	}
	if err := b.freeMemory(cost); err != nil {
		return err
	}
	var page []byte
	if last := len(b.spare) - 1; last >= 0 && size == pageBytes {
		page, b.spare[last], b.spare = b.spare[last], nil, b.spare[:last]
	} else {
		page = make([]byte, 0, size)
	}
	r.pages, r.bytes = append(r.pages, page), r.bytes+cost
	r.hasLarge = r.hasLarge || size > pageBytes
	for len(b.spare) > 0 && b.used()+int64(len(b.spare))*pageBytes > b.limit() {
		b.spare[len(b.spare)-1], b.spare = nil, b.spare[:len(b.spare)-1]
	}
	b.memory.Set(b.used() + int64(len(b.spare))*pageBytes)
	return context.Cause(b.writer.ctx)
}

// freeMemory returns when n more bytes fit. Runs are passed before the memory is used up, so that
// the rest of it is filled while they are written.
func (b *Bulk) freeMemory(n int64) (err error) {
	for err == nil {
		limit, rows := b.limit(), b.rows.bytes()
		switch held := rows + b.elements.bytes; {
		case b.rows.hasSample(limit):
			err = b.pass(b.rows.divide(limit))
		case held > 0 && held+n > limit-limit/5 && rows >= b.elements.bytes:
			err = b.pass(b.rows.nextRun())
		case held > 0 && held+n > limit-limit/5:
			err = b.passElements()
		case b.inWriter == 0 || held+b.inWriter+n <= limit:
			return nil
		default:
			err = b.awaitWriter()
		}
	}
	return err
}

// awaitWriter waits until the writer returns a run, and recycles its pages.
func (b *Bulk) awaitWriter() error {
	select {
	case written := <-b.writer.written:
		b.recycle(written)
		return nil
	case <-b.writer.ctx.Done():
		return context.Cause(b.writer.ctx)
	}
}

// Trim returns when the load is within its memory again, after an element that was too large for it.
func (b *Bulk) Trim() error {
	err := b.freeMemory(0)
	b.memory.Set(b.used() + int64(len(b.spare))*pageBytes)
	return err
}

func (b *Bulk) recycle(r *run) {
	b.inWriter -= r.bytes
	for _, page := range r.pages {
		if cap(page) == pageBytes {
			b.spare = append(b.spare, page[:0])
		}
	}
}

// Finish stores what is left, and makes all keys visible to turns. They are durable once the next Mark is
// synced.
func (b *Bulk) Finish() error {
	for _, r := range append([]*run{b.elements}, b.rows.all...) {
		if err := b.pass(r); err != nil {
			return err
		}
	}
	b.spare = nil
	if err := b.writer.finish(b.limit() / 4); err != nil {
		return err
	}
	_, err := b.db.inTurn(func(tx *Tx) error {
		for kind, n := range b.keys {
			tx.counters.keys[kind] += n
		}
		tx.atLeast(b.format)
		tx.shape()
		tx.put(tx.blind([]byte{prefixCounters}), nil) // This forces a change; apply writes the value.
		tx.apply(false)
		tx.forgetAll()
		b.db.census.indexed.add(b.expiring)
		b.db.sweepBy(tx.now)
		b.db.missed()
		return nil
	})
	return err
}

// forgetAll drops all cached state, because records have entered the index outside of turns.
func (tx *Tx) forgetAll() {
	tx.closeIdle()
	clear(tx.recs)
	tx.gaps.clear()
	tx.size, tx.appliedSize = 0, 0
	if tx.writes != nil {
		tx.writes.noteAll()
	}
	tx.shelf.clear()
	tx.shelf.known = known{}
	tx.db.bulkLoads++
}

// Close ends the load, finished or not, and gives its memory back.
func (b *Bulk) Close() {
	b.writer.close()
	b.db.index.PostponeCompactions(false)
	b.memory.Leave()
}
