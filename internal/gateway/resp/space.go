package resp

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A command that may add data is admitted before it runs, and refused with OOM when there is no space and none can be
// reclaimed. Reads and deletions need no admission.

// spaceFlags classifies the write commands whose need for space is not the size of their arguments.
func spaceFlags(name string) flags {
	const (
		freeing = " del unlink getdel getex flushdb expire pexpire expireat pexpireat persist rename renamenx move" +
			" lpop rpop lmpop blpop brpop blmpop lrem ltrim spop srem hdel zrem zpopmin zpopmax zmpop bzpopmin bzpopmax bzmpop" +
			" zremrangebyrank zremrangebyscore zremrangebylex xdel xtrim xack "
		copying = " copy sort bitop pfmerge sinterstore sunionstore sdiffstore zinterstore zunionstore zdiffstore zrangestore" +
			" geosearchstore georadius georadiusbymember linsert "
	)
	switch name = " " + name + " "; {
	case strings.Contains(freeing, name):
		return frees
	case strings.Contains(copying, name):
		return unsized
	}
	return 0
}

// demand is what a request needs of free space.
type demand uint8

const (
	reads        demand = iota // The request needs no space.
	deletes                    // The request uses the reserve.
	scripted                   // The need depends on the commands that the script calls.
	grows                      // The request needs about the size of its arguments.
	growsUnsized               // The need is known only after the request has run.
)

func (cmd *command) demand(a [][]byte) demand {
	switch {
	case cmd.flags&write == 0:
		return reads
	case cmd.flags&frees != 0:
		if cmd.name == "getex" && len(a) == 2 {
			return reads
		}
		return deletes
	case cmd.flags&unsized != 0:
		optional := cmd.name == "sort" || strings.HasPrefix(cmd.name, "georadius")
		if optional && !slices.ContainsFunc(a[2:], func(p []byte) bool { return is(p, "store") || is(p, "storedist") }) {
			return reads
		}
		return growsUnsized
	}
	switch cmd.name {
	case "eval", "evalsha", "fcall":
		return scripted
	case "function":
		if is(a[1], "delete") || is(a[1], "flush") {
			return deletes
		} else if !is(a[1], "load") && !is(a[1], "restore") {
			return reads
		}
	case "xgroup":
		if is(a[1], "destroy") || is(a[1], "delconsumer") {
			return deletes
		}
	}
	return grows
}

// sizeOf returns about how many bytes a request stores.
func sizeOf(a [][]byte) (n int64) {
	const perRecord = 24
	for _, p := range a {
		n += int64(len(p)) + perRecord
	}
	return n
}

// admission is the outcome of the current request's wait for space.
type admission struct {
	until     time.Time // until is the deadline of all its waits, or zero before the first.
	tolerated bool      // A script may run, and fails if it needs space.
}

// admit reports whether a request may run now. The caller holds the database's lock, and calls awaitSpace if the result
// is false.
func (c *conn) admit(d *db.DB, tx *db.Tx, need demand, a [][]byte) bool {
	return need == reads || c.admitBytes(d, tx, need, sizeOf(a))
}

func (c *conn) admitBytes(d *db.DB, tx *db.Tx, need demand, n int64) bool {
	if c.admission.tolerated {
		return true
	}
	return d.Prepared() && (need == deletes || tx.Admit(n))
}

// awaitSpace waits outside of the loop until there is space for a request of n bytes, and then calls again. If the wait
// fails, it calls refuse, and nothing has changed. Waiting sets nothing aside, so again has to ask for admission again:
// others may have taken the space.
func (c *conn) awaitSpace(d *db.DB, need demand, n int64, again func(), refuse func(error)) {
	result := c.admission
	if result.until.IsZero() {
		result.until = time.Now().Add(syncLimit)
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithDeadline(context.Background(), result.until)
		defer cancel()
		var err error
		if need != deletes {
			if err = atoll.ErrNoSpace; ctx.Err() == nil {
				err = d.Admit(ctx, n)
			}
		}
		result.tolerated = need == scripted && errors.Is(err, atoll.ErrNoSpace)
		if need == deletes || result.tolerated {
			err = d.Prepare()
		}
		if result.tolerated && errors.Is(err, atoll.ErrNoSpace) {
			err = nil
		}
		if failure := d.Err(); errors.Is(failure, atoll.ErrClosed) || errors.Is(failure, atoll.ErrFenced) {
			result.tolerated, err = false, nil // The retry looks the database up again.
		} else if failure != nil {
			err = atoll.ErrUnavailable
		}
		return func() {
			if err != nil {
				refuse(err)
				return
			}
			c.admission = result
			again()
		}
	})
}

// fits ends a unit of db.Tx.Whole, which is rolled back if its changes find no space.
func fits(tx *db.Tx) error {
	if !tx.Fits() {
		return atoll.ErrNoSpace
	}
	return nil
}

// runIfFits runs a command, and rolls it back if there is no memory for it, or no space for what it has written.
func (c *conn) runIfFits(tx *db.Tx, need demand, run func()) {
	from := c.end()
	err := tx.Whole(func() error {
		if run(); need != growsUnsized {
			return nil
		}
		return fits(tx)
	})
	if err != nil {
		c.truncate(from)
		c.err(err)
	}
}
