package resp

import (
	"bufio"
	"bytes"
	"errors"
	"slices"
)

// A transaction on a database with a remote primary runs there. Its commands that concern the
// client's connection or this server run here afterwards, and their replies are put in place.

// runsAtPrimary reports whether the primary has to run a command of a transaction.
func (q queued) runsAtPrimary() bool {
	return q.cmd.forwarded() || q.cmd.name == "flushall" || q.cmd.name == "role" || q.runsAtBoth()
}

// runsAtGateway reports whether the client's own server has to run the command.
func (q queued) runsAtGateway() bool { return !q.runsAtPrimary() || q.runsAtBoth() }

// runsAtBoth reports whether a command matters to those after it, and after the transaction.
func (q queued) runsAtBoth() bool {
	loadsScript := q.cmd.name == "script" && is(q.a[1], "load")
	setsCaching := q.cmd.name == "client" && is(q.a[1], "caching")
	return q.cmd.name == "select" || loadsScript || setsCaching
}

// refuseSplit ends a transaction if one of its other databases cannot be opened here. If that is
// because it has a remote primary, it first tries at the primary of the selected database, which then
// has them moved together.
func (c *conn) refuseSplit(err error, again func()) {
	switch m := c.multi; {
	case !errors.As(err, new(*Elsewhere)):
		c.refuseMulti(err)
	case !c.relayed && !m.rerouted:
		m.rerouted = true
		c.leaveFar()
		c.goFar(false, again, c.refuseMulti)
	case !c.colocate(func(err error) { c.execColocated(err, again) }):
		c.endMulti()
		c.fail(msgSplit)
	}
}

// selectRemote forwards SELECT if the session watches keys, and reports whether it does. The
// session then lasts until it meets a database with another primary.
func (c *conn) selectRemote(a [][]byte) bool {
	f := c.far
	if f == nil || !f.watching || c.multi != nil || c.tracker != nil {
		return false
	}
	f.add(a)
	f.mute = c.silent
	return true
}

// execRemote has the other server run a transaction.
func (c *conn) execRemote() {
	m, f := c.multi, c.far
	_, refusal := c.plan()
	c.multi = nil
	if refusal != "" {
		c.forget()
		c.fail(refusal)
		return
	}
	if len(c.watched) > 0 { // The watched keys are in a database that is not at that server.
		c.forget()
		c.nullArray()
		return
	}
	f.add([][]byte{[]byte("MULTI")})
	c.passCaching()
	for _, q := range m.list {
		if q.runsAtPrimary() {
			f.add(c.withScript(q.cmd, q.a, true))
			if !q.runsAtBoth() {
				c.noteForwarded(q.cmd, q.a)
			}
		}
	}
	f.skip, f.multi, f.watched = len(f.starts), m, f.watching
	f.add([][]byte{[]byte("EXEC")})
	f.watching, f.unsafe, f.mixed = false, len(f.starts), slices.ContainsFunc(m.list, queued.runsAtGateway)
	f.mute = c.silent
	if !f.mixed {
		c.showExec()
	}
}

// finishMixed answers the EXEC of a transaction with commands for this server, given the
// primary's reply.
func (c *conn) finishMixed(m *multi, reply []byte) {
	head, rest, _ := bytes.Cut(reply, []byte("\r\n"))
	if head[0] != '*' || string(head) == "*-1" { // The transaction did not run.
		c.out = append(c.out, reply...)
		return
	}
	name, r := c.dbName, bufio.NewReader(bytes.NewReader(rest))
	c.multi, m.running = m, true
	c.array(len(m.list))
	for _, q := range m.list {
		from := c.end()
		if q.runsAtPrimary() {
			c.out, _ = appendReply(c.out, r) // The reply has been parsed once already.
		}
		if q.runsAtGateway() {
			c.truncate(from)
			c.last = q.cmd.name
			c.execute(q.cmd, nil, q.a)
		}
	}
	c.l.leaveBeside() // INFO may have locked databases.
	if c.dbName != name {
		c.leaveFar()
	}
	c.endMulti()
	if !c.away && slices.ContainsFunc(m.list, func(q queued) bool { return q.cmd.subscribes() }) {
		c.awaitLinks(c.user)
	}
}
