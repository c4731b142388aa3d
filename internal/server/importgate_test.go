package server

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// importRig is a cluster in which one server has MiMei's sessions and the other is the
// primary of the media.
type importRig struct {
	t                 *testing.T
	sessions, primary *Server
	c                 *mimei.Client
	sid               string
}

// medium makes a medium with version 1, and returns it with the handle of an export of
// a version 2 that it does not have. fill writes to the handle of cur.
func (r *importRig) medium(mark string, kind byte, fill func(cur string)) (mid, name, export string) {
	ok := succeeds(r.t)
	text := func(s string, err error) string {
		r.t.Helper()
		ok(s, err)
		return s
	}
	mid = text(r.c.MMCreate(r.sid, "", "", mark, kind, 0))
	name = "mimei/" + mid
	ok(r.c.MMBackup(r.sid, mid, ""))
	cur := text(r.c.MMOpen(r.sid, mid, "cur"))
	fill(cur)
	ok(nil, r.c.MMClose(cur))
	export = text(r.c.MMExport(r.sid, mid, text(r.c.MMBackup(r.sid, mid, "")), "1"))
	ok(r.c.MMDelVers(r.sid, mid, "2"))
	ok(r.c.MMDelVers(r.sid, mid, "cur"))
	ok(r.sessions.control.Volumes.MoveVolume(r.t.Context(), &atollv1.MoveVolumeRequest{Name: name, To: r.primary.APIAddr(), Force: true}))
	return mid, name, export
}

// importing reports whether an import has begun to replace cur, which gives that a new tenant.
func (r *importRig) importing(name string) func() bool {
	rec, err := r.primary.cat.MediumByName(r.t.Context(), name)
	succeeds(r.t)(rec, err)
	opened, err := r.primary.volumes.OpenEngineByName(r.t.Context(), rec.Kind, name)
	succeeds(r.t)(opened, err)
	r.t.Cleanup(opened.Leave)
	return func() bool {
		select {
		case <-opened.Ended:
			return true
		default:
			return false
		}
	}
}

// race imports while each of write tries to overwrite what the import brings, from the moment
// at which the import touches cur until all have succeeded. It returns when they have.
func (r *importRig) race(name, export string, write ...func() error) {
	begun := r.importing(name)
	var wg sync.WaitGroup
	var refused atomic.Int64
	for _, write := range write {
		wg.Go(func() {
			for end := time.Now().Add(patience); time.Now().Before(end); <-time.After(time.Millisecond) {
				if !begun() {
					continue
				}
				if write() == nil {
					return
				}
				refused.Add(1)
			}
			r.t.Error("a writer was not let in again")
		})
	}
	if _, err := r.c.MMImport(export); err != nil {
		r.t.Error(err)
	}
	wg.Wait()
	r.t.Logf("%d writes were refused", refused.Load())
}

// A write that is acknowledged during or after an import is in cur afterwards, and not in the
// imported version.
func TestImportLosesNoWrites(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	r := &importRig{t: t}
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	r.sessions = start(t, cfg, Options{})
	defer mustStop(t, r.sessions)
	r.primary = start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", cfg.Listen, "--token", token(t, r.sessions, 0)), Options{})
	defer mustStop(t, r.primary)
	r.c = dialMiMei(t, r.sessions)
	r.sid = loginMiMei(t, r.c)
	r.database()
	r.fileSystem()
}

func (r *importRig) database() {
	t, ok := r.t, succeeds(r.t)
	mid, name, export := r.medium("db", mimei.Database, func(cur string) {
		ok(nil, errors.Join(r.c.Set(cur, "redis", "imported"), r.c.Set(cur, "mimei", "imported")))
	})
	redis := dialRedis(t, r.sessions)
	redis.want("+OK", "SELECT "+name)
	redis.want("$-1", "GET redis")
	cur, err := r.c.MMOpen(r.sid, mid, "cur")
	ok(cur, err)
	r.race(name, export, func() error {
		if _, err := io.WriteString(redis, "SET redis mine\r\n"); err != nil {
			return err
		}
		if reply, err := redis.r.ReadString('\n'); err != nil || reply != "+OK\r\n" {
			return fmt.Errorf("%q: %v", reply, err)
		}
		return nil
	}, func() error { return r.c.Set(cur, "mimei", "mine") })
	last, err := r.c.MMOpen(r.sid, mid, "last")
	ok(last, err)
	for _, key := range []string{"redis", "mimei"} {
		redis.want("mine", "GET "+key)
		is(t, "imported")(r.c.Get(last, key))
	}
}

func (r *importRig) fileSystem() {
	t, ok, ctx := r.t, succeeds(r.t), r.t.Context()
	names := []string{"http"}
	if _, err := os.Stat("/dev/fuse"); err == nil && os.Getuid() == 0 {
		names = append(names, "mount")
	}
	_, name, export := r.medium("fs", mimei.FileSystem, func(cur string) {
		for _, name := range names {
			f, err := r.c.MFOpenByPath(r.sid, cur, name, 2|0x40)
			ok(f, err)
			ok(r.c.MFSetData(f, []byte("imported"), 0))
			ok(nil, r.c.MFClose(f))
		}
	})
	tree := files.At(client(t, r.sessions).Do, name)

	// A directory's mode is a write, too.
	mode := uint32(0o700)
	ok(nil, tree.SetAttrs(ctx, "", files.Attrs{Mode: &mode}))
	want(t, errorOf(r.c.MMImport(export)), mimei.ErrConflict)
	mode = 0o755
	ok(nil, tree.SetAttrs(ctx, "", files.Attrs{Mode: &mode}))

	writers := []func() error{func() error { return tree.Put(ctx, "http", strings.NewReader("mine"), 4, files.Attrs{}) }}
	if len(names) > 1 {
		dir := mountPoint(t)
		mountFiles(t, r.primary, name, "", dir)
		writers = append(writers, func() error { return writeSynced(filepath.Join(dir, "mount"), []byte("mine")) })
	}
	r.race(name, export, writers...)
	for medium, content := range map[string]string{name: "mine", name + "@last": "imported"} {
		for _, file := range names {
			if got := get(t, r.sessions, files.Prefix+medium+":/"+file); got != content {
				t.Errorf("%s:/%s has %q, want %q", medium, file, got, content)
			}
		}
	}
}

// An import that a stop interrupts leaves its medium locked until the next start has rolled it
// back, which takes no call of MiMei.
func TestInterruptedImportIsRolledBack(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	cfg, ok := testConfig(t, testDir(t)), succeeds(t)
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	c := dialMiMei(t, s)
	sid := loginMiMei(t, c)
	mid, err := c.MMCreate(sid, "", "", "db", mimei.Database, 0)
	ok(mid, err)
	name := "mimei/" + mid
	redis := dialRedis(t, s)
	redis.want("+OK", "SELECT "+name)
	redis.want("+OK", "SET key old")
	ok(c.MMBackup(sid, mid, ""))
	redis.want("+OK", "SET key partial")
	ok(nil, mimeifront.NewBackend(s.env).Lock(t.Context(), "db", name, true))
	want(t, errorOf(s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, name)), atoll.ErrBusy)
	mustStop(t, s)
	s = start(t, cfg, Options{}) // The server has no MiMei sessions, so nothing recovers before the next stop.
	markImporting(t, s, mid)
	mustStop(t, s)

	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	eventually(t, "unlocked", func() bool {
		opened, err := s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, name)
		if err == nil {
			opened.Leave()
		}
		return err == nil
	})
	redis = dialRedis(t, s)
	redis.want("+OK", "SELECT "+name)
	redis.want("old", "GET key")
}

// markImporting puts MiMei's database into the state that it has amid an import.
func markImporting(t *testing.T, s *Server, mid string) {
	opened, err := s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, "mimei/.system")
	succeeds(t)(opened, err)
	defer opened.Leave()
	succeeds(t)(nil, opened.Engine.(*db.DB).Update(t.Context(), func(tx *db.Tx) error {
		v, err := tx.HGet([]byte("media"), []byte(mid))
		succeeds(t)(v, err)
		record, err := v.Any()
		succeeds(t)(record, err)
		record.(map[string]any)["importing"] = true
		v, err = db.ValueOf(record)
		return errors.Join(err, errorOf(tx.HSet([]byte("media"), []byte(mid), v)), errorOf(tx.SAdd([]byte("locked"), []byte(mid))))
	}))
}
