package resp

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/atollstore/atoll/internal/medium/db"
)

func zsetCommands() []commandRow {
	return []commandRow{
		{"zadd", -4, write, 1, 1, 1, (*conn).zadd},
		{"zincrby", 4, write, 1, 1, 1, (*conn).zincrby},
		{"zrem", -3, write, 1, 1, 1, (*conn).zrem},
		{"zscore", 3, read, 1, 1, 1, (*conn).zscore},
		{"zmscore", -3, read, 1, 1, 1, (*conn).zmscore},
		{"zcard", 2, read, 1, 1, 1, (*conn).zcard},
		{"zrank", -3, read, 1, 1, 1, (*conn).zrank},
		{"zrevrank", -3, read, 1, 1, 1, (*conn).zrank},
		{"zcount", 4, read, 1, 1, 1, (*conn).zcount},
		{"zlexcount", 4, read, 1, 1, 1, (*conn).zlexcount},
		{"zrange", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrevrange", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrangebyscore", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrevrangebyscore", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrangebylex", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrevrangebylex", -4, read, 1, 1, 1, (*conn).zrange},
		{"zrangestore", -5, write, 1, 2, 1, (*conn).zrangestore},
		{"zremrangebyscore", 4, write, 1, 1, 1, (*conn).zremrange},
		{"zremrangebyrank", 4, write, 1, 1, 1, (*conn).zremrange},
		{"zremrangebylex", 4, write, 1, 1, 1, (*conn).zremrange},
		{"zpopmin", -2, write, 1, 1, 1, (*conn).zpop},
		{"zpopmax", -2, write, 1, 1, 1, (*conn).zpop},
		{"bzpopmin", -3, write | blocking, 1, -2, 1, (*conn).bzpop},
		{"bzpopmax", -3, write | blocking, 1, -2, 1, (*conn).bzpop},
		{"zmpop", -4, write, 0, 0, 0, (*conn).zmpop},
		{"bzmpop", -5, write | blocking, 0, 0, 0, (*conn).zmpop},
		{"zunion", -3, read, 0, 0, 0, (*conn).zcombine},
		{"zinter", -3, read, 0, 0, 0, (*conn).zcombine},
		{"zdiff", -3, read, 0, 0, 0, (*conn).zcombine},
		{"zunionstore", -4, write, 1, 1, 1, (*conn).zcombine},
		{"zinterstore", -4, write, 1, 1, 1, (*conn).zcombine},
		{"zdiffstore", -4, write, 1, 1, 1, (*conn).zcombine},
		{"zintercard", -3, read, 0, 0, 0, (*conn).zintercard},
		{"zrandmember", -2, read, 1, 1, 1, (*conn).zrandmember},
		{"zscan", -3, read, 1, 1, 1, (*conn).scanElements},
	}
}

// pair is a member with its score.
type pair struct {
	member []byte
	score  db.Score
}

// scoreArg reads a score, or answers with an error.
func (c *conn) scoreArg(a []byte) (db.Score, bool) {
	if c.db.DB.Split() {
		i, ok := c.integer(a)
		return db.IntScore(i), ok
	}
	f, ok := c.float(a)
	return db.FloatScore(f), ok
}

func (c *conn) zadd(tx *db.Tx, a [][]byte) {
	var mode db.ZMode
	var ch, incr bool
	i := 2
options:
	for ; i < len(a); i++ {
		switch o := a[i]; {
		case is(o, "nx"):
			mode |= db.ZNew
		case is(o, "xx"):
			mode |= db.ZOld
		case is(o, "gt"):
			mode |= db.ZGreater
		case is(o, "lt"):
			mode |= db.ZLess
		case is(o, "ch"):
			ch = true
		case is(o, "incr"):
			incr = true
		default:
			break options
		}
	}
	rest := a[i:]
	has := func(m db.ZMode) bool { return mode&m != 0 }
	switch {
	case len(rest) == 0 || len(rest)%2 != 0:
		c.fail(msgSyntax)
		return
	case has(db.ZNew) && has(db.ZOld):
		c.fail("ERR XX and NX options at the same time are not compatible")
		return
	case has(db.ZNew) && has(db.ZGreater|db.ZLess) || has(db.ZGreater) && has(db.ZLess):
		c.fail("ERR GT, LT, and/or NX options at the same time are not compatible")
		return
	case incr && len(rest) > 2:
		c.fail("ERR INCR option supports a single increment-element pair")
		return
	}
	scores := make([]db.Score, len(rest)/2)
	for j := range scores {
		var ok bool
		if scores[j], ok = c.scoreArg(rest[2*j]); !ok {
			return
		}
	}
	if incr {
		c.zincr(tx, a[1], rest[1], scores[0], mode)
		return
	}
	var n int64
	for j, s := range scores {
		r, err := tx.ZPut(a[1], rest[2*j+1], s, mode)
		if err != nil {
			c.err(err)
			return
		}
		if r.Added || ch && r.Moved {
			n++
		}
	}
	c.int(n)
}

func (c *conn) zincr(tx *db.Tx, key, member []byte, by db.Score, mode db.ZMode) {
	r, err := tx.ZPut(key, member, by, mode|db.ZIncr)
	switch {
	case err == db.ErrOverflow && !c.db.DB.Split():
		c.fail("ERR resulting score is not a number (NaN)")
	case err != nil:
		c.err(err)
	case r.Skipped:
		c.null()
	default:
		c.score(r.Score)
	}
}

func (c *conn) zincrby(tx *db.Tx, a [][]byte) {
	if by, ok := c.scoreArg(a[2]); ok {
		c.zincr(tx, a[1], a[3], by, 0)
	}
}

func (c *conn) zrem(tx *db.Tx, a [][]byte) { c.count(a[1], a[2:], tx.ZRem) }

func (c *conn) zscore(tx *db.Tx, a [][]byte) {
	s, ok, err := tx.ZScore(a[1], a[2])
	switch {
	case err != nil:
		c.err(err)
	case !ok:
		c.null()
	default:
		c.score(s)
	}
}

func (c *conn) zmscore(tx *db.Tx, a [][]byte) {
	if _, err := tx.Len(db.ZSet, a[1]); err != nil {
		c.err(err)
		return
	}
	c.array(len(a) - 2)
	for _, m := range a[2:] {
		if s, ok, _ := tx.ZScore(a[1], m); ok {
			c.score(s)
		} else {
			c.null()
		}
	}
}

func (c *conn) zcard(tx *db.Tx, a [][]byte) { c.length(tx, db.ZSet, a[1]) }

func (c *conn) zrank(tx *db.Tx, a [][]byte) {
	withScore := len(a) == 4
	if len(a) > 4 {
		c.fail("ERR wrong number of arguments for '" + c.nameOf(a) + "' command")
		return
	} else if withScore && !is(a[3], "withscore") {
		c.fail(msgSyntax)
		return
	}
	rank, score, err := tx.ZRank(a[1], a[2], is(a[0], "zrevrank"))
	switch {
	case err != nil:
		c.err(err)
	case rank < 0 && withScore:
		c.nullArray()
	case rank < 0:
		c.null()
	case withScore:
		c.array(2)
		c.int(rank)
		c.score(score)
	default:
		c.int(rank)
	}
}

// scoreRange reads the ends of a range of scores; it is empty if low > high.
func (c *conn) scoreRange(a, b []byte) (low, high db.Score, ok bool) {
	low, open1, ok1 := c.scoreEnd(a)
	high, open2, ok2 := c.scoreEnd(b)
	if !ok1 || !ok2 {
		c.fail("ERR min or max is not a float")
		return 0, 0, false
	}
	if open1 {
		if low == db.MaxScore {
			return 1, 0, true
		}
		low++
	}
	if open2 {
		if high == db.MinScore {
			return 1, 0, true
		}
		high--
	}
	return low, high, true
}

func (c *conn) scoreEnd(a []byte) (s db.Score, open, ok bool) {
	if open = len(a) > 0 && a[0] == '('; open {
		a = a[1:]
	}
	f, ok := parseLooseFloat(a)
	if !c.db.DB.Split() {
		return db.FloatScore(f), open, ok
	}
	if i, exact := db.ParseInt(a); exact {
		return db.IntScore(i), open, true
	}
	switch {
	case math.IsInf(f, -1):
		return db.MinScore, open, ok
	case math.IsInf(f, 1):
		return db.MaxScore, open, ok
	}
	return 0, false, false
}

// nameRange reads the ends of a range of names; empty says that nothing is in it.
func (c *conn) nameRange(a, b []byte) (low, high db.Bound, empty, ok bool) {
	read := func(a []byte, none byte) (db.Bound, bool) {
		switch {
		case len(a) == 1 && (a[0] == '-' || a[0] == '+'):
			empty = empty || a[0] == none
			return db.Bound{}, true
		case len(a) > 0 && (a[0] == '[' || a[0] == '('):
			return db.Bound{Name: a[1:], Open: a[0] == '('}, true
		}
		return db.Bound{}, false
	}
	low, ok1 := read(a, '+')
	high, ok2 := read(b, '-')
	if !ok1 || !ok2 {
		c.fail("ERR min or max not valid string range item")
		return low, high, false, false
	}
	if low.Name != nil && high.Name != nil && bytes.Compare(low.Name, high.Name) > 0 {
		empty = true
	}
	return low, high, empty, true
}

func (c *conn) zcount(tx *db.Tx, a [][]byte) {
	low, high, ok := c.scoreRange(a[2], a[3])
	if !ok {
		return
	}
	if n, err := tx.ZCount(a[1], low, high); c.succeeded(err) {
		c.int(n)
	}
}

func (c *conn) zlexcount(tx *db.Tx, a [][]byte) {
	low, high, empty, ok := c.nameRange(a[2], a[3])
	if !ok {
		return
	}
	if empty {
		high = db.Bound{Name: []byte{}, Open: true}
	}
	if n, err := tx.ZLexCount(a[1], low, high); c.succeeded(err) {
		c.int(n)
	}
}

// zquery is a range of a sorted set.
type zquery struct {
	key           []byte
	by            byte // r rank, s score, l name
	back          bool
	offset, limit int64 // limit < 0: all
	scores        bool  // wanted in the reply
}

// zrange is a range of a sorted set whose ends have been read.
type zrange struct {
	zquery
	start, stop int64
	min, max    db.Score
	low, high   db.Bound
	empty       bool
}

// query reads a range, of which from is the first end and to the second, as the client gave them. It also checks the key's type.
func (c *conn) query(tx *db.Tx, q zquery, from, to []byte) (r zrange, ok bool) {
	if r.zquery = q; q.back && q.by != 'r' {
		from, to = to, from
	}
	switch q.by {
	case 'r':
		r.start, r.stop, ok = c.ends(from, to)
	case 's':
		r.min, r.max, ok = c.scoreRange(from, to)
	case 'l':
		r.low, r.high, r.empty, ok = c.nameRange(from, to)
	}
	if !ok {
		return r, false
	}
	_, err := tx.Len(db.ZSet, q.key)
	return r, c.succeeded(err)
}

// each calls fn for the members in the range, and returns their number.
func (r *zrange) each(tx *db.Tx, fn func(member []byte, s db.Score)) (n int) {
	skip := r.offset
	add := func(m []byte, s db.Score) bool {
		if skip--; skip >= 0 {
			return true
		}
		if r.limit >= 0 && int64(n) >= r.limit {
			return false
		}
		fn(m, s)
		n++
		return true
	}
	switch { // The key's type has been checked, so nothing fails.
	case r.empty || r.offset < 0:
	case r.by == 'r':
		_ = tx.ZRanks(r.key, r.start, r.stop, r.back, add)
	case r.by == 's':
		_ = tx.ZScores(r.key, r.min, r.max, r.back, add)
	default:
		_ = tx.Each(db.ZSet, r.key, r.low, r.high, r.back, func(m []byte, v db.Value) bool { return add(m, db.ScoreOf(v)) })
	}
	return n
}

// rangeOptions reads what follows the ends of a range. The old commands have some
// of it in their names.
func (c *conn) rangeOptions(name string, a [][]byte) (q zquery, ok bool) {
	q = zquery{by: 'r', limit: -1}
	general := name == "zrange" || name == "zrangestore"
	switch name {
	case "zrevrange":
		q.back = true
	case "zrangebyscore", "zrevrangebyscore":
		q.by, q.back = 's', name[1:4] == "rev"
	case "zrangebylex", "zrevrangebylex":
		q.by, q.back = 'l', name[1:4] == "rev"
	}
	for i := 0; i < len(a); i++ {
		switch o := a[i]; {
		case is(o, "withscores") && name != "zrangestore":
			q.scores = true
		case is(o, "limit") && i+2 < len(a):
			if q.offset, q.limit, ok = c.ends(a[i+1], a[i+2]); !ok {
				return q, false
			}
			i += 2
		case is(o, "rev") && general:
			q.back = true
		case is(o, "byscore") && general:
			q.by = 's'
		case is(o, "bylex") && general:
			q.by = 'l'
		default:
			c.fail(msgSyntax)
			return q, false
		}
	}
	if q.by == 'r' && q.limit == -1 { // which Redis takes for no LIMIT
		q.offset = 0
	} else if q.by == 'r' {
		c.fail("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
		return q, false
	}
	if q.scores && q.by == 'l' {
		c.fail("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
		return q, false
	}
	return q, true
}

func (c *conn) zrange(tx *db.Tx, a [][]byte) {
	q, ok := c.rangeOptions(c.nameOf(a), a[4:])
	if !ok {
		return
	}
	q.key = a[1]
	if r, ok := c.query(tx, q, a[2], a[3]); ok {
		c.counted(func() int {
			return c.pairWidth(q.scores) * r.each(tx, func(m []byte, s db.Score) { c.pair(pair{m, s}, q.scores) })
		})
	}
}

// nameOf returns the name of the command that a calls.
func (c *conn) nameOf(a [][]byte) string { return c.l.s.find(a[0]).name }

// pairs answers with members, and their scores if wanted. It frees each as the reply grows.
func (c *conn) pairs(list []pair, scores bool) {
	c.array(c.pairWidth(scores) * len(list))
	for i, p := range list {
		list[i].member = nil
		c.pair(p, scores)
	}
}

// pairWidth returns how many elements of an array each call of pair adds.
func (c *conn) pairWidth(scores bool) int {
	if scores && c.proto != 3 {
		return 2
	}
	return 1
}

func (c *conn) pair(p pair, scores bool) {
	if scores && c.proto == 3 {
		c.array(2)
	}
	c.bulk(p.member)
	if scores {
		c.score(p.score)
	}
}

func (c *conn) zrangestore(tx *db.Tx, a [][]byte) {
	q, ok := c.rangeOptions("zrangestore", a[5:])
	if !ok {
		return
	}
	q.key = a[2]
	if r, ok := c.query(tx, q, a[3], a[4]); ok {
		var list []pair
		r.each(tx, func(m []byte, s db.Score) {
			tx.Hold(len(m))
			list = append(list, pair{m, s})
		})
		c.storePairs(tx, a[1], list)
	}
}

// storePairs makes key a sorted set of these and answers with their number.
func (c *conn) storePairs(tx *db.Tx, key []byte, list []pair) {
	c.clearFor(tx, db.ZSet, key)
	for _, p := range list {
		tx.ZPut(key, p.member, p.score, 0)
	}
	c.int(int64(len(list)))
}

func (c *conn) zremrange(tx *db.Tx, a [][]byte) {
	var n int64
	var err error
	switch {
	case is(a[0], "zremrangebyscore"):
		low, high, ok := c.scoreRange(a[2], a[3])
		if !ok {
			return
		}
		n, err = tx.ZRemScores(a[1], low, high)
	case is(a[0], "zremrangebylex"):
		low, high, empty, ok := c.nameRange(a[2], a[3])
		if !ok {
			return
		}
		if empty {
			high = db.Bound{Name: []byte{}, Open: true}
		}
		n, err = tx.ZRemNames(a[1], low, high)
	default:
		start, stop, ok := c.ends(a[2], a[3])
		if !ok {
			return
		}
		n, err = tx.ZRemRanks(a[1], start, stop)
	}
	if c.succeeded(err) {
		c.int(n)
	}
}

// popPairs takes up to n members off an end.
func popPairs(tx *db.Tx, key []byte, highest bool, n int64) ([]pair, error) {
	if n == 0 {
		return nil, nil
	}
	var list []pair
	err := tx.ZPop(key, highest, n, func(m []byte, s db.Score) { list = append(list, pair{m, s}) })
	return list, err
}

func (c *conn) zpop(tx *db.Tx, a [][]byte) {
	n := int64(1)
	if len(a) > 3 {
		c.fail(msgSyntax)
		return
	}
	if len(a) == 3 {
		var ok bool
		if n, ok = db.ParseInt(a[2]); !ok || n < 0 {
			c.fail(msgPositive)
			return
		}
	}
	if _, err := tx.Len(db.ZSet, a[1]); err != nil {
		c.err(err)
		return
	}
	list, _ := popPairs(tx, a[1], is(a[0], "zpopmax"), n)
	if len(a) == 2 && len(list) == 1 { // flat, also in version 3
		c.array(2)
		c.bulk(list[0].member)
		c.score(list[0].score)
		return
	}
	c.pairs(list, true)
}

func (c *conn) bzpop(tx *db.Tx, a [][]byte) {
	highest := is(a[0], "bzpopmax")
	keys := a[1 : len(a)-1]
	c.block(tx, a, keys, a[len(a)-1], db.ZSet, func(tx *db.Tx) bool {
		for _, key := range keys {
			list, err := popPairs(tx, key, highest, 1)
			if err != nil {
				c.err(err)
				return true
			}
			if len(list) > 0 {
				c.array(3)
				c.bulk(key)
				c.bulk(list[0].member)
				c.score(list[0].score)
				return true
			}
		}
		return false
	}, c.nullArray)
}

func (c *conn) zmpop(tx *db.Tx, a [][]byte) {
	blocks := a[0][0]|0x20 == 'b'
	rest := a[1:]
	if blocks {
		rest = a[2:]
	}
	keys, more, ok := c.keysAndMore(rest, "")
	if !ok {
		return
	}
	if len(more) == 0 || !is(more[0], "min") && !is(more[0], "max") {
		c.fail(msgSyntax)
		return
	}
	highest := is(more[0], "max")
	n, ok := c.popCount(more[1:])
	if !ok {
		return
	}
	try := func(tx *db.Tx) bool {
		for _, key := range keys {
			list, err := popPairs(tx, key, highest, n)
			if err != nil {
				c.err(err)
				return true
			}
			if len(list) == 0 {
				continue
			}
			c.array(2)
			c.bulk(key)
			c.array(len(list))
			for _, p := range list {
				c.array(2)
				c.bulk(p.member)
				c.score(p.score)
			}
			return true
		}
		return false
	}
	if blocks {
		c.block(tx, a, keys, a[1], db.ZSet, try, c.nullArray)
	} else if !try(tx) {
		c.nullArray()
	}
}

// zcombine answers ZUNION, ZINTER and ZDIFF, and the forms that store the result.
func (c *conn) zcombine(tx *db.Tx, a [][]byte) {
	name := c.nameOf(a)
	rest, store := a[1:], len(name) > 6
	if store {
		rest = a[2:]
	}
	keys, more, ok := c.keysAndMore(rest, name)
	if !ok {
		return
	}
	if !c.areSources(tx, keys) {
		return
	}
	o, ok := c.combineOptions(more, len(keys), name[1] != 'd', !store)
	if !ok {
		return
	}
	list, err := c.combinePairs(tx, name[1], keys, o)
	if err != nil {
		c.err(err)
		return
	}
	if store {
		c.storePairs(tx, a[1], list)
		return
	}
	tx.Compute(len(list), func() {
		slices.SortFunc(list, func(a, b pair) int { return cmp.Or(cmp.Compare(a.score, b.score), bytes.Compare(a.member, b.member)) })
	})
	c.pairs(list, o.scores)
}

// combining says how scores of one member in several sets become one.
type combining struct {
	weights   []float64
	aggregate byte // s sum, i min, a max
	scores    bool
}

func (c *conn) combineOptions(a [][]byte, keys int, weigh, scores bool) (o combining, ok bool) {
	o.aggregate = 's'
	for len(a) > 0 {
		switch {
		case is(a[0], "weights") && weigh && len(a) > keys:
			o.weights = make([]float64, keys)
			for i := range o.weights {
				f, ok := parseFloat(a[1+i])
				if !ok {
					c.fail("ERR weight value is not a float")
					return o, false
				}
				o.weights[i] = f
			}
			a = a[1+keys:]
			continue
		case is(a[0], "aggregate") && weigh && len(a) > 1:
			switch {
			case is(a[1], "sum"):
				o.aggregate = 's'
			case is(a[1], "min"):
				o.aggregate = 'i'
			case is(a[1], "max"):
				o.aggregate = 'a'
			default:
				c.fail(msgSyntax)
				return o, false
			}
			a = a[2:]
			continue
		case is(a[0], "withscores") && scores:
			o.scores = true
			a = a[1:]
			continue
		}
		c.fail(msgSyntax)
		return o, false
	}
	return o, true
}

// areSources reports whether no key holds another type than a set or a sorted set, and answers if one does.
func (c *conn) areSources(tx *db.Tx, keys [][]byte) bool {
	for _, key := range keys {
		if kind := tx.Kind(key); kind != db.None && kind != db.Set && kind != db.ZSet && !c.db.DB.Split() {
			c.fail(msgType)
			return false
		}
	}
	return true
}

func (c *conn) combinePairs(tx *db.Tx, op byte, keys [][]byte, o combining) ([]pair, error) {
	all, smallest, err := operandsOf(tx, keys, true)
	if err != nil {
		return nil, err
	}
	sources := make([]map[string]db.Score, len(keys))
	var wanted map[string]db.Score // The result has no other members.
	switch op {
	case 'i':
		wanted = c.scoresOf(tx, all[smallest], nil)
		sources[smallest] = wanted
	case 'd':
		wanted = c.scoresOf(tx, all[0], nil)
		sources[0] = wanted
	}
	for i := range sources {
		if sources[i] == nil {
			sources[i] = c.scoresOf(tx, all[i], wanted)
		}
		if o.weights != nil && op != 'd' {
			for m, s := range sources[i] {
				tx.Step(1)
				sources[i][m] = c.weigh(s, o.weights[i])
			}
		}
	}
	result := sources[0]
	for _, next := range sources[1:] {
		switch op {
		case 'u':
			for m, s := range next {
				tx.Step(1)
				if have, both := result[m]; both {
					s = c.aggregate(o.aggregate, have, s)
				}
				result[m] = s
			}
		case 'i':
			for m, have := range result {
				tx.Step(1)
				if s, both := next[m]; both {
					result[m] = c.aggregate(o.aggregate, have, s)
				} else {
					delete(result, m)
				}
			}
		case 'd':
			for m := range next {
				tx.Step(1)
				delete(result, m)
			}
		}
	}
	list := make([]pair, 0, len(result))
	for m, s := range result {
		tx.Step(1)
		list = append(list, pair{[]byte(m), s})
	}
	return list, nil
}

func (c *conn) weigh(s db.Score, w float64) db.Score {
	if w == 1 {
		return s
	}
	if c.db.DB.Split() {
		return db.IntScore(int64(float64(s.Int()) * w))
	}
	f := s.Float() * w
	if math.IsNaN(f) { // infinity by zero
		f = 0
	}
	return db.FloatScore(f)
}

func (c *conn) aggregate(how byte, a, b db.Score) db.Score {
	switch how {
	case 'i':
		return min(a, b)
	case 'a':
		return max(a, b)
	}
	if c.db.DB.Split() {
		return db.IntScore(a.Int() + b.Int())
	}
	f := a.Float() + b.Float()
	if math.IsNaN(f) { // infinities of both signs
		f = 0
	}
	return db.FloatScore(f)
}

func (c *conn) zintercard(tx *db.Tx, a [][]byte) {
	keys, more, ok := c.keysAndMore(a[1:], "zintercard")
	if !ok || !c.areSources(tx, keys) {
		return
	}
	limit, ok := c.cardLimit(more)
	if !ok {
		return
	}
	if all, smallest, err := operandsOf(tx, keys, true); c.succeeded(err) {
		c.int(intersect(tx, all, smallest, limit, func([]byte) {}))
	}
}

func (c *conn) zrandmember(tx *db.Tx, a [][]byte) {
	c.random(tx, a, db.ZSet, "withscores", func(v db.Value) { c.score(db.ScoreOf(v)) })
}
