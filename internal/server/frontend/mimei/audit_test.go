package mimei_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

func TestMiMeiCallsAreEvents(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first, second := servertest.Pair(t)
	ok := clienttest.Succeeds(t)
	admin := loginMiMei(t, clienttest.DialMiMei(t, first))
	c := clienttest.DialMiMei(t, second) // It forwards to the server with the sessions.
	want := func(text, object, user string) { t.Helper(); clienttest.WantEvent(t, first, text, object, user) }
	ok(c.Register("alice", "a", "byname", admin))
	want("create user", "alice", "root")
	me, err := c.Login("alice", "a", "byname")
	clienttest.NoError(t, err)
	mid, err := c.MMCreate(me.Sid, "", "", "x", mimei.Database, 0)
	clienttest.NoError(t, err)
	db, err := c.MMOpen(me.Sid, mid, "")
	clienttest.NoError(t, err)
	ok(nil, c.Set(db, "k", "v"))
	ok(c.MMBackup(me.Sid, mid, ""))
	ok(c.Flush(db))
	ok(nil, c.MMSetRight(me.Sid, mid, mid, 1)) // A medium's ID has the form of a user's.
	ok(c.SignPPT(me.Sid, nil, 1))
	ok(c.MMDelVers(me.Sid, mid, "1"))
	ok(nil, c.MMDelete(me.Sid, mid))
	for _, text := range []string{
		"flushed", "set MiMei rights of " + mid + " to 0x1", "delete version 1 of database", "move database to the trash",
	} {
		want(text, "mimei/"+mid, "alice")
	}
	want("sign a MiMei passport", "", "alice")
	ok(c.Call("MMClean", admin, 5))
	want("delete the MiMei files that nothing has referred to for 5h", "", "root")
}
