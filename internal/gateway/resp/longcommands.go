package resp

import (
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A command on data runs as a job (luajobs.go) unless it is known to be short. The database calls Yield as it works,
// which pauses the job when its slice is over. Work that cannot yield, such as a sort or a large batch, runs in a goroutine
// while the job is paused. So a long command holds up only its own connection and its database.

// maxFastArgs is the largest number of arguments with which a fast command needs no job.
const maxFastArgs = 128

// fastFlags marks the commands whose work grows only with their arguments, unless they are given a count. They save the
// cost of a job, which is as much as that of a GET. Unless they block or stream, they must use no state of the loop (parallel.go).
func fastFlags(name string) flags {
	const names = " get set setnx setex psetex mset msetnx incr incrby incrbyfloat decr decrby strlen getbit" +
		" del unlink exists touch type rename renamenx expire pexpire expireat pexpireat persist ttl pttl expiretime pexpiretime" +
		" hset hsetnx hmset hget hmget hdel hlen hstrlen hexists hincrby hincrbyfloat" +
		" lpush rpush lpushx rpushx lpop rpop blpop brpop lmove blmove rpoplpush brpoplpush llen lindex lset" +
		" sadd srem smove sismember smismember scard zadd zincrby zrem zscore zmscore zcard zpopmin zpopmax bzpopmin bzpopmax" +
		" geoadd geopos geodist xadd xlen xack "
	if strings.Contains(names, " "+name+" ") {
		return fast
	}
	return 0
}

// needsJob reports whether a request may take long, and can pause. Closing the connection would take a draft away from
// a paused command.
func (c *conn) needsJob(cmd *command, tx *db.Tx, need demand, a [][]byte) bool {
	short := cmd.flags&fast != 0 && len(a) <= maxFastArgs && len(c.parser.rest) <= wholeBytes && !cmd.needsRollback(need, a)
	short = short && (cmd.name != "xadd" || is(a[2], "*")) // Its options may trim the stream.
	short = short && !(need == reads && tx.MayStall())     // A large reply would need a snapshot.
	return !short && (cmd.flags&onData != 0 || cmd.name == "migrate") && !c.away && c.long.came == nil
}

// runAsJob is runInTurn for a command that may pause.
func (c *conn) runAsJob(cmd *command, tx *db.Tx, need demand, a [][]byte) {
	d := c.db.DB
	c.runJob(func() {
		c.runInTurn(cmd, tx, need, a)
		if need != reads && c.l.tx == tx {
			tx.ApplyLarge()
		}
		if c.away && c.tracker != nil {
			c.tracker.afterCommands(d)
		}
		if c.away && c.mem.wanted > 0 {
			c.l.jobs.current.after = func() { c.repeatWithMemory(a) }
		}
	}, nil)
}

// Yield implements db.Scheduler.
func (js *jobs) Yield() {
	c := js.current.c
	if js.busySince.IsZero() {
		js.busySince = time.Now()
	} else if !c.away && !c.spent && time.Since(js.busySince) > js.firstSlice { // Many commands add up to a long one.
		c.spent, c.l.again = true, append(c.l.again, c)
	}
	if js.mayPause() && js.sliceOver() {
		js.pauseCommand()
	}
}

// Offload implements db.Scheduler.
func (js *jobs) Offload(work func()) {
	if !js.mayPause() {
		work()
		return
	}
	var fault any
	log := js.current.c.l.s.log
	js.current.offloaded = func() {
		defer func() {
			if fault = recover(); fault != nil {
				log.Debug("offloaded work failed", "stack", string(debug.Stack()))
			}
		}()
		work()
	}
	if js.pauseCommand(); fault != nil {
		panic(fault)
	}
}

// Patience implements db.Scheduler.
func (js *jobs) Patience() time.Duration { return js.firstSlice / 2 }

// mayPause is false for a command that was aborted for memory, since its caller has to learn of that immediately.
func (js *jobs) mayPause() bool { return !js.draining && js.current.c.mem.wanted == 0 }

// pauseCommand is pause without a charge to the time limit of a script that has called the command.
func (js *jobs) pauseCommand() {
	before := time.Now()
	js.pause()
	js.current.script.paused += time.Since(before)
}

// startOffloaded starts the work for which a job has paused, if any.
func (j *job) startOffloaded() {
	work, l := j.offloaded, j.c.l
	if work == nil {
		return
	}
	done := make(chan struct{})
	j.offloaded, j.working = nil, done
	l.wg.Go(func() {
		work()
		close(done)
		l.post(func() { j.working = nil })
	})
}

// runnable reports whether a paused job can use a slice.
func (j *job) runnable() bool { return j.working == nil }

func (js *jobs) anyRunnable() bool { return slices.ContainsFunc(js.paused, (*job).runnable) }

// schedule sets the scheduler of the turns that the loop holds. The empty database has none, because a paused job
// gives up its turn.
func (l *loop) schedule(s db.Scheduler) {
	if l.at != nil && l.at != l.s.empty {
		l.tx.SetScheduler(s)
	}
	for _, h := range l.beside {
		if h.db != l.s.empty {
			h.tx.SetScheduler(s)
		}
	}
}

// keepRequest leaves the buffers of the running request to a job that has paused, since its arguments point into them.
func (c *conn) keepRequest() {
	c.l.buf = make([]byte, readSize)
	c.parser.args, c.parser.lent = nil, true
}
