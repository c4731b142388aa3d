// Package mimei has the calls of MiMei, in Go, for Atoll.
//
// Names, arguments and results are those of MiMei's published API, as methods of a
// Client, with more of the same kind:
//
//	c, err := mimei.Dial("127.0.0.1:7400", nil)
//	me, err := c.Login("anna", "secret")
//	mid, err := c.MMCreate(me.Sid, "", "", "todo", mimei.Database, 0)
//	db, err := c.MMOpen(me.Sid, mid, "cur")
//	_, err = c.Hset(db, "list", "monday", map[string]any{"do": "write"})
//	ver, err := c.MMBackup(me.Sid, mid, "first")
//
// When a call that changes something returns without an error, that is durable on
// all copies; in a transaction, when Commit does. After ErrUnavailable it is not
// known whether it was done. docs/reference/mimei.md says what each call does, and
// docs/migrate/mimei.md what differs from upstream.
package mimei
