package db

import (
	"encoding/binary"
	"math"
)

// ZMode says when ZPut changes something.
type ZMode uint8

// Modes of ZPut; they are added up.
const (
	ZNew     ZMode = 1 << iota // only members that are not there
	ZOld                       // only members that are there
	ZGreater                   // old ones only if the score grows
	ZLess                      // old ones only if the score falls
	ZIncr                      // the score is added to the one there is
)

// ZResult is what ZPut did.
type ZResult struct {
	Added, Moved bool  // a new member, or another score for an old one
	Skipped      bool  // the mode forbade it
	Score        Score // the member's score now, unless Skipped
}

// The scores below and above which there are none.
const (
	MinScore Score = 0
	MaxScore Score = math.MaxUint64
)

// ZPut gives a member of a sorted set a score.
func (tx *Tx) ZPut(key, member []byte, score Score, mode ZMode) (ZResult, error) {
	r, err := tx.getFor(ZSet, key, member)
	if err != nil {
		return ZResult{}, err
	}
	if r.row.kind == None {
		if mode&ZOld != 0 {
			return ZResult{Skipped: true}, nil
		}
		tx.begin(r, ZSet)
	}
	w := r.row
	e := tx.element(w, member)
	event := "zadd"
	if e.val == nil {
		if mode&ZOld != 0 {
			return ZResult{Skipped: true}, nil
		}
		w.count++
		tx.score(e, w.id, member, score)
		tx.changed(r, 'z', event)
		return ZResult{Added: true, Score: score}, nil
	}
	old := Score(binary.BigEndian.Uint64(e.val))
	if mode&ZNew != 0 {
		return ZResult{Skipped: true, Score: old}, nil
	}
	if mode&ZIncr != 0 {
		event = "zincr"
		if score, err = tx.db.addScores(old, score); err != nil {
			return ZResult{}, err
		}
	}
	if mode&ZGreater != 0 && score <= old || mode&ZLess != 0 && score >= old {
		return ZResult{Skipped: true, Score: old}, nil
	}
	if score == old {
		return ZResult{Score: score}, nil
	}
	tx.del(tx.blind(scoreKey(tx.key[:0], w.id, old, member)))
	tx.score(e, w.id, member, score)
	tx.changed(r, 'z', event)
	return ZResult{Moved: true, Score: score}, nil
}

// score writes a member's two records.
func (tx *Tx) score(e *rec, id uint64, member []byte, score Score) {
	tx.put(e, binary.BigEndian.AppendUint64(nil, uint64(score)))
	tx.put(tx.blind(scoreKey(tx.key[:0], id, score, member)), nil)
}

func scoreKey(b []byte, id uint64, score Score, member []byte) []byte {
	return append(binary.BigEndian.AppendUint64(collection(b, prefixScore, id), uint64(score)), member...)
}

// ZScore returns a member's score and whether there is such a member.
func (tx *Tx) ZScore(key, member []byte) (Score, bool, error) {
	r, err := tx.getFor(ZSet, key, member)
	if err != nil || r.row.kind == None {
		return 0, false, err
	}
	val := tx.peekElement(r.row, member)
	if val == nil {
		return 0, false, nil
	}
	return Score(binary.BigEndian.Uint64(val)), true, nil
}

// ZRem removes a member and reports whether there was one.
func (tx *Tx) ZRem(key, member []byte) (bool, error) {
	r, err := tx.getFor(ZSet, key, member)
	if err != nil || r.row.kind == None {
		return false, err
	}
	e := tx.element(r.row, member)
	if e.val == nil {
		return false, nil
	}
	old := Score(binary.BigEndian.Uint64(e.val))
	tx.del(e)
	tx.del(tx.blind(scoreKey(tx.key[:0], r.row.id, old, member)))
	r.row.count--
	tx.changed(r, 'z', "zrem")
	return true, nil
}

// ZScores walks over the members with scores from low to high, both included, in
// the order of score and name or backwards, until fn returns false. fn must not
// change anything. To leave out an end, take the next score: low+1, high-1.
func (tx *Tx) ZScores(key []byte, low, high Score, back bool, fn func(member []byte, s Score) bool) error {
	r, err := tx.get(ZSet, key)
	if err != nil || r.row.kind == None || low > high {
		return err
	}
	r.row.whole = true
	lo := scoreKey(nil, r.row.id, low, nil)
	hi := after(scoreKey(nil, r.row.id, high, nil))
	it := tx.walk(lo, hi, back)
	defer it.close()
	for it.next() {
		if !fn(append([]byte{}, it.key[17:]...), Score(binary.BigEndian.Uint64(it.key[9:]))) {
			break
		}
	}
	return nil
}

// ZRanks walks over the members with ranks from start to stop, both included,
// negative ones counted from the end. With back, ranks begin at the highest score.
func (tx *Tx) ZRanks(key []byte, start, stop int64, back bool, fn func(member []byte, s Score) bool) error {
	n, err := tx.Len(ZSet, key)
	if err != nil {
		return err
	}
	start, stop = Clamp(start, stop, n)
	if start > stop {
		return nil
	}
	if n-start <= min(start, zfewRanks) {
		return tx.zfromOtherEnd(key, start, stop, n, back, fn)
	}
	if start > rankFar && tx.zfrom(key, start, stop, n, back, fn) {
		return nil
	}
	var i int64
	return tx.ZScores(key, MinScore, MaxScore, back, func(m []byte, s Score) bool {
		i++
		return (i <= start || fn(m, s)) && i <= stop
	})
}

// zfrom is ZRanks from far inside. It returns false if it cannot find the start.
func (tx *Tx) zfrom(key []byte, start, stop, n int64, back bool, fn func(member []byte, s Score) bool) bool {
	r, err := tx.get(ZSet, key)
	if err != nil {
		return false
	}
	at := start
	if back {
		at = n - 1 - start
	}
	from, all := Bound{Name: tx.scoreAt(r.row, at)}, Bound{}
	if from.Name == nil {
		return false
	}
	it := tx.walkNames(collection(nil, prefixScore, r.row.id), from, all, false)
	if back {
		it.close()
		it = tx.walkNames(collection(nil, prefixScore, r.row.id), all, from, true)
	}
	defer it.close()
	for i := start; i <= stop && it.next(); i++ {
		if !fn(append([]byte{}, it.key[17:]...), Score(binary.BigEndian.Uint64(it.key[9:]))) {
			break
		}
	}
	return true
}

// ZRank returns how many members come before one, in the order of score and name
// or backwards, and its score; -1 if there is no such member.
func (tx *Tx) ZRank(key, member []byte, back bool) (int64, Score, error) {
	s, ok, err := tx.ZScore(key, member)
	if err != nil || !ok {
		return -1, 0, err
	}
	if r, _ := tx.get(ZSet, key); r.row.count > rankFar && tx.hasRanks() {
		rank := tx.before(prefixScore, r.row, string(scoreKey(nil, 0, s, member)[9:]))
		if back {
			rank = r.row.count - 1 - rank
		}
		return rank, s, nil
	}
	var rank int64
	low, high := MinScore, s
	if back {
		low, high = s, MaxScore
	}
	err = tx.ZScores(key, low, high, back, func(m []byte, _ Score) bool {
		if string(m) == string(member) {
			return false
		}
		rank++
		return true
	})
	return rank, s, err
}

// ScoreOf reads the score from what Each and Random give as a member's value.
func ScoreOf(v Value) Score {
	if len(v) != 8 {
		return 0
	}
	return Score(binary.BigEndian.Uint64(v))
}
