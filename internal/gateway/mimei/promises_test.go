package mimei_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// What calls promise at their edges, and beside other calls.
func TestPromises(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	p := start(t)
	sid, _ := p.user("anna")
	for name, test := range map[string]func(*lab){
		"versions that are referred to": referredVersions,
		"the right to upload":           rightToUpload,
		"numbers of transactions":       numbersOfTransactions,
		"transactions that are late":    lateTransactions,
		"directories that change":       changingDirectories,
		"copies":                        copies,
		"room for files":                roomForFiles,
		"calls side by side":            sideBySide,
	} {
		t.Run(name, func(t *testing.T) {
			q := *p
			q.t = t
			test(&lab{place: &q, sid: sid})
		})
	}
}

func (l *lab) tree() string {
	l.t.Helper()
	return l.text("MMCreate", l.sid, "", "", "{{auto}}", 3, 0)
}

func referredVersions(l *lab) {
	a, _ := l.db()
	b, _ := l.db()
	l.is("1", "MMBackup", l.sid, b, "")
	l.is(int64(2), "MMAddRef", l.sid, a, b+":1", b+":last")
	l.is("2", "MMBackup", l.sid, b, "", "rmlastver=true")
	l.is("1", "MMBackup", l.sid, a, "", "delref=true") // a version refers to it now
	l.refused(mimei.ErrReferenced, "MMDelVers", l.sid, b, "2", "1")
	l.is(int64(1), "MMDelVers", l.sid, b, "2")
	l.open(b, "1")
	l.is(int64(1), "MMDelVers", l.sid, a, "1")
	l.is(int64(1), "MMDelVers", l.sid, b, "1")

	l.is("3", "MMBackup", l.sid, b, "")
	l.is("4", "MMBackup", l.sid, b, "")
	l.is(int64(2), "MMAddRef", l.sid, a, b+":3", b+":4")
	l.is(int64(1), "MMDelVers", l.sid, b, "3", "force=true")
	l.do("MMDelete", l.sid, a) // what is in the trash stops nobody
	l.is(int64(1), "MMDelVers", l.sid, b, "4")
	l.do("MMDelete", l.sid, b)
}

func rightToUpload(l *lab) {
	mid, _ := l.db()
	bert, uid := l.user("bert")
	l.do("MMSetRight", l.sid, mid, uid, mimei.RightRead)
	l.refused(mimei.ErrRight, "MFTemp2MacFile", l.text("MFOpenTempFile", bert), mid)
	for _, right := range []int{mimei.RightWrite, mimei.RightVersion} {
		l.do("MMSetRight", l.sid, mid, uid, right)
		l.do("MFOpenMacFile", l.sid, mid, l.file(l.place, bert, mid, fmt.Sprint(right)))
	}
}

// Who asks for what has come since the highest score that it saw misses nothing.
func numbersOfTransactions(l *lab) {
	mid, x := l.db()
	y, z := l.open(mid, ""), l.open(mid, "")
	seen := int64(0)
	news := func(key string, want ...string) {
		l.t.Helper()
		var got []string
		for _, p := range l.do("Zrangebyscore", z, key, seen+1, max64, 0, -1).([]any) {
			got, seen = append(got, p.(map[string]any)["member"].(string)), p.(map[string]any)["score"].(int64)
		}
		if !slices.Equal(got, want) {
			l.t.Errorf("new in %s: %v, want %v", key, got, want)
		}
	}
	l.do("Zaddwithseq", z, "x", "first")
	news("x", "first")
	l.do("Begin", x, 0)
	l.do("Begin", y, 0)
	l.do("Set", x, "k", 1)
	l.do("Zaddwithseq", x, "x", "a")
	l.do("Zaddwithseq", x, "x", "b")
	l.do("Zaddwithseq", y, "y", "c")
	l.do("Commit", y)
	news("y", "c")
	l.do("Zaddwithseq", z, "y", "d")
	news("y", "d")
	l.do("Commit", x)
	news("x", "a", "b")
	l.is(seen, "GetLastSeq", z)
	l.is(seen+1, "Zaddwithseq", z, "x", "e")
	news("x", "e")
}

func lateTransactions(l *lab) {
	mid, x := l.db()
	y, clock := l.open(mid, ""), l.open(mid, "")
	l.do("Begin", x, 1)
	l.do("Begin", y, 1)
	l.do("Begin", clock, 2)
	for _, err := l.post("Get", clock, "k"); err == nil; _, err = l.post("Get", clock, "k") {
		time.Sleep(20 * time.Millisecond)
	}
	l.refused(mimei.ErrTxTimeout, "Begin", x, 0)
	l.do("Begin", x, 0)
	l.refused(mimei.ErrTxTimeout, "Rollback", y)
	l.refused(mimei.ErrTx, "Rollback", y)
}

func changingDirectories(l *lab) {
	mid := l.tree()
	for _, name := range []string{"b", "d", "f", "h"} {
		l.do("FSMkDir", l.sid, mid, name)
	}
	dir := l.open(mid, "")
	got := names(l.do("MFReaddir", dir, 2))
	l.do("FSMkDir", l.sid, mid, "a")
	l.do("FSRemove", l.sid, mid, "b")
	l.do("FSRename", l.sid, mid, "d", "z")
	l.do("FSMkDir", l.sid, mid, "d")
	got = append(got, names(l.do("MFReaddir", dir, -1))...)
	if !slices.Equal(got, []string{"b", "d", "f", "h"}) {
		l.t.Errorf("entries: %v", got)
	}
	l.is([]any{}, "MFReaddir", dir, -1)
	l.is([]any{}, "MFReaddir", dir, 1)
	for range 2 {
		if got := names(l.do("MFReaddir", dir, 0)); !slices.Equal(got, []string{"a", "d", "f", "h", "z"}) {
			l.t.Errorf("all entries, after the end: %v", got)
		}
	}
}

func copies(l *lab) {
	const hole = 64 << 20
	from, to := l.tree(), l.tree()
	object := map[string]any{"n": int64(1)}
	l.do("FSMkDir", l.sid, from, "/d")
	f := l.text("MFOpenByPath", l.sid, from, "/d/object", 0x42)
	l.do("FSSetMime", l.sid, from, "/d/object", "x/y")
	l.do("FSChmod", l.sid, from, "/d/object", 0o600)
	l.do("MFSetObject", f, object)
	thin := l.text("MFOpenByPath", l.sid, from, "/d/thin", 0x42)
	l.do("MFSetData", thin, "first", 0)
	l.do("MFSetData", thin, "second", hole+7)
	l.do("MFTruncate", thin, 2*hole)
	l.is("1", "MMBackup", l.sid, from, "")
	l.do("FSCopy", l.open(from, ""), "/same", "/d", "")
	l.do("FSCopy", l.open(from, ""), "/old", "/d", "1")
	l.do("FSCopy", l.open(to, ""), "/other", "mm://"+from+"/d", "")
	small := func(mid, dir string) {
		l.t.Helper()
		if n := l.do("FSTotals", l.sid, mid, dir).(map[string]any)["bytes"].(int64); n > 2<<20 {
			l.t.Errorf("%s takes %d bytes", dir, n)
		}
	}
	for dir, mid := range map[string]string{"/d": from, "/same": from, "/old": from, "/other": to} {
		f := l.text("MFOpenByPath", l.sid, mid, dir+"/object", 0)
		l.is(object, "MFGetObject", f)
		l.is("x/y", "MFGetMimeType", f)
		if mode := l.do("MFStat", f).(map[string]any)["fMode"]; mode != int64(0o600) {
			l.t.Errorf("mode in %s: %o", dir, mode)
		}
		f = l.text("MFOpenByPath", l.sid, mid, dir+"/thin", 0)
		l.is([]byte("first\x00"), "MFGetData", f, 0, 6)
		l.is([]byte("\x00second\x00"), "MFGetData", f, hole+6, 8)
		l.is(int64(2*hole), "MFGetSize", f)
		small(mid, dir)
	}
	l.do("MFSetObject", f, []byte("bytes")) // the type does not stay
	l.is([]byte("bytes"), "MFGetObject", f)

	f = l.text("MFOpenTempFile", l.sid)
	l.do("MFSetData", f, "end", 8<<20)
	l.do("FSMkDir", l.sid, to, "/mac")
	l.do("FSCopy", l.open(to, ""), "/mac/f", l.text("MFTemp2MacFile", f, ""), "")
	l.is([]byte("\x00end"), "MFGetData", l.text("MFOpenByPath", l.sid, to, "/mac/f", 0), 8<<20-1, -1)
	small(to, "/mac")
}

func roomForFiles(l *lab) {
	sid, uid := l.user("carl")
	root := l.root()
	l.refused(mimei.ErrArg, "GrantService", root, uid, "mimei", map[string]string{"bytes": "much"})
	l.do("GrantService", root, uid, "mimei", map[string]string{"bytes": "100000"})
	data := func(c byte) []byte { return bytes.Repeat([]byte{c}, 60_000) }
	l.file(l.place, l.sid, "", data('a')) // another's
	f, g := l.text("MFOpenTempFile", sid), l.text("MFOpenTempFile", sid)
	l.do("MFSetData", f, data('b'), 0)
	l.refused(mimei.ErrQuota, "MFSetData", g, data('c'), 0)
	l.refused(mimei.ErrQuota, "MFSetObject", g, data('c'))
	l.do("MFClose", f)
	l.do("MFSetObject", g, data('c'))
	early := l.text("MFOpenTempFile", sid)
	l.do("MFTemp2MacFile", g, "")
	l.refused(mimei.ErrQuota, "MFSetData", l.text("MFOpenTempFile", sid), data('d'), 0)
	l.do("MFTruncate", early, 60_000)
	l.refused(mimei.ErrQuota, "MFTemp2MacFile", early, "")
	l.do("MMClean", root, 0)
	l.do("MFTemp2MacFile", early, "")
}

func sideBySide(l *lab) {
	const callers, each = 4, 10
	mids := make([]string, callers)
	var wg sync.WaitGroup
	for i := range mids {
		wg.Go(func() {
			mids[i] = l.text("MMCreate", l.sid, "", "", "the same", 1, 0)
			h := l.open(mids[i], "")
			for n := range each {
				l.do("MFSetData", h, fmt.Sprintln(i, n), -1)
			}
		})
	}
	wg.Wait()
	if len(slices.Compact(mids)) != 1 {
		l.t.Fatalf("media: %v", mids)
	}
	next := make([]int, callers)
	for line := range strings.Lines(string(l.do("MFGetData", l.open(mids[0], ""), 0, -1).([]byte))) {
		var i, n int
		if _, err := fmt.Sscanln(line, &i, &n); err != nil || n != next[i] {
			l.t.Fatalf("line %q after %v: %v", line, next, err)
		}
		next[i]++
	}
	if slices.Min(next) != each {
		l.t.Errorf("lines of each: %v", next)
	}
}
