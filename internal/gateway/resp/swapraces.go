package resp

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Whatever looks up names at different times has to notice a swap between them.

const msgOtherVersion = "ERR the name of the selected version now means another database; SELECT it again"

// errSwapped says that a command for all numbered databases may have missed one.
var errSwapped = errors.New("databases were swapped or renamed meanwhile")

// watchNames returns a function that fails if the name of one of a user's numbered databases has
// been given to another since, even if it was given back.
func (s *Server) watchNames(ctx context.Context, user string) (check func() error, err error) {
	if s.o.Revisions == nil {
		return func() error { return nil }, nil
	}
	names := make([]string, databases)
	for n := range names {
		names[n] = "db" + strconv.Itoa(n)
	}
	before, err := s.o.Revisions(ctx, user, names)
	if err != nil {
		return nil, err
	}
	return func() error {
		after, err := s.o.Revisions(ctx, user, names)
		for n := range after {
			if before[n] != 0 && after[n] != 0 && before[n] != after[n] {
				return errSwapped
			}
		}
		return err
	}, nil
}

// isVersion reports whether a name is that of a version. A swap does not close versions, so one that
// the server holds may have lost that name.
func isVersion(name string) bool { return strings.Contains(name, "@") }

// selectInMulti makes a transaction's SELECT of a name take effect.
func (c *conn) selectInMulti(name string) {
	if o := c.l.s.known(c.user, name); o != nil && slices.Contains(c.multi.opened, name) {
		c.versionOf = o.VersionOf
	} else if name != c.dbName { // The next command looks the name up.
		c.versionOf = 0
	}
	c.db, c.dbName = nil, name
}

// checkVersion is called by conn.use when c.db is a version that the client is not known to have selected.
func (c *conn) checkVersion(again func(), a [][]byte) {
	if c.versionOf != 0 {
		c.fail(msgOtherVersion)
		return
	}
	cloneAll(a)
	c.await(c.dbName, false, func() {
		if o := c.l.s.known(c.user, c.dbName); o != nil {
			c.versionOf = o.VersionOf
		}
		again()
	}, c.refuseOpening)
}

// refuseOpening answers a command, which may be EXEC, whose database or version cannot be opened.
func (c *conn) refuseOpening(err error) {
	if c.multi != nil {
		c.endMulti()
	}
	c.err(err)
}

// forgetMissing has a transaction look for its missing databases again if another one has been
// opened since, which a swap may have made of one of them.
func (c *conn) forgetMissing(p plan) {
	s, m := c.l.s, c.multi
	if len(p) == 1 {
		return
	}
	for i := range p {
		o := s.known(c.user, p[i].name)
		if o == nil || o.DB == s.empty || !p[i].used || !Numbered(p[i].name) || slices.Contains(m.seen, o.DB) {
			continue
		}
		m.seen, m.opened = append(m.seen, o.DB), slices.DeleteFunc(m.opened, Numbered)
		if selected := s.known(c.user, c.dbName); selected != nil {
			selected.fresh = false
		}
	}
}

// errHalfMoved returns the error of a MOVE that has stored its key, and may not have removed it. It
// hides the kind of the cause, which would tell the client that nothing was done.
func errHalfMoved(cause error) error {
	return fmt.Errorf("the key was copied, but may also be in this database still: %v", cause)
}
