package resp

import (
	"context"
	"slices"
)

// A transaction runs at one primary. If its databases have several, it has them moved together, so
// each database can follow its own clients until some transaction needs it elsewhere.

const msgSplit = "EXECABORT a transaction can use only databases that have the same primary as the selected one"

// noteWatch remembers the database of a WATCH, whose watches end if the client goes on to another primary.
func (c *conn) noteWatch() {
	if len(c.watchedIn) < databases && !slices.Contains(c.watchedIn, c.dbName) {
		c.watchedIn = append(c.watchedIn, c.dbName)
	}
}

// lostWatchElsewhere reports whether EXEC must fail, and may do so only because of a WATCH in another database.
func (c *conn) lostWatchElsewhere() bool {
	lost := slices.ContainsFunc(c.watched, func(w watch) bool { return w.db == nil || c.far != nil })
	return lost && slices.ContainsFunc(c.multi.watchedIn, func(name string) bool { return name != c.dbName })
}

// colocate gives the databases of the transaction one primary, and then calls then. It returns false if
// it has tried that before, or the server cannot.
func (c *conn) colocate(then func(error)) bool {
	s, m, user := c.l.s, c.multi, c.user
	if m.colocated || s.o.Colocate == nil {
		return false
	}
	m.colocated = true
	names := slices.Clone(m.watchedIn)
	p, _ := c.plan()
	for i, x := range p {
		if (i == 0 || x.used) && !slices.Contains(m.watchedIn, x.name) {
			names = append(names, x.name)
		}
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(s.life, syncLimit)
		defer cancel()
		err := s.o.Colocate(ctx, user, names)
		return func() { then(err) }
	})
	return true
}

// execColocated runs the transaction again after colocate, which may have moved the selected database too.
func (c *conn) execColocated(err error, again func()) {
	switch {
	case err != nil:
		c.endMulti()
		c.fail(msgSplit + ": " + err.Error())
	case c.use(read, again, nil):
		again()
	case !c.away:
		c.endMulti()
	}
}
