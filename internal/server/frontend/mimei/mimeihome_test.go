package mimei_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// Sessions and handles of MiMei are good on every server, and when the server that
// has them ends, another takes its place with all that was acknowledged.
func TestMiMeiOnEveryServer(t *testing.T) {
	first := servertest.New(t)
	second := servertest.Join(t, first)
	defer mustStop(t, first)
	far, near := clienttest.DialMiMei(t, second), clienttest.DialMiMei(t, first)
	sid := loginMiMei(t, far) // so the second has the sessions
	loginMiMei(t, near)
	mid, err := near.MMCreate(sid, "", "", "x", mimei.Database, 0)
	if err != nil {
		t.Fatal(err)
	}
	db, err := near.MMOpen(sid, mid, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := far.Set(db, "k", "v"); err != nil {
		t.Fatal(err)
	}
	rec, err := first.Env().Catalog.MediumByName(t.Context(), "mimei/"+mid)
	if err != nil || !clienttest.Has(second, rec.ID) || clienttest.Has(first, rec.ID) {
		t.Errorf("the database is not where the sessions are: %v", err)
	}
	mustStop(t, second)
	sid = loginMiMei(t, near)
	if db, err = near.MMOpen(sid, mid, ""); err != nil {
		t.Fatal(err)
	}
	if v, err := near.Get(db, "k"); err != nil || fmt.Sprint(v) != "v" {
		t.Errorf("after the server's end: %v %v", v, err)
	}
}

// Media that another server has open are used there, and go on here when it ends.
func TestMiMeiOfMediaElsewhere(t *testing.T) {
	tiertest.Standard(t)
	first := servertest.New(t)
	second := servertest.Join(t, first)
	defer mustStop(t, first)
	c := clienttest.DialMiMei(t, first)
	sid := loginMiMei(t, c)
	owned := func(mid string, kind catalog.MediumKind) string { // a medium that MiMei has never opened
		t.Helper()
		if _, err := second.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: mid, Kind: string(kind)}); err != nil {
			t.Fatal(err)
		}
		_, release := clienttest.OpenEngine(t, second, kind, mid)
		t.Cleanup(release)
		return mid
	}
	base, tree := owned("a-db", catalog.KindDB), owned("a-tree", catalog.KindFS)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := c.MMOpen(sid, base, "cur")
	must(err)
	must(c.Set(db, "k", map[string]any{"n": 1}))
	is(t, any(map[string]any{"n": int64(1)}))(c.Get(db, "k"))
	must(c.Begin(db, 60))
	must(c.Set(db, "k", "mine"))
	other, err := c.MMOpen(sid, base, "cur")
	must(err)
	is(t, any(map[string]any{"n": int64(1)}))(c.Get(other, "k"))
	must(c.Commit(db, "tx1"))
	is(t, any("mine"))(c.Get(other, "k"))
	is(t, any(true))(anyOf(c.TxStatus(other, "tx1")))
	if err := c.Commit(db); !errors.Is(err, mimei.ErrTx) {
		t.Errorf("second commit: %v", err)
	}
	popped := later(func() (any, error) { return anyOf(c.Blpop(other, 30, "queue")) })
	_, err = c.Rpush(db, "queue", "job")
	must(err)
	is(t, any(&mimei.Popped{Key: "queue", Value: "job"}))(popped())
	is(t, any("1"))(anyOf(c.MMBackup(sid, base, "")))
	sum, err := c.MMSum(sid, base, "1")
	must(err)
	is(t, any(sum))(anyOf(c.MMSum(sid, base, "cur")))
	must(c.Set(db, "new", 1))
	change := mimei.Change{Type: "string", Name: "new", New: true}
	is(t, any([]mimei.Change{change}))(anyOf(c.MMDiff(sid, base, "1", "cur")))
	change.Old, change.New = true, false
	is(t, any([]mimei.Change{change}))(anyOf(c.MMDiff(sid, base, "cur", "1")))
	must(c.MMRestore(sid, base, "1"))
	is(t, nil)(c.Get(db, "new"))

	must(c.FSMkDirAll(sid, tree, "/a/b"))
	file, err := c.MFOpenByPath(sid, tree, "/a/b/f.txt", 0x42)
	must(err)
	is(t, any(5))(anyOf(c.MFSetData(file, []byte("hello"), -1)))
	is(t, any([]byte("ell")))(anyOf(c.MFGetData(file, 1, 3)))
	must(c.MFSetObject(file, "text"))
	is(t, any("text"))(c.MFGetObject(file))
	dir, err := c.MFOpenByPath(sid, tree, "/a/b", 0)
	must(err)
	is(t, any([]string{}))(anyOf(c.FSWatch(dir, 0)))
	news := later(func() (any, error) { return anyOf(c.FSWatch(dir, 30)) })
	_, err = c.MFSetData(file, []byte("more"), -1)
	must(err)
	is(t, any([]string{"f.txt"}))(news())
	is(t, any("1"))(anyOf(c.MMBackup(sid, tree, "")))
	must(c.FSCopy(dir, "/copy", "/a", ""))
	clienttest.Succeeds(t)(first.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "b-tree", Kind: "fs"}))
	_, release := clienttest.OpenEngine(t, first, catalog.KindFS, "b-tree")
	defer release()
	atOtherPrimary, err := c.MFOpenByPath(sid, "b-tree", "/", 0)
	must(err)
	must(c.FSCopy(atOtherPrimary, "/copy", "mm://"+tree+"/a", ""))
	if totals, err := c.FSTotals(sid, "b-tree", "/"); err != nil || totals.Files != 1 || totals.Size != 8 {
		t.Errorf("totals of a copy between primaries: %+v, %v", totals, err)
	}
	if _, err := c.FSStat(sid, tree, "/nothing"); !errors.Is(err, mimei.ErrNotExist) {
		t.Errorf("what is not there: %v", err)
	}
	totals, err := c.FSTotals(sid, tree, "/")
	if err != nil || totals.Files != 2 || totals.Dirs != 4 || totals.Size != 16 {
		t.Errorf("totals: %+v, %v", totals, err)
	}
	must(c.FSRemoveAll(sid, tree, "/copy"))

	// The same for the files that are named by their contents.
	owned("mimei/.files", catalog.KindFS)
	tmp, err := c.MFOpenTempFile(sid)
	must(err)
	contents := bytes.Repeat([]byte("contents"), 400_000)
	for off := 0; off < len(contents); off += 1 << 20 {
		_, err = c.MFSetData(tmp, contents[off:min(off+1<<20, len(contents))], int64(off))
		must(err)
	}
	mac, err := c.MFTemp2MacFile(tmp, tree)
	must(err)
	file2, err := c.MFOpenMacFile(sid, tree, mac)
	must(err)
	is(t, any(contents))(anyOf(c.MFGetData(file2, 0, -1)))

	// The other server ends, and with it the transactions there.
	must(c.Begin(db, 60))
	must(c.Set(db, "k", "lost"))
	mustStop(t, second)
	for deadline := time.Now().Add(30 * time.Second); ; {
		_, err := c.Get(db, "k")
		if errors.Is(err, mimei.ErrConflict) {
			break
		}
		if !errors.Is(err, mimei.ErrUnavailable) || time.Now().After(deadline) {
			t.Fatalf("a transaction whose server is gone: %v", err)
		}
	}
	is(t, any("mine"))(c.Get(db, "k"))
	is(t, any(true))(anyOf(c.TxStatus(db, "tx1"))) // it is known to the next, too
	is(t, any([]byte("textmore")))(c.MFGetObject(file))
	is(t, any(contents[9:99]))(anyOf(c.MFGetData(file2, 9, 90)))
}

// anyOf lets results of any type be compared.
func anyOf[T any](x T, err error) (any, error) { return x, err }

// later begins a call and returns what waits for it.
func later(call func() (any, error)) func() (any, error) {
	type result struct {
		x   any
		err error
	}
	done := make(chan result, 1)
	go func() {
		x, err := call()
		done <- result{x, err}
	}()
	return func() (any, error) { r := <-done; return r.x, r.err }
}
