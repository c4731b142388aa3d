package resp

import (
	"bytes"

	"github.com/atollstore/atoll/internal/medium/db"
)

// aheadKeys is for how many keys one look ahead is, about.
const aheadKeys = 1024

// fetch looks what the requests in data will ask for. If some of that has to come from the
// disk, the connection is away until it was read, side by side: else each would wait for the
// disk in the loop, and everybody with it. It reports whether the requests have to wait.
func (c *conn) fetch(data []byte) bool {
	if c.db == nil || c.far != nil || c.parser.pos > 0 || len(data) == 0 || c.db.DB.Err() != nil {
		return false
	}
	tx := c.l.tryTurn(c.db.DB)
	if tx == nil || !tx.Cold() {
		return false
	}
	if c.in { // the replies to what was before come first
		return true
	}
	read := tx.Ahead(c.wants(data))
	if read == nil {
		return false
	}
	c.away = true
	c.l.onReader(func() {
		read()
		c.l.post(func() {
			if c.comeBack(); !c.closed {
				c.fetched = true
				c.goOn()
			}
		})
	})
	return true
}

// onReader runs fn in a goroutine that has read before, if one is free: a new one spends a
// tenth of a read on growing its stack. There is one for each connection at most, beside the threads.
func (l *loop) onReader(fn func()) {
	reads := l.reads
	select {
	case reads <- fn:
	default:
		l.wg.Go(func() {
			for ; fn != nil; fn = <-reads {
				fn()
			}
		})
	}
}

// wants returns the keys in requests, with fields and members. It keeps nothing of data.
func (c *conn) wants(data []byte) (wants []db.Want) {
	p := parser{limit: c.parser.limit}
	for len(wants) < aheadKeys {
		a, n, err := p.next(data)
		if err != nil {
			break
		}
		data = data[n:]
		if len(a) == 0 {
			continue
		}
		cmd := c.l.s.find(a[0])
		if cmd == nil || cmd.arity > 0 && len(a) != cmd.arity || len(a) < -cmd.arity {
			continue
		}
		for _, key := range cmd.keys(a) {
			wants = append(wants, db.Want{Key: bytes.Clone(key)})
		}
		for _, m := range cmd.members(a) {
			w := &wants[len(wants)-1]
			w.Members = append(w.Members, bytes.Clone(m))
		}
	}
	return wants
}

// members returns the fields or members that a command looks for under its one key.
func (cmd *command) members(a [][]byte) (list [][]byte) {
	from, step := 2, 1
	switch cmd.name {
	case "hget", "hexists", "hstrlen", "hincrby", "hincrbyfloat", "hsetnx", "zscore", "zrank", "zrevrank":
		return a[2:3]
	case "hmget", "hdel", "sadd", "srem", "sismember", "smismember", "zrem", "zmscore":
	case "hset", "hmset":
		step = 2
	case "zadd", "zincrby":
		from, step = 3, 2
	default:
		return nil
	}
	for i := from; i < len(a); i += step {
		list = append(list, a[i])
	}
	return list
}
