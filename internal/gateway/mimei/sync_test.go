package mimei_test

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// Media go from one cluster to another, wholly and as differences, with all that they
// refer to.
func TestSync(t *testing.T) {
	tiertest.Standard(t)
	here, there := start(t), start(t)
	anna, _ := there.user("anna")
	bert, _ := here.user("bert")
	ppt := "ppt=" + there.text("SignPPT", anna, nil, 1)
	from, ca := "https://"+there.addr, "ca="+there.text("GetVar", "", "ca")
	here.refused(mimei.ErrRight, "MMSync", bert, "x", from, "last", ppt, ca)
	root := here.root()
	here.do("GrantService", root, here.do("SessionInfo", bert).(map[string]any)["uid"], "sync", map[string]string{"allow": "true"})

	// A database with each type, and a file that it refers to.
	data := bytes.Repeat([]byte("0123456789abcde\n"), 3<<20/32)
	mid := there.text("MMCreate", anna, "", "", "travels", 2, 0)
	db := there.text("MMOpen", anna, mid, "cur")
	f := there.text("MFOpenTempFile", anna)
	there.do("MFSetData", f, data, 0)
	mac := there.text("MFTemp2MacFile", f, mid)
	there.do("Set", db, "s", map[string]any{"Key": []any{int64(1), 2.5, nil}})
	there.do("Rpush", db, "l", 1, "two", 3.0)
	there.do("Hset", db, "h", "f", []byte("v"))
	there.do("Hexpire", db, "h", 5000)
	there.do("Sadd", db, "m", "a", "b")
	there.do("Zadd", db, "z", map[string]any{"score": max64, "member": "x"}, map[string]any{"score": -7, "member": "y"})
	there.do("Set", db, "gone", 1)
	big := map[string]any{}
	for i := range 3000 {
		big["field"+string(rune('a'+i%26))+string(rune('a'+i/26%26))+string(rune('a'+i/676))] = string(data[:500])
	}
	pairs := []any{db, "big"}
	for k, v := range big {
		pairs = append(pairs, map[string]any{"field": k, "value": v})
	}
	there.do("Hmset", pairs...)
	there.is("1", "MMBackup", anna, mid, "first")
	here.refused(mimei.ErrVersion, "MMSync", bert, mid, from, "2", ppt, ca)
	here.refused(mimei.ErrArg, "MMSync", bert, mid, from, "last", ca)
	here.refused(mimei.ErrArg, "MMSync", bert, mid, "unix:/tmp/x", "last", ppt)
	here.refused(mimei.ErrArg, "MMSync", bert, mid, "http://192.0.2.1:7400", "last", ppt) // in clear
	here.is("1", "MMSync", bert, mid, from, "last", ppt, ca)
	here.is("1", "MMSync", bert, mid, from, "last", ppt, ca) // it is there
	copied := here.text("MMOpen", bert, mid, "last")
	same := func(name string, args ...any) {
		t.Helper()
		want := there.do(name, append([]any{there.text("MMOpen", anna, mid, "last")}, args...)...)
		if got := here.do(name, append([]any{copied}, args...)...); !reflect.DeepEqual(got, want) {
			t.Errorf("%s%v: %v, there %v", name, args, got, want)
		}
	}
	same("Get", "s")
	same("Lrange", "l", 0, -1)
	same("Hgetall", "h")
	same("Hgetall", "big")
	same("Smembers", "m")
	same("Zrange", "z", 0, -1)
	same("DBSize")
	here.is(there.do("MMSum", anna, mid, "1"), "MMSum", bert, mid, "1")
	here.is(map[string]any{mac: int64(1)}, "MMGetRef", bert, mid, "1")
	here.is(data, "MFGetData", here.text("MFOpenMacFile", bert, mid, mac), 0, -1)

	// Differences, over a version that nobody fetched; what was deleted goes here, too.
	there.do("Del", db, "gone")
	there.is("2", "MMBackup", anna, mid, "")
	there.do("Lpop", db, "l")
	there.do("Hdel", db, "h", "f")
	there.is(int64(1), "MMDelRef", anna, mid, mac)
	there.is("3", "MMBackup", anna, mid, "third")
	delta := there.text("MMExport", anna, mid, "3", "1")
	if n := there.do("MFGetSize", delta).(int64); n > 10_000 {
		t.Errorf("the difference has %d bytes", n)
	}
	here.is("3", "MMSync", bert, mid, from, "", ppt, ca)
	copied = here.text("MMOpen", bert, mid, "last")
	here.is(nil, "Get", copied, "gone")
	same("Lrange", "l", 0, -1)
	here.is(there.do("MMSum", anna, mid, "3"), "MMSum", bert, mid, "cur")
	here.is(map[string]any{}, "MMGetRef", bert, mid)

	// Changes on both sides are no one's to lose.
	cur := here.text("MMOpen", bert, mid, "")
	here.do("Set", cur, "mine", 1)
	there.do("Set", db, "theirs", 1)
	there.is("4", "MMBackup", anna, mid, "")
	here.refused(mimei.ErrConflict, "MMSync", bert, mid, from, "", ppt, ca)
	here.is(int64(1), "Get", cur, "mine")
	here.is("4", "MMBackup", bert, mid, "")
	here.refused(mimei.ErrConflict, "MMSync", bert, mid, from, "", ppt, ca)
	here.is(int64(1), "MMDelVers", bert, mid, "4")
	here.is(int64(0), "MMDelVers", bert, mid, "cur")
	for range 2 {
		here.is("4", "MMProvide", bert, mid, from, ppt, ca)
	}
	here.is(int64(1), "Get", cur, "theirs")
	here.is(true, "MMUnprovide", bert, mid)
	here.is(false, "MMUnprovide", bert, mid)

	// A file system.
	tree := there.text("MMCreate", anna, "", "", "tree", 3, 0)
	put := func(path string, x any) {
		t.Helper()
		there.do("MFSetData", there.text("MFOpenByPath", anna, tree, path, 0x242), x, 0)
	}
	there.do("FSMkDirAll", anna, tree, "/a/b")
	put("/a/b/f", data)
	put("/a/g", "small")
	there.do("FSSetMime", anna, tree, "/a/g", "text/x-g")
	there.is("1", "MMBackup", anna, tree, "")
	here.is("1", "MMSync", bert, tree, from, "1", ppt, ca)
	here.is(there.do("MMSum", anna, tree, "1"), "MMSum", bert, tree, "1")
	here.is("text/x-g", "MFGetMimeType", here.text("MFOpenByPath", bert, tree, "/a/g", 0))
	there.do("FSRename", anna, tree, "/a/b", "/c")
	put("/a/g", "other")
	there.is("2", "MMBackup", anna, tree, "")
	here.is("2", "MMSync", bert, tree, from, "last", ppt, ca)
	here.is(there.do("MMSum", anna, tree, "2"), "MMSum", bert, tree, "cur")

	// A file on its way can be trusted, or is not taken.
	out := there.text("MMExport", anna, tree, "2", "")
	stream := there.do("MFGetData", out, 0, -1).([]byte)
	for _, damaged := range [][]byte{stream[:len(stream)/2], bytes.Replace(stream, []byte("other"), []byte("evil!"), 1), data[:100], nil} {
		f := here.text("MFOpenTempFile", bert)
		here.do("MFSetData", f, damaged, 0)
		if x, err := here.post("MMImport", f); err == nil {
			t.Errorf("%d of %d bytes were imported as %v", len(damaged), len(stream), x)
		}
	}
	here.refused(mimei.ErrUnsupported, "MMExport", bert, tree, "2")

	// Where it comes from only its author brings it back.
	eve, _ := there.user("eve")
	there.do("MMDelete", anna, tree)
	for sid, want := range map[string]mimei.Code{eve: mimei.ErrRight, anna: ""} {
		f := there.text("MFOpenTempFile", sid)
		there.do("MFSetData", f, stream, 0)
		if _, err := there.post("MMImport", f); want == "" && err != nil || want != "" && !errors.Is(err, want) {
			t.Errorf("brought back: %v, want %v", err, want)
		}
	}
	there.is("3", "MMBackup", anna, tree, "")
	here.do("MMDelete", bert, tree)
	f = here.text("MFOpenTempFile", bert)
	here.do("MFSetData", f, stream, 0)
	for range 2 { // the second time it is there
		here.is(map[string]any{"mid": tree, "ver": "2"}, "MMImport", f)
	}
	here.is([]byte("other"), "MFGetData", here.text("MFOpenByPath", bert, tree, "/a/g", 0), 0, -1)
}

// A medium is brought to another cluster, wholly and then what differs, with its files.
func TestPublish(t *testing.T) {
	tiertest.Standard(t)
	here, there := start(t), start(t)
	root := here.root()
	anna, _ := there.user("anna")
	to, ca := "https://"+there.addr, "ca="+there.text("GetVar", "", "ca")
	ppt := "ppt=" + there.text("SignPPT", anna, nil, 1)
	mid := here.text("MMCreate", root, "", "", "news", 2, 0)
	cur := here.text("MMOpen", root, mid, "cur")
	f := here.text("MFOpenTempFile", root)
	here.do("MFSetData", f, "picture", 0)
	mac := here.text("MFTemp2MacFile", f, mid)
	here.do("Mset", cur, "a", 1, "gone", 2)
	here.refused(mimei.ErrVersion, "MMPublish", root, mid, to, "last", ppt, ca)
	here.is("1", "MMBackup", root, mid, "")
	bert, _ := here.user("bert")
	here.refused(mimei.ErrRight, "MMPublish", bert, mid, to, "last", ppt, ca)
	here.refused(mimei.ErrAuth, "MMPublish", root, mid, to, "last", "ppt=x", ca)
	for range 2 { // the second time it is there
		here.is("1", "MMPublish", root, mid, to, "last", ppt, ca)
	}
	here.do("Del", cur, "gone")
	here.is("2", "MMBackup", root, mid, "")
	here.is("2", "MMPublish", root, mid, to, "", ppt, ca)
	there.is(here.do("MMSum", root, mid, "2"), "MMSum", anna, mid, "last")
	there.is([]byte("picture"), "MFGetData", there.text("MFOpenMacFile", anna, mid, mac), 0, -1)
	mine := there.text("MMOpen", anna, mid, "cur")
	there.do("Set", mine, "mine", 1)
	here.is("3", "MMBackup", root, mid, "")
	here.refused(mimei.ErrConflict, "MMPublish", root, mid, to, "", ppt, ca)
}

// A server that is killed while it takes in a version has it wholly or not at all, and
// takes it in when it is asked again.
func TestCrashWhileImporting(t *testing.T) {
	tiertest.Extended(t)
	here, there := startApart(t), start(t)
	anna, _ := there.user("anna")
	here.user("bert")
	mid := there.text("MMCreate", anna, "", "", "x", 2, 0)
	db := there.text("MMOpen", anna, mid, "")
	there.do("Mset", db, "a", 1, "b", 1)
	there.is("1", "MMBackup", anna, mid, "")
	f := there.text("MFOpenTempFile", anna)
	there.do("MFSetData", f, bytes.Repeat([]byte("file"), 1<<20), 0)
	mac := there.text("MFTemp2MacFile", f, mid)
	args := []any{db}
	for i := range 20_000 {
		args = append(args, fmt.Sprint(i), i)
	}
	there.do("Mset", args...)
	there.is(int64(1), "Del", db, "a")
	there.is("2", "MMBackup", anna, mid, "")
	sums := map[string]any{"1": there.do("MMSum", anna, mid, "1"), "2": there.do("MMSum", anna, mid, "2")}
	stream := func(ver, base string) []byte {
		return there.do("MFGetData", there.text("MMExport", anna, mid, ver, base), 0, -1).([]byte)
	}
	first, second := stream("1", ""), stream("2", "1")
	var sid string
	upload := func(data []byte) string {
		sid = here.do("Login", "bert", "secret").(map[string]any)["sid"].(string)
		f := here.text("MFOpenTempFile", sid)
		here.do("MFSetData", f, data, 0)
		return f
	}
	here.do("MMImport", upload(first))
	for _, wait := range []time.Duration{30, 250} {
		f := upload(second)
		done := make(chan error)
		go func() { // by itself, as the connection is lost
			_, err := here.http("MMImport", f)
			done <- err
		}()
		time.Sleep(wait * time.Millisecond)
		here.kill()
		err := <-done
		here.runApart()
		f = upload(second)
		last := here.do("GetVar", sid, "mminfo", mid).(map[string]any)["last"].(string)
		if err == nil && last != "2" || sums[last] == nil {
			t.Errorf("killed after %d ms: the last version is %s, the answer was %v", wait, last, err)
		}
		t.Logf("killed after %d ms: version %s", wait, last)
		here.is(sums[last], "MMSum", sid, mid, last)
		here.do("MMImport", f)
		here.is(sums["2"], "MMSum", sid, mid, "2")
		here.is(sums["2"], "MMSum", sid, mid, "cur")
		here.is(map[string]any{mac: int64(1)}, "MMGetRef", sid, mid)
		here.is(int64(4<<20), "MFGetSize", here.text("MFOpenMacFile", sid, mid, mac))
		here.do("MMDelVers", sid, mid, "2")
		here.do("MMDelVers", sid, mid, "cur")
	}
}
