package mimei_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	gateway "github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/mimei"
)

// anybody is a cluster at which all are root.
type anybody struct{ gateway.Backend }

func (b anybody) Login(ctx context.Context, _, _ string) (gateway.User, error) {
	return b.User(ctx, catalog.Root)
}

// caller is a session at a service of MiMei that the test has for itself.
type caller struct {
	*gateway.Service
	t   *testing.T
	sid any
}

func newCaller(t *testing.T, b gateway.Backend) *caller {
	t.Helper()
	c := &caller{Service: gateway.Open(gateway.Options{Backend: anybody{b}, Log: slog.New(slog.DiscardHandler)}), t: t}
	t.Cleanup(func() { _ = c.Close() })
	c.sid = c.do("Login", catalog.Root, "any").(*mimei.LoginReply).Sid
	return c
}

func (c *caller) try(name string, args ...any) (any, error) {
	for i, x := range args {
		if n, ok := x.(int); ok {
			args[i] = int64(n)
		}
	}
	return c.Call(c.t.Context(), name, args)
}

func (c *caller) do(name string, args ...any) any {
	c.t.Helper()
	x, err := c.try(name, args...)
	if err != nil {
		c.t.Fatalf("%s%v: %v", name, args, err)
	}
	return x
}

func (c *caller) refused(code mimei.Code, name string, args ...any) {
	c.t.Helper()
	if x, err := c.try(name, args...); !errors.Is(err, code) {
		c.t.Errorf("%s%v: got %v, %v, want %v", name, args, x, err, code)
	}
}

// medium makes one that is a file.
func (c *caller) medium(mark string) string {
	c.t.Helper()
	return c.do("MMCreate", c.sid, "", "", mark, 1, 0).(string)
}

func (c *caller) temp(text string) any {
	c.t.Helper()
	f := c.do("MFOpenTempFile", c.sid)
	c.do("MFSetData", f, []byte(text), 0)
	return f
}

func (c *caller) upload(mid, text string) string {
	c.t.Helper()
	return c.do("MFTemp2MacFile", c.temp(text), mid).(string)
}

// survives fails unless a Mac file is there, or is not, after a cleaning.
func (c *caller) survives(want bool, id string, hours int) {
	c.t.Helper()
	c.do("MMClean", c.sid, hours)
	if _, err := c.try("MFOpenMacFile", c.sid, "", id); (err == nil) != want {
		c.t.Errorf("file %s should be there: %v; opening it: %v", id, want, err)
	}
}

// Mac files stay as long as anybody may count on them.
func TestMiMeiKeepsFiles(t *testing.T) {
	s := servertest.New(t)
	defer mustStop(t, s)
	b := mimeiCluster{mimeifront.NewBackend(s.Env()), s}
	t.Run("that come while versions change", func(t *testing.T) { uploadsMeanwhile(t, b) })
	t.Run("for a day after they were wanted", func(t *testing.T) { filesHaveGrace(t, b) })
	t.Run("of media in the trash", func(t *testing.T) { filesOfTrash(t, b) })
	t.Run("and tells when they are damaged", func(t *testing.T) { filesAreVerified(t, b) })
}

func uploadsMeanwhile(t *testing.T, b mimeiCluster) {
	var when string
	var meanwhile func()
	c := newCaller(t, &stepsOfVersions{b, func(step string) {
		if step == when {
			meanwhile()
		}
	}})
	mid := c.medium("{{auto}}")
	for _, call := range [][]any{
		{"Backup", "MMBackup", c.sid, mid, "", "delref=true"}, {"Restore", "MMRestore", c.sid, mid, "1"}, {"Restore", "MMDelVers", c.sid, mid, "cur"},
	} {
		f := c.temp(fmt.Sprint("during ", call[1]))
		var id any
		var err error
		done := make(chan struct{})
		when, meanwhile = call[0].(string), func() {
			go func() { id, err = c.try("MFTemp2MacFile", f, mid); close(done) }()
			select {
			case <-done:
			case <-time.After(100 * time.Millisecond): // it waits for us
			}
		}
		c.do(call[1].(string), call[2:]...)
		if <-done; err != nil {
			t.Fatal(err)
		}
		is(t, map[string]int{id.(string): 1})(c.try("MMGetRef", c.sid, mid))
	}
}

// stepsOfVersions tells when a version was made or restored.
type stepsOfVersions struct {
	gateway.Backend
	at func(step string)
}

func (b *stepsOfVersions) Backup(ctx context.Context, name, memo string, props map[string]string) (uint64, error) {
	defer b.at("Backup")
	return b.Backend.Backup(ctx, name, memo, props)
}

func (b *stepsOfVersions) Restore(ctx context.Context, name string, number uint64) error {
	defer b.at("Restore")
	return b.Backend.Restore(ctx, name, number)
}

// macInode finds a Mac file where it is stored.
func macInode(t *testing.T, b mimeiCluster, id string) (gateway.Files, uint64) {
	t.Helper()
	v, err := b.Visit(t.Context(), gateway.KindFS, "mimei/.files", 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Leave)
	a, err := v.Files.(*fs.Client).Walk(fs.Root, id[:2]+"/"+id)
	if err != nil {
		t.Fatal(err)
	}
	return v.Files, a.Ino
}

// age sets back by two days all times that are known of a Mac file.
func age(t *testing.T, b mimeiCluster, id string) {
	t.Helper()
	const days = 48 * time.Hour
	files, ino := macInode(t, b, id)
	if _, err := files.SetAttr(t.Context(), ino, fs.Set{Fields: fs.SetCtime, Ctime: time.Now().Add(-days).UnixNano()}); err != nil {
		t.Fatal(err)
	}
	v, err := b.Visit(t.Context(), gateway.KindDB, gateway.SystemName, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Leave()
	err = v.DB.Update(t.Context(), func(tx *db.Tx) error {
		since, err := tx.HGet([]byte("loose"), []byte(id))
		if since != nil {
			_, err = tx.HIncrBy([]byte("loose"), []byte(id), -days.Milliseconds())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func filesHaveGrace(t *testing.T, b mimeiCluster) {
	c := newCaller(t, b)
	mid := c.medium("{{auto}}")
	for _, want := range []func(id string){
		func(string) { c.upload("", "wanted") },
		func(id string) { c.do("MMAddRef", c.sid, mid, id); c.do("MMDelRef", c.sid, mid, id) },
	} {
		id := c.upload("", "wanted")
		c.survives(true, id, 24)
		age(t, b, id)
		want(id)
		c.survives(true, id, 24)
	}
	id := c.upload(mid, "needed for long")
	c.survives(true, id, 24)
	age(t, b, id)
	c.do("MMDelRef", c.sid, mid, id)
	c.survives(true, id, 24)
	age(t, b, id)
	c.survives(false, id, 24)
}

func filesOfTrash(t *testing.T, b mimeiCluster) {
	c := newCaller(t, b)
	const member = "AAAAAAAAAAAAAAAAAAAAAAAAAAA"
	mid := c.medium("trash")
	old := c.upload(mid, "of a version")
	c.do("MMBackup", c.sid, mid, "", "delref=true")
	now := c.upload(mid, "of cur")
	c.do("MMSetRight", c.sid, mid, member, 5)
	refs := c.do("MMGetRefs", c.sid, mid)
	first, err := b.s.Env().Catalog.MediumByName(t.Context(), "mimei/"+mid)
	if err != nil {
		t.Fatal(err)
	}
	c.do("MMDelete", c.sid, mid)
	c.refused(mimei.ErrNotExist, "MMOpen", c.sid, mid, "")
	c.survives(true, old, 0)
	c.survives(true, now, 0)

	// Another under the same mid has nothing of it.
	is(t, mid)(c.medium("trash"), nil)
	is(t, map[string]map[string]int{"cur": {}})(c.try("MMGetRefs", c.sid, mid))
	is(t, uint64(0))(c.try("MMGetRight", c.sid, mid, member))
	other := c.upload(mid, "of the second")
	c.do("MMDelete", c.sid, mid)

	if _, err := b.s.Control().Trash.RestoreTrash(t.Context(), &atollv1.RestoreTrashRequest{Id: first.ID.String()}); err != nil {
		t.Fatal(err)
	}
	is(t, refs)(c.try("MMGetRefs", c.sid, mid))
	is(t, uint64(5))(c.try("MMGetRight", c.sid, mid, member))
	c.survives(true, other, 0)
	if _, err := b.s.Control().Trash.PurgeTrash(t.Context(), &atollv1.PurgeTrashRequest{All: true}); err != nil {
		t.Fatal(err)
	}
	c.survives(false, other, 0)
	c.survives(true, old, 0)
	c.survives(true, now, 0)
}

func filesAreVerified(t *testing.T, b mimeiCluster) {
	c := newCaller(t, b)
	const text = "contents"
	id := c.upload("", text)
	open := c.do("MFOpenMacFile", c.sid, "", id)
	files, ino := macInode(t, b, id)
	spoil := func(off int) {
		if err := files.Write(t.Context(), ino, []byte("????"), int64(off), false); err != nil {
			t.Fatal(err)
		}
	}
	spoil(0)
	c.refused(mimei.ErrIntegrity, "MFGetData", open, 6, 1)
	c.refused(mimei.ErrIntegrity, "MFSetCid", c.sid, c.medium("{{auto}}"), id)
	spoil(len(text)) // its sums
	c.refused(mimei.ErrIntegrity, "MFOpenMacFile", c.sid, "", id)
}

// mimeiCluster is the backend of MiMei at a server.
type mimeiCluster struct {
	gateway.Backend
	s *server.Server
}
