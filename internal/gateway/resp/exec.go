package resp

import (
	"errors"
	"slices"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// EXEC opens all databases that a transaction names, locks them all (takes their turns), and checks for free space.
// Only then does the first command run, so nothing interrupts the transaction. Each database has a log of its own, and
// writes to two logs are not atomic in a crash: a transaction may read many databases, but change only one.

const msgTwoDatabases = "EXECABORT a transaction can change only one database; use one transaction for each"

// maxOpens bounds how often databases are opened for one transaction.
const maxOpens = 256

// part is what a transaction does with a database, under one of its names.
type part struct {
	name    string
	used    bool   // A command or FLUSHALL uses the database.
	writes  bool   // A command needs write permission.
	need    demand // need is the greatest demand of the commands, not counting flushes.
	flushes bool   // FLUSHDB or FLUSHALL empties the database.
	whole   bool   // Some commands may have to be rolled back.

	o  *opened
	tx *db.Tx
}

// plan is the parts of a transaction, the first being the database that is selected.
type plan []part

func (p *plan) part(name string) *part {
	i := slices.IndexFunc(*p, func(x part) bool { return x.name == name })
	if i < 0 {
		i, *p = len(*p), append(*p, part{name: name})
	}
	return &(*p)[i]
}

// plan finds out what the queued commands need, or why they cannot be one unit.
func (c *conn) plan() (p plan, refusal string) {
	at := c.dbName
	p.part(at)
	rewritten := 0
	for i, q := range c.multi.list {
		switch name := q.cmd.name; {
		case name == "select":
			if to, ok := selected(q.a[1]); ok {
				at = p.part(to).name
			}
		case name == "flushall" && flushArgs(q.a):
			for n := range databases {
				x := p.part("db" + strconv.Itoa(n))
				x.used, x.flushes = true, true
			}
		case name == "role":
			p.part(at).used = true
		case targetsOtherDB(q, at):
			return nil, "EXECABORT a transaction can not move or copy to another database"
		case logsIn(q) && c.mayChangeUser(q.a) && i < len(c.multi.list)-1:
			return nil, "EXECABORT a transaction can log in only with its last command"
		case q.cmd.flags&(read|write) != 0:
			x, need := p.part(at), q.cmd.demand(q.a)
			x.used, x.writes = true, x.writes || q.cmd.flagsFor(q.a)&write != 0
			if q.cmd.flags&rewrites != 0 {
				rewritten++
			}
			x.whole = x.whole || q.needsRollback(need) || q.cmd.flags&rewrites != 0 && rewritten > maxRewrites
			if name == "flushdb" {
				x.flushes = true
			} else {
				x.need = max(x.need, need)
			}
		}
	}
	return p, ""
}

// targetsOtherDB reports whether a command is a MOVE or COPY out of the database at.
func targetsOtherDB(q queued, at string) bool {
	var target []byte
	if q.cmd.name == "move" {
		target = q.a[2]
	}
	for i := 3; q.cmd.name == "copy" && i+1 < len(q.a); i++ {
		if is(q.a[i], "db") {
			target = q.a[i+1]
		}
	}
	return number(string(target)) >= 0 && "db"+string(target) != at
}

func publishes(cmd *command) bool { return cmd.name == "publish" || cmd.name == "spublish" }

func logsIn(q queued) bool {
	return q.cmd.name == "auth" || q.cmd.name == "hello" && slices.ContainsFunc(q.a, func(p []byte) bool { return is(p, "auth") })
}

// endMulti ends the transaction and the watch of keys.
func (c *conn) endMulti() {
	c.multi, c.watched = nil, nil
	c.showExec()
}

// refuseMulti ends a transaction of which nothing was done.
func (c *conn) refuseMulti(err error) {
	c.endMulti()
	c.err(err)
}

// execHere runs the transaction at this server. Whenever it has to wait it calls again afterwards to start over.
func (c *conn) execHere(again func()) {
	p, refusal := c.plan()
	if refusal != "" {
		c.endMulti()
		c.fail(refusal)
		return
	}
	if !c.openParts(p, again) {
		return
	}
	if slices.ContainsFunc(c.watched, func(w watch) bool { return w.db == nil || w.db.Err() != nil }) {
		c.endMulti()
		c.nullArray()
		return
	}
	c.execOpen(p, again)
	if !c.away { // This is not deferred, because after a panic the unfinished changes must be invalidated first.
		c.l.leaveBeside()
	}
}

// execOpen runs a transaction whose databases are open, if it may.
func (c *conn) execOpen(p plan, again func()) {
	if busy := c.tryLockAll(p); busy != nil {
		c.l.leave()
		c.awaitTurn(busy, again)
		return
	}
	for _, w := range c.watched {
		if c.l.held(w.db).Version(db.None, []byte(w.key)) != w.version {
			c.endMulti()
			c.nullArray()
			return
		}
	}
	changed, ok := p.changed()
	if !ok {
		c.endMulti()
		c.fail(msgTwoDatabases)
		return
	}
	if changed != nil {
		d, need, n := changed.o.DB, max(changed.need, deletes), int64(c.multi.bytes)
		if !c.admitBytes(d, changed.tx, need, n) {
			c.awaitSpace(d, need, n, again, c.refuseMulti)
			return
		}
		if !d.Prepared() {
			c.refuseMulti(atoll.ErrNoSpace)
			return
		}
		c.wrote = true
	}
	c.noteTransaction(p)
	c.runMulti(p, changed)
}

// openParts makes sure that all databases of a plan are open and may be used so. It returns
// false if the transaction was refused, or goes on later.
func (c *conn) openParts(p plan, again func()) bool {
	s, m := c.l.s, c.multi
	c.forgetMissing(p)
	for i := 1; i < len(p); i++ {
		x := &p[i]
		if !x.used && Numbered(x.name) {
			continue
		}
		x.o = s.known(c.user, x.name)
		lookedUp := slices.Contains(m.opened, x.name)
		missing, version := x.o != nil && x.o.DB == s.empty, x.o != nil && x.o.VersionOf != 0
		mustCreate, mayBeStale := missing && x.writes, (missing || version) && !lookedUp
		if x.o == nil || mustCreate || mayBeStale {
			m.opened, m.opens = append(m.opened, x.name), m.opens+1
			if m.opens > maxOpens {
				c.refuseMulti(atoll.ErrUnavailable)
			} else {
				c.await(x.name, x.writes, again, func(err error) { c.refuseSplit(err, again) })
			}
			return false
		}
		if x.writes && !x.o.writable() {
			c.endMulti()
			c.db = x.o
			c.readOnly()
			c.db = nil
			return false
		}
	}
	if !p[0].used {
		return true
	}
	need := read
	if p[0].writes {
		need = write
	}
	if !c.use(need, again, nil) {
		if !c.away {
			c.endMulti()
		}
		return false
	}
	p[0].o = c.db
	return true
}

// tryLockAll locks all databases that are used or watched, and returns the first that is busy. It never waits, because a
// group of versions locks them in another order.
func (c *conn) tryLockAll(p plan) (busy *db.DB) {
	l, first := c.l, true
	take := func(d *db.DB) *db.Tx {
		if first {
			first = false
			if l.tryTurn(d) == nil {
				return nil
			}
		}
		return c.tryLockAnother(d)
	}
	for i := range p {
		if x := &p[i]; x.used {
			x.tx, x.o.used = take(x.o.DB), l.now
			if x.tx == nil {
				return x.o.DB
			}
		}
	}
	for _, w := range c.watched {
		if take(w.db) == nil {
			return w.db
		}
	}
	return nil
}

// tryLockAnother locks a database without unlocking another. It returns nil if the database is busy or has failed.
func (c *conn) tryLockAnother(d *db.DB) *db.Tx {
	tx := c.l.held(d)
	if tx == nil {
		tx = d.TryEnter()
		if tx == nil {
			return nil
		}
		if d.Err() != nil {
			tx.Leave()
			return nil
		}
		c.l.beside = append(c.l.beside, heldTurn{d, tx})
	}
	c.uses(d)
	return tx
}

// held returns a database's Tx if the loop holds its lock, and otherwise nil.
func (l *loop) held(d *db.DB) *db.Tx {
	if l.at == d {
		return l.tx
	}
	for _, h := range l.beside {
		if h.db == d {
			return h.tx
		}
	}
	return nil
}

// changed returns the part whose database the transaction changes, nil if none; false if
// there are several. To flush a database without keys is no change.
func (p plan) changed() (changed *part, ok bool) {
	for i := range p {
		x := &p[i]
		if x.need == reads && !(x.flushes && x.o.writable() && x.tx.Keys(db.None) > 0) {
			continue
		}
		if changed == nil {
			changed = x
			continue
		}
		if changed.o.DB != x.o.DB {
			return nil, false
		}
		changed.need, changed.whole = max(changed.need, x.need), changed.whole || x.whole
	}
	return changed, true
}

// runMulti runs the commands of a transaction that has all it needs.
func (c *conn) runMulti(p plan, changed *part) {
	m := c.multi
	m.running = true
	list, last := m.list, m.list[len(m.list):]
	if n := len(list) - 1; n >= 0 && logsIn(list[n]) { // A login releases the databases' locks.
		list, last = list[:n], list[n:]
	}
	done := false
	body := func() {
		t := c.tracker
		if t != nil && changed != nil {
			t.beforeCommands(changed.tx, changed.o.DB)
		}
		done = c.runUnit(p, changed, list)
		if t != nil && changed != nil {
			t.afterCommands(changed.o.DB)
		}
		if changed != nil && c.l.held(changed.o.DB) != nil {
			changed.tx.ApplyLarge()
		}
	}
	then := func() {
		if !done {
			c.endMulti()
			return
		}
		c.runPostponed(m.postponed, m.replyBytes)
		if c.l.at != nil && c.l.blocked[c.l.at] != nil {
			c.l.serve(c.l.at)
		}
		for _, q := range last {
			c.execute(q.cmd, nil, q.a)
		}
		c.endMulti()
		if len(m.postponed) > 0 && !c.away {
			c.awaitLinks(c.user)
		}
	}
	c.runJob(body, then)
}

// runUnit runs commands of a transaction as one unit. It returns false if they were rolled back.
func (c *conn) runUnit(p plan, changed *part, list []queued) bool {
	m, from, name, versionOf := c.multi, c.end(), c.dbName, c.versionOf
	c.array(len(m.list))
	run := func() error {
		for i, q := range list {
			if (i+1)%maxFastArgs == 0 { // Not all commands use a database.
				c.l.jobs.Yield()
			}
			if q.cmd.subscribes() {
				m.postponed = append(m.postponed, postponed{q, c.end() - from})
				continue
			}
			c.runQueued(p, changed, q)
			if m.abort != nil {
				return m.abort
			}
		}
		if m.grew && changed.whole {
			return fits(changed.tx)
		}
		return nil
	}
	var err error
	if changed != nil && changed.whole {
		err = changed.tx.Whole(run)
	} else {
		err = run()
	}
	if err != nil {
		c.truncate(from)
		c.db, c.dbName, c.versionOf = nil, name, versionOf
		delete(c.l.s.scripts.libs, changed.o.DB) // The transaction may have loaded libraries.
		c.l.jobs.current.messages = nil
		if errors.Is(err, atoll.ErrNoSpace) || errors.Is(err, db.ErrMemory) {
			c.err(err)
		} else {
			c.fail("EXECABORT " + err.Error())
		}
	}
	m.replyBytes = c.end() - from
	return err == nil
}

// runQueued runs one command of a transaction, under the lock of the database that it is for.
func (c *conn) runQueued(p plan, changed *part, q queued) {
	var tx *db.Tx
	switch {
	case q.cmd.flags&(read|write) != 0:
		x := p.part(c.dbName)
		c.db, tx = x.o, x.tx
		tx.Next()
		if c.l.s.events != "" {
			c.listen(tx, x.o.DB)
		}
		c.multi.grew = c.multi.grew || q.cmd.demand(q.a) >= grows
	case q.cmd.name == "flushall" && changed != nil:
		if slices.ContainsFunc(p, func(x part) bool { return Numbered(x.name) && x.o != nil && x.o.DB == changed.o.DB }) {
			tx, c.multi.flushTarget = changed.tx, changed.name
		}
	}
	c.last = q.cmd.name
	c.execute(q.cmd, tx, q.a)
}
