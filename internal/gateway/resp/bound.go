package resp

import (
	"fmt"
	"slices"
	"strings"
)

// Libraries select databases by number only. So a connection can be bound to a name instead, by the
// port that it came to or by its login. It then sees a Redis with that one database, as number 0 (Q8).

// databaseSeparator stands between user and database in a login. Neither a user's name nor an
// e-mail address can contain it.
const databaseSeparator = "@@"

// login checks the password of USER or USER@@DATABASE, and then runs then.
func (c *conn) login(user, password []byte, then func()) {
	account, database, named := strings.Cut(string(user), databaseSeparator)
	name, valid := selected([]byte(database))
	switch {
	case !named:
		c.authenticate(user, password, then)
	case c.multi != nil:
		c.fail("ERR a login inside a transaction cannot name a database")
	case !valid:
		c.refuseLogin(fmt.Sprintf("ERR the login names the invalid database %.128q", database))
	case c.master != "" && c.master != name:
		c.refuseLogin("ERR the login names another database than this port serves")
	default:
		c.authenticate([]byte(account), password, func() {
			c.leaveFar()
			c.db, c.dbName, c.bound, c.versionOf = nil, name, name, 0
			then()
		})
	}
}

// confined reports whether the client has only one database. One that is bound to db0 has all sixteen,
// since its numbers mean what they always do.
func (c *conn) confined() bool { return c.bound != "" && c.bound != "db0" }

// shownDatabase returns the field db of CLIENT INFO, which libraries parse as a number.
func (c *conn) shownDatabase() string {
	if c.confined() {
		return "0"
	}
	return strings.TrimPrefix(c.dbName, "db")
}

func (c *conn) meansBound(database []byte) bool {
	name, _ := selected(database)
	return name == c.bound || string(database) == "0"
}

// confine rewrites a request so that it reaches only the bound database. Other databases become a
// number that is out of range, so the refusal keeps its place in pipelines and transactions.
func (c *conn) confine(a [][]byte) [][]byte {
	const outOfRange = "-1"
	switch {
	case is(a[0], "select") && len(a) == 2 && c.meansBound(a[1]):
		a[1] = []byte(c.bound)
	case is(a[0], "select") && len(a) == 2, (is(a[0], "move") || is(a[0], "swapdb")) && len(a) == 3:
		a[len(a)-1] = []byte(outOfRange)
	case is(a[0], "flushall"):
		a[0] = []byte("flushdb")
	case is(a[0], "copy"):
		for i := len(a) - 2; i >= 3; i-- {
			switch {
			case i+1 >= len(a) || !is(a[i], "db"):
			case c.meansBound(a[i+1]):
				a = slices.Concat(a[:i], a[i+2:])
			default:
				a[i+1] = []byte(outOfRange)
			}
		}
	}
	return a
}
