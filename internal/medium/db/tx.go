package db

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// Tx is what commands run on: the database during a turn, or a transaction's own
// view of it. It must not be used after the turn. Values, fields and members that
// it returns stay valid, and must not be changed.
type Tx struct {
	db   *DB
	base reader // what is below the records in memory
	txn  *Txn   // nil in turns of the database itself
	now  int64

	recs   map[string]*rec // by storage key
	size   int             // their bytes, about
	shelf  *shelf          // what was in recs or read; nil in transactions
	cold   int             // for so many units more it is worth to look ahead
	writes *writes         // nil until that was first done
	absent absences        // of keys whose Version was asked for
	dirty  []*rec
	order  []*rec // the first ones of dirty by key

	removed []keyRange // The next batch deletes these ranges.
	usage   usage

	wrote     bool   // whether the unit has changed anything yet
	drawn     uint64 // the unit's sequence number; 0 before its first change
	counters  counters
	told      Event   // the last one of this command
	tentative bool    // the unit may be taken back
	withheld  []Event // its events
	undo      undo

	trial *error // In Snapshot.Try, it gets the first read error.

	work       int64 // see DB.Work
	scheduler  Scheduler
	lowerLimit int          // This replaces DB.maxUnitBytes unless it is 0.
	claimed    budget.Claim // This is the unit's part of Memory.commands.
	steps      int          // These steps were done since the last Yield.

	firstRow firstRow
	gaps     gaps
	wear     wear
	idle     *pebble.Iterator // of the last walk in this turn, if the index has not changed since
	batches  uint64           // counts such changes

	applied  uint64 // number of the last batch given to Pebble to be synced
	unsynced bool   // something was applied since without asking for that
	asked    bool   // more has changed since than the removal of expired keys
	cleared  bool   // Pebble has yet to hear of clearAll
	admitted int64  // bytes that Admit has let in and Pebble does not have yet
	deleted  int64  // bytes that the batch being built deletes

	queuedAfter uint64 // This was writes.now before the last batch that commit queued.

	appliedSize int    // size when the last batch was made
	batchSeq    uint64 // This was counters.seq in the last batch.

	slow          int           // So many more lookups are offloaded.
	patience      time.Duration // This is that of the last scheduler, or 0.
	impatient     bool          // The turn began with TryEnter.
	frozen        bool          // it is a snapshot's, and changes nothing
	purging       bool          // Lookups remove concealed keys.
	removedFields int           // overdue ones, in this unit
	nextOverdue   []byte        // the timeKey at which their removal last stopped

	forgotAt int // This was size at the last ForgetReads.

	key     []byte // scratch: a storage key
	scratch []byte
	read    []byte // the last record read
	spare   []rec
	blank   []row // the same
}

type reader interface {
	Get(key []byte) ([]byte, io.Closer, error)
	NewIter(*pebble.IterOptions) (*pebble.Iterator, error)
}

// rec is a record in memory: what Pebble has under the key, or will have.
type rec struct {
	key   string
	val   []byte // of anything but a row; nil if there is no record
	row   *row   // of a row; kind None if there is none
	dirty bool
	// concealed is the stored row while that has expired at an unconfirmed time.
	concealed *row
	// unpacked says that it was moved out of a packed row, and nobody has asked for it since.
	unpacked bool
	// walked says that it is mostly read by walks, so it is not worth a place on the shelf.
	walked bool
	// saved is the last undo.unit that has saved it, or changed it first.
	saved uint32
	// stored is the length of what Pebble has under the key; 0 if nothing, or unknown.
	stored uint32
}

// recCost is what a rec costs beside its key and value, about.
const recCost = 160

// recsMost is how many recs are worth keeping: more are found no sooner than on the shelf.
const recsMost = 4096

// newRec makes room for a rec in memory.
func (tx *Tx) newRec(key []byte) *rec {
	if len(tx.spare) == 0 {
		tx.spare = make([]rec, 32)
	}
	r := &tx.spare[0]
	tx.spare = tx.spare[1:]
	r.key = string(key)
	before := len(tx.recs)
	tx.recs[r.key] = r
	tx.assertAdded(before)
	tx.size += len(key) + recCost
	return r
}

// newRow makes room for a row in memory.
func (tx *Tx) newRow() *row {
	if len(tx.blank) == 0 {
		tx.blank = make([]row, 32)
	}
	w := &tx.blank[0]
	tx.blank = tx.blank[1:]
	return w
}

// cached returns the rec of a storage key if it is in memory. The caller may change it.
func (tx *Tx) cached(key []byte) *rec {
	tx.work++
	tx.Step(1)
	r := tx.recs[string(key)]
	if r == nil {
		return nil
	}
	if r.unpacked = false; tx.tentative && r.dirty && r.saved != tx.undo.unit {
		tx.undo.save(r)
	}
	return r
}

// forget makes room for other records. No command runs, so nobody has a rec, and none
// is changed.
func (tx *Tx) forget() {
	if (tx.size > tx.db.memory.share() || len(tx.recs) > recsMost) && len(tx.dirty) == 0 {
		if len(tx.recs) > 16*recsMost { // A map keeps its size, and each clear would take as long.
			tx.recs = make(map[string]*rec)
		}
		clear(tx.recs)
		tx.size, tx.appliedSize = 0, 0
		tx.spare, tx.blank = nil, nil // their arrays hold the values of forgotten recs
		if cap(tx.scratch) > shelfRecord || cap(tx.read) > shelfRecord {
			tx.scratch, tx.read = nil, nil
		}
	}
}

// blind returns the rec of a storage key that will be written whatever it was.
func (tx *Tx) blind(key []byte) *rec {
	if r := tx.cached(key); r != nil {
		return r
	}
	return tx.newRec(key)
}

// load returns the rec of a storage key that is no row.
func (tx *Tx) load(key []byte) *rec {
	if r := tx.cached(key); r != nil {
		return r
	}
	val := bytes.Clone(tx.fetch(key))
	r := tx.newRec(key)
	r.val, r.stored = val, uint32(len(val))
	tx.size += len(val)
	tx.holdRead(len(val))
	return r
}

// peek returns what is under a storage key that is no row, nil if nothing. It is valid
// until the next record is read or written.
func (tx *Tx) peek(key []byte) []byte {
	if tx.txn != nil { // which has to know what it has seen
		return tx.load(key).val
	}
	if r := tx.cached(key); r != nil {
		return r.val
	}
	return tx.fetch(key)
}

// fetch reads a record that is not in memory; nil if there is none. It is valid until
// the next one is read or written. When reading fails the database has.
func (tx *Tx) fetch(key []byte) []byte {
	if tx.db.failure.Load() != nil {
		return nil // the index may be closed
	}
	if tx.hidden(key) || len(tx.removed) > 0 && tx.rangeOf(key) >= 0 {
		return nil
	}
	if tx.shelf != nil {
		if val, ok := tx.shelf.get(key); ok {
			return val
		}
	}
	tx.Step(fetchSteps)
	return tx.lookUp(key)
}

// readIndex is fetch for a record that is not in memory.
func (tx *Tx) readIndex(key []byte) []byte {
	begun := time.Now()
	v, closer, err := tx.readerOf(key).Get(key)
	tx.noteLookup(time.Since(begun))
	if err != nil {
		if !errors.Is(err, pebble.ErrNotFound) {
			tx.readFailed(fmt.Errorf("read a record: %w", err))
		} else if tx.shelf != nil {
			tx.shelf.put(key, nil)
			tx.lacked()
		}
		return nil
	}
	if tx.read == nil || cap(tx.read) > shelfRecord {
		tx.read = make([]byte, 0, max(len(v), 256))
	}
	tx.read = append(tx.read[:0], v...)
	closer.Close()
	if tx.shelf != nil {
		tx.shelf.put(key, tx.read)
	}
	return tx.read
}

// readerOf returns what has a record. A read skips the wait for a queued batch that cannot contain the key.
func (tx *Tx) readerOf(key []byte) reader {
	if tx.writes != nil && filtered(key) && !tx.writes.since(tx.shelf.hash(key), tx.queuedAfter) {
		return tx.db.index.DB
	}
	return tx.base
}

// lacked notes that a record was looked for in the index in vain.
func (tx *Tx) lacked() {
	if tx.shelf.known.looked() && !tx.db.version {
		tx.db.ignorant = true
		tx.db.sweepBy(tx.now)
	}
}

// markDirty has a rec written with the next batch.
func (tx *Tx) markDirty(r *rec) {
	tx.wrote, tx.asked = true, true
	if !r.dirty {
		r.dirty, r.saved = true, tx.undo.unit
		tx.dirty = append(tx.dirty, r)
		size := len(r.key) + len(r.val) + recCost
		if r.row != nil {
			size += r.row.bytes()
		}
		tx.holdChange(size)
	}
}

// touch says that a rec was changed.
func (tx *Tx) touch(r *rec) {
	tx.dropConcealed(r)
	tx.markDirty(r)
	if len(tx.absent.of) > 0 && r.row != nil {
		delete(tx.absent.of, maphash.String(tx.shelf.seed, r.key[2:]))
	}
	if tx.txn == nil && len(tx.db.txns) > 0 && r.key[0] == prefixElement {
		tx.db.noteChange(r.key, tx.seq())
	}
}

// put stores a record; val is kept.
func (tx *Tx) put(r *rec, val []byte) {
	if val == nil {
		val = []byte{}
	}
	if len(tx.db.ranks) > 0 && tx.txn == nil && (r.val == nil || r.key[0] == prefixScore) {
		tx.db.moved(r.key, 1) // a score's record is written for a new place only
	}
	tx.size += len(val)
	r.val = val
	tx.touch(r)
	tx.Step(len(val) / StepBytes)
}

// del removes a record.
func (tx *Tx) del(r *rec) {
	if len(tx.db.ranks) > 0 && tx.txn == nil && (r.val != nil || r.key[0] == prefixScore) {
		tx.db.moved(r.key, -1) // a score's record is there, whether we have read it or not
	}
	if !r.dirty {
		tx.holdChange(len(r.val)) // The caller may still have the value.
	}
	r.val = nil
	tx.touch(r)
}

// seq returns the unit's sequence number.
func (tx *Tx) seq() uint64 {
	if tx.drawn == 0 {
		tx.counters.seq++
		tx.drawn = tx.counters.seq
	}
	return tx.drawn
}

// space returns the first byte of a key's name in the index.
func (tx *Tx) space(kind Kind) byte {
	if tx.db.split {
		return byte(kind)
	}
	return 0
}

// find returns the rec of a key in a space; its row is of kind None if there is
// none, or it has expired.
func (tx *Tx) find(space byte, name []byte) *rec { return tx.findRow(space, name, true) }

// findRow is find; without whole, the value of a string may be missing.
func (tx *Tx) findRow(space byte, name []byte, whole bool) *rec {
	tx.key = append(append(tx.key[:0], prefixRow, space), name...)
	r := tx.cached(tx.key)
	if r == nil {
		val := tx.fetch(tx.key)
		r = tx.newRec(tx.key)
		r.row, r.stored = tx.newRow(), uint32(len(val))
		if val != nil {
			if err := r.row.decode(val, whole); err != nil {
				tx.db.fail(fmt.Errorf("key %q: %w", name, err))
				*r.row = row{}
			}
			tx.size += len(val)
		}
		if tx.txn != nil && !tx.txn.seen[r.key].undone {
			tx.txn.seen[r.key] = seen{kind: r.row.kind, id: r.row.id}
		}
		tx.holdRead(len(val))
	}
	r.reveal()
	if tx.mayBeOverdue(r.row) && !tx.fieldPassed(r.row.expire) {
		r = tx.expiredFields(r)
	}
	if r.row.expire != 0 && tx.Passed(r.row.expire) && r.row.kind != None {
		r = tx.expired(r)
	}
	return tx.looked(r)
}

// expired returns what an expired key is: nothing. Where that can be written it
// is removed at once.
func (tx *Tx) expired(r *rec) *rec {
	if tx.db.version || tx.frozen {
		return &rec{key: r.key, row: &row{}}
	}
	if tx.conceal(r, r.row.expire) {
		return r
	}
	asked := tx.asked
	tx.drop(r)
	tx.asked = asked
	if tx.txn == nil {
		tx.db.census.expired.Add(1)
	}
	tx.event('x', "expired", r)
	return r
}

// get returns the rec of a key of this kind, or of no kind; ErrType if it is of
// another.
func (tx *Tx) get(kind Kind, name []byte) (*rec, error) {
	r := tx.find(tx.space(kind), name)
	if r.row.kind != kind {
		r.row.whole = true
		if r.row.kind != None {
			return r, ErrType
		}
	}
	return r, nil
}

// begin makes r, which is of kind or None, a row of kind.
func (tx *Tx) begin(r *rec, kind Kind) {
	w := r.row
	if w.kind != None {
		return
	}
	tx.dropConcealed(r)
	*w = row{kind: kind, indexed: w.indexed, dueIndexed: w.dueIndexed, whole: w.whole}
	if kind != String {
		w.id = tx.newID(r)
	}
	if tx.txn == nil && tx.db.packs(kind) {
		w.packed = packed{}
	}
	tx.counters.keys[kind]++
	tx.shape()
	tx.event('n', "new", r)
}

// newID returns an id for the elements of a row (T5).
func (tx *Tx) newID(r *rec) uint64 {
	tx.counters.seq++
	id := tx.counters.seq
	if tx.txn != nil {
		id |= provisional
		tx.txn.made[id] = r.key
	}
	return id
}

// drop removes a key with all it holds.
func (tx *Tx) drop(r *rec) {
	r.reveal()
	w := r.row
	if w.kind == None {
		return
	}
	tx.dropPieces(w)
	if w.kind == Stream {
		for _, g := range (&Entries{tx, r}).groups() {
			g.litter()
		}
	}
	if w.kind != String && w.packed == nil && w.count+w.groups() > 0 {
		tx.litter(w.id, w.kind, w.count+w.groups())
	}
	if w.times.count > 0 {
		tx.litter(w.timesID(), ZSet, w.times.count)
	}
	tx.counters.keys[w.kind]--
	*w = row{indexed: w.indexed, dueIndexed: w.dueIndexed, whole: true}
	tx.shape()
	tx.touch(r)
}

// litter has the sweeper remove the elements of a collection, about count.
func (tx *Tx) litter(id uint64, kind Kind, count int64) {
	tx.gaps.forget(id)
	delete(tx.wear.of, id)
	g := tx.blind(collection(tx.key[:0], prefixGarbage, id))
	tx.put(g, binary.AppendVarint([]byte{byte(kind)}, count))
	if tx.txn == nil { // a transaction does not have the turn, and does all again at its commit
		if len(tx.db.ranks) > 0 {
			delete(tx.db.ranks, string(collection(nil, prefixElement, id)))
			delete(tx.db.ranks, string(collection(nil, prefixScore, id)))
		}
		tx.db.pending.forget(id)
		tx.db.sweepBy(tx.now + litterFor.Milliseconds())
	}
}

// atLeast makes sure that a program which does not know a format's version refuses the
// database.
func (tx *Tx) atLeast(version byte) {
	if tx.counters.format >= version {
		return
	}
	tx.counters.format = version
	space := byte(0)
	if tx.db.split {
		space = 1
	}
	tx.put(tx.blind([]byte{prefixFormat}), append([]byte(formatMagic), version, space))
}

// shape notes that a key came or went.
func (tx *Tx) shape() {
	seq := tx.seq()
	if tx.txn == nil {
		tx.db.shaped = seq
	}
}

// changed notes that a key or one of its elements was changed, and removes a
// collection that has become empty.
func (tx *Tx) changed(r *rec, class byte, event string) {
	r.row.seq = tx.seq()
	if !r.dirty { // the command was admitted for one element, and all are written
		tx.admitted += int64(len(r.row.packed))
	}
	tx.touch(r)
	tx.event(class, event, r)
	if r.row.kind > String && r.row.count == 0 && r.row.kind != Stream {
		tx.drop(r)
		tx.event('g', "del", r)
	} else if len(tx.wear.of) > 0 && r.row.kind > String {
		tx.checkWear(r, nil, r.row.id, r.row.records())
	}
}

// elementValue returns the value of an element, nil if there is none.
func (tx *Tx) elementValue(w *row, name []byte) []byte {
	if w.packed != nil {
		return tx.packedElement(w, name)
	}
	return tx.element(w, name).val
}

// element returns the rec of an element of a row that is not packed, read if needed.
func (tx *Tx) element(w *row, name []byte) *rec {
	tx.key = append(collection(tx.key[:0], prefixElement, w.id), name...)
	return tx.load(tx.key)
}

// peekElement is peek for an element.
func (tx *Tx) peekElement(w *row, name []byte) []byte {
	if w.packed != nil {
		return tx.packedElement(w, name)
	}
	tx.key = append(collection(tx.key[:0], prefixElement, w.id), name...)
	return tx.peek(tx.key)
}

// placeKey returns the storage key of a list's element by place, in new memory.
func (tx *Tx) placeKey(w *row, place int64) []byte {
	return binary.BigEndian.AppendUint64(collection(nil, prefixElement, w.id), uint64(place)^1<<63)
}

// at returns the rec of a list's element by place.
func (tx *Tx) at(w *row, place int64) *rec {
	tx.key = binary.BigEndian.AppendUint64(collection(tx.key[:0], prefixElement, w.id), uint64(place)^1<<63)
	return tx.load(tx.key)
}

// blindAt is at for what will be written without a look.
func (tx *Tx) blindAt(w *row, place int64) *rec {
	tx.key = binary.BigEndian.AppendUint64(collection(tx.key[:0], prefixElement, w.id), uint64(place)^1<<63)
	return tx.blind(tx.key)
}

// maxBatch keeps a batch well below the 4 GiB at which Pebble panics.
const maxBatch = 3 << 30

// batchBytes returns about how large the next batch will be, 0 if it is small. A large one stays
// in memory until it is flushed, and would take up to twice its size if it grew by itself.
func (tx *Tx) batchBytes() (n int) {
	const large, perRecord = 1 << 20, 64
	if tx.size < large {
		return 0
	}
	for _, r := range tx.dirty {
		if n += len(r.key) + len(r.val) + perRecord; r.row != nil {
			n += r.row.bytes()
		}
	}
	if n < large {
		return 0
	}
	return min(n+perRecord, maxBatch)
}

// apply gives what has changed to Pebble as one batch. With sync, the caller has
// to wait for it, and it is nil if there is nothing to wait for.
func (tx *Tx) apply(sync bool) *pebble.Batch {
	if !sync && tx.scheduler != nil && (tx.batchSteps() >= offloadSteps || tx.applyMayWait()) {
		tx.Compute(offloadSteps, func() { tx.apply(false) })
		return nil
	}
	b := tx.build(sync)
	switch index := tx.db.index; {
	case b == nil:
	case sync && tx.db.applied(index.Apply(b)):
		return b
	case !sync && tx.db.applied(index.Stage(b)):
		b.Close()
	}
	return nil
}

// applied fails the database if a batch could not be applied, and reports whether it was.
func (db *DB) applied(err error) bool {
	if err != nil {
		db.fail(fmt.Errorf("apply a batch: %w", err))
	}
	return err == nil
}

// build returns what has changed as a batch, or nil if nothing has or the database has failed. The caller
// must give it to the index before the turn goes on.
func (tx *Tx) build(sync bool) *pebble.Batch {
	db := tx.db
	if len(tx.dirty) == 0 && !tx.unsynced || db.failure.Load() != nil {
		return nil
	}
	tx.assertBatch()
	tx.closeIdle()
	tx.undo.forget()
	b := db.index.NewBatchWithSize(tx.batchBytes())
	if tx.cleared {
		tx.writeClear(b)
	}
	tx.writeRanges(b)
	for i, r := range tx.dirty {
		if b.Len() > maxBatch {
			db.fail(fmt.Errorf("changes of more than %d MiB in one transaction: %w", maxBatch>>20, atoll.ErrTooLarge))
			return nil
		}
		if i%PrefetchKeys == 0 && tx.Prefetches() {
			tx.prefetchRecs(tx.dirty[i:])
		}
		r.dirty = false
		tx.write(b, r)
	}
	tx.gaps.fill(b)
	clear(tx.dirty)
	tx.dirty, tx.order, tx.admitted, tx.appliedSize = tx.dirty[:0], nil, 0, tx.size
	tx.counters.time = tx.now
	tx.scratch = tx.counters.append(tx.scratch[:0])
	if !db.applied(b.Set([]byte{prefixCounters}, tx.scratch, nil)) {
		return nil
	}
	db.index.Deleted(tx.deleted)
	tx.unsynced, tx.asked, tx.deleted = !sync, tx.asked && !sync, 0
	if sync {
		tx.applied++
	}
	return b
}

// write adds a record to a batch.
func (tx *Tx) write(b *pebble.Batch, r *rec) {
	val := r.val
	if w := r.row; w != nil {
		if w.expire != w.indexed {
			tx.writeExpiry(b, prefixExpiry, r.key, w.indexed, w.expire)
			tx.db.census.indexed.move(w.indexed, w.expire)
			w.indexed = w.expire
		}
		if w.times.due != w.dueIndexed {
			tx.writeExpiry(b, prefixFieldsDue, r.key, w.dueIndexed, w.times.due)
			tx.db.census.indexed.moveHash(w.dueIndexed, w.times.due)
			w.dueIndexed = w.times.due
		}
		val = nil
		if w.kind != None {
			tx.scratch = w.append(tx.scratch[:0])
			val = tx.scratch
		}
	}
	stored := r.stored
	if r.stored = uint32(len(val)); val == nil {
		var op *pebble.DeferredBatchOp
		if tx.deleted += int64(len(r.key)) + int64(stored); stored > 0 {
			op = b.DeleteSizedDeferred(len(r.key), stored) // for Pebble's estimate of garbage
		} else {
			op = b.DeleteDeferred(len(r.key))
		}
		copy(op.Key, r.key)
		tx.finish(op, nil, r.walked)
		return
	}
	op := b.SetDeferred(len(r.key), len(val))
	copy(op.Key, r.key)
	copy(op.Value, val)
	tx.finish(op, val, r.walked)
}

func (tx *Tx) finish(op *pebble.DeferredBatchOp, val []byte, walked bool) {
	if p := op.Key[0]; p == prefixRow || p == prefixElement || p == prefixNoted { // others are never read alone
		tx.shelf.update(op.Key, val, !walked)
		if tx.writes != nil {
			tx.writes.note(tx.shelf.hash(op.Key))
		}
	}
	if err := op.Finish(); err != nil {
		tx.db.fail(err)
	}
}

// writeExpiry moves a key's record in an index of expiries: prefixExpiry or prefixFieldsDue. A time of 0 has no record.
func (tx *Tx) writeExpiry(b *pebble.Batch, prefix byte, key string, from, to int64) {
	if from != 0 {
		if err := b.Delete(expiryKey(prefix, from, key), nil); err != nil {
			tx.db.fail(err)
		}
	}
	if to != 0 {
		if err := b.Set(expiryKey(prefix, to, key), nil, nil); err != nil {
			tx.db.fail(err)
		}
		tx.db.sweepBy(to)
	}
}

// expiryKey returns the key of the record that says when the row under key expires, or its fields are due.
func expiryKey(prefix byte, ms int64, key string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{prefix}, uint64(ms)), key[1:]...)
}

// Spoil gives up a unit that ended in the middle: if it has changed anything the
// database fails, and what the next to open it finds is without the unit.
func (tx *Tx) Spoil() {
	if tx.wrote {
		tx.db.fail(errors.New("a command ended in the middle"))
	}
}
