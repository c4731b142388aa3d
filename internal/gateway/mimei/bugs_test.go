package mimei_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// lab is where a bug that another system had is looked for.
type lab struct {
	*place
	sid   string
	there *place // another cluster, and a session there
	tsid  string
}

func (l *lab) db() (mid, handle string) {
	l.t.Helper()
	mid = l.text("MMCreate", l.sid, "", "", "{{auto}}", 2, 0)
	return mid, l.text("MMOpen", l.sid, mid, "")
}

// open opens a medium anew.
func (l *lab) open(mid, ver string) string {
	l.t.Helper()
	return l.text("MMOpen", l.sid, mid, ver)
}

// file makes a Mac file.
func (l *lab) file(p *place, sid, mid string, data any) string {
	l.t.Helper()
	f := p.text("MFOpenTempFile", sid)
	p.do("MFSetData", f, data, 0)
	return p.text("MFTemp2MacFile", f, mid)
}

// sum is the digest of a database that has only what fill puts in: what others must be,
// whatever their history.
func (l *lab) sum(fill func(h string)) any {
	l.t.Helper()
	mid, h := l.db()
	fill(h)
	return l.do("MMSum", l.sid, mid, "cur")
}

func (l *lab) sync(mid string, ver string) (any, error) {
	l.t.Helper()
	ppt, ca := "ppt="+l.there.text("SignPPT", l.tsid, nil, 1), "ca="+l.there.text("GetVar", "", "ca")
	return l.post("MMSync", l.sid, mid, "https://"+l.there.addr, ver, ppt, ca)
}

// bugs are those of MiMei's change log, by the version that mended them. What a function
// returns is true still after its server was killed, and another has taken the media over.
var bugs = map[string]func(l *lab) (still func()){
	"0.11.97 deletes are lost at commit": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "k", 1)
		l.do("Hmset", h, "h", map[string]any{"field": "a", "value": 1}, map[string]any{"field": "b", "value": 1})
		l.do("Begin", h, 0)
		l.is(int64(1), "Del", h, "k")
		l.is(int64(1), "Hdel", h, "h", "a")
		l.do("Commit", h)
		return func() {
			l.is(nil, "Get", l.open(mid, ""), "k")
			l.is([]any{"b"}, "Hkeys", l.open(mid, ""), "h")
		}
	},
	"0.11.78 a failed commit leaves a lock": func(l *lab) func() {
		mid, x := l.db()
		y := l.open(mid, "")
		l.do("Begin", x, 0)
		l.do("Set", x, "n", "x")
		l.do("Set", y, "n", "y")
		l.refused(mimei.ErrConflict, "Commit", x)
		l.do("Set", y, "n", "more")
		l.do("Begin", x, 0)
		l.do("Set", x, "n", "again")
		l.do("Commit", x)
		return func() { l.is("again", "Get", l.open(mid, ""), "n") }
	},
	"0.12.43 a scan in a transaction shows things twice": func(l *lab) func() {
		mid, h := l.db()
		l.do("Hset", h, "h", "a", 1)
		l.do("Begin", h, 0)
		l.do("Hset", h, "h", "a", 2)
		l.do("Hset", h, "h", "b", 1)
		l.do("Hset", h, "g", "b", 1)
		l.is(fields("a", int64(2), "b", int64(1)), "Hscan", h, "h", "", "", 0, true)
		l.is([]any{"g", "h"}, "Scan", h, "", "", 0, true, 2)
		l.do("Commit", h)
		return func() { l.is([]any{"a", "b"}, "Hkeys", l.open(mid, ""), "h") }
	},
	"0.11.80 changes of other databases are conflicts": func(l *lab) func() {
		mid, x := l.db()
		_, other := l.db()
		y := l.open(mid, "")
		l.do("Hset", y, "h", "a", 1)
		l.do("Begin", x, 0)
		l.is(int64(1), "Hget", x, "h", "a")
		l.do("Hset", x, "h", "b", 1)
		l.do("Hset", other, "h", "a", 2)
		l.do("Set", y, "unrelated", 1)
		l.do("Hset", y, "h", "c", 1)
		l.do("Commit", x)
		return func() { l.is([]any{"a", "b", "c"}, "Hkeys", l.open(mid, ""), "h") }
	},
	"0.19.96 a cache shows transactions what is old, or others what is not there yet": func(l *lab) func() {
		mid, x := l.db()
		y := l.open(mid, "")
		l.do("Set", y, "k", 1)
		l.is(int64(1), "Get", y, "k")
		l.do("Begin", x, 0)
		l.do("Set", x, "k", 2)
		l.is(int64(2), "Get", x, "k")
		l.is(int64(1), "Get", y, "k")
		l.do("Commit", x)
		l.is(int64(2), "Get", y, "k")
		l.do("Set", y, "k", 3)
		l.do("Begin", x, 0)
		l.is(int64(3), "Get", x, "k")
		l.do("Set", y, "k", 4)
		l.is(int64(3), "Get", x, "k") // as it was when it began
		l.do("Rollback", x)
		return func() { l.is(int64(4), "Get", l.open(mid, ""), "k") }
	},
	"0.11.83 a member that was removed cannot be added": func(l *lab) func() {
		mid, h := l.db()
		pair := map[string]any{"member": "a", "score": int64(1)}
		for _, tx := range []bool{false, true} {
			if tx {
				l.do("Begin", h, 0)
			}
			l.do("Zadd", h, "z", pair)
			l.is(int64(1), "Zrem", h, "z", "a")
			l.is(int64(1), "Zadd", h, "z", pair)
			if tx {
				l.do("Commit", h)
			}
		}
		return func() { l.is([]any{pair}, "Zrange", l.open(mid, ""), "z", 0, -1) }
	},
	"0.20.12 Zrank is always -1": func(l *lab) func() {
		mid, h := l.db()
		l.do("Zadd", h, "z", map[string]any{"member": "a", "score": 1}, map[string]any{"member": "b", "score": 1})
		l.is("1", "MMBackup", l.sid, mid, "")
		return func() {
			l.is(int64(1), "Zrank", l.open(mid, ""), "z", "b")
			l.is(int64(0), "Zrank", l.open(mid, "last"), "z", "a")
		}
	},
	"0.13.99 a rollback leaves something": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "s", 1)
		l.do("Rpush", h, "l", 1, 2)
		l.do("Hset", h, "h", "f", 1)
		before := l.do("MMSum", l.sid, mid, "cur")
		l.do("Begin", h, 0)
		l.do("Del", h, "s")
		l.do("Lpop", h, "l")
		l.do("Hset", h, "h", "g", 1)
		l.do("Sadd", h, "new", "m")
		l.do("Zadd", h, "new", map[string]any{"member": "a", "score": 1})
		l.do("Rollback", h)
		return func() { l.is(before, "MMSum", l.sid, mid, "cur") }
	},

	"0.18.84 a backup of nothing fails": func(l *lab) func() {
		var mids []string
		for tp := 1; tp <= 3; tp++ {
			mid := l.text("MMCreate", l.sid, "", "", "{{auto}}", tp, 0)
			l.is("1", "MMBackup", l.sid, mid, "")
			mids = append(mids, mid)
		}
		return func() {
			l.is([]byte{}, "MFGetData", l.open(mids[0], "last"), 0, -1)
			l.is(int64(0), "DBSize", l.open(mids[1], "last"))
			l.is([]any{}, "MFReaddir", l.open(mids[2], "last"))
		}
	},
	"0.12.53 the digest is wrong when the last change was a deletion": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "a", 1)
		l.do("Set", h, "b", 1)
		l.do("Del", h, "b")
		l.is("1", "MMBackup", l.sid, mid, "")
		want := l.sum(func(h string) { l.do("Set", h, "a", 1) })
		return func() {
			l.is(want, "MMSum", l.sid, mid, "1")
			l.is(want, "MMSum", l.sid, mid, "cur")
		}
	},
	"0.12.32 the digest is wrong after many deletions": func(l *lab) func() {
		mid, h := l.db()
		args, keys := []any{h}, []any{h}
		for i := range 3000 {
			args, keys = append(args, fmt.Sprint(i), i), append(keys, fmt.Sprint(i))
		}
		l.do("Mset", args...)
		l.is(int64(2999), "Del", append([]any{h}, keys[2:]...)...)
		l.is("1", "MMBackup", l.sid, mid, "")
		want := l.sum(func(h string) { l.do("Set", h, "0", 0) })
		return func() { l.is(want, "MMSum", l.sid, mid, "1") }
	},
	"0.18.50 digests are wrong after a database was cleared": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "a", 1)
		l.is("1", "MMBackup", l.sid, mid, "")
		l.do("Flush", h)
		l.is("2", "MMBackup", l.sid, mid, "")
		l.do("Set", h, "b", 1)
		l.is("3", "MMBackup", l.sid, mid, "")
		empty, one := l.sum(func(string) {}), l.sum(func(h string) { l.do("Set", h, "b", 1) })
		return func() {
			l.is(empty, "MMSum", l.sid, mid, "2")
			l.is(one, "MMSum", l.sid, mid, "3")
		}
	},
	"0.16.04 there is no backup after a restore": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "k", 1)
		l.is("1", "MMBackup", l.sid, mid, "")
		l.do("Set", h, "k", 2)
		l.is("2", "MMBackup", l.sid, mid, "")
		l.do("MMRestore", l.sid, mid, "1")
		l.do("Hset", h, "h", "f", 1)
		l.is("3", "MMBackup", l.sid, mid, "")
		next := 4
		return func() {
			l.is(int64(1), "Get", l.open(mid, "3"), "k")
			l.do("MMRestore", l.sid, mid, "2")
			l.is(fmt.Sprint(next), "MMBackup", l.sid, mid, "")
			next++
		}
	},
	"0.19.04 a backup has half of what is written meanwhile": func(l *lab) func() {
		mid, h := l.db()
		var wg sync.WaitGroup
		stop := make(chan struct{})
		wg.Go(func() {
			for n := 1; ; n++ {
				select {
				case <-stop:
					return
				default:
				}
				l.do("Mset", h, "a", n, "b", n)
			}
		})
		for i := range 8 {
			l.is(fmt.Sprint(i+1), "MMBackup", l.sid, mid, "")
		}
		close(stop)
		wg.Wait()
		return func() {
			last := int64(0)
			for i := range 8 {
				x, _ := l.do("Mget", l.open(mid, fmt.Sprint(i+1)), "a", "b").([]any)
				n, _ := x[0].(int64)
				if x[0] != x[1] || n < last {
					l.t.Errorf("version %d has %v, after %d", i+1, x, last)
				}
				last = n
			}
		}
	},
	"0.19.03 a backup succeeds and is something else": func(l *lab) func() {
		mid, h := l.db()
		for i := range 5 {
			l.do("Hset", h, "h", fmt.Sprint(i), strings.Repeat("x", 1000*i))
			ver := l.do("MMBackup", l.sid, mid, "")
			l.is(l.do("MMSum", l.sid, mid, "cur"), "MMSum", l.sid, mid, ver)
		}
		want := l.do("MMSum", l.sid, mid, "5")
		return func() { l.is(want, "MMSum", l.sid, mid, "last") }
	},
	"0.18.70 references outlive their version": func(l *lab) func() {
		mid, _ := l.db()
		f := l.file(l.place, l.sid, mid, "of one version only "+mid)
		l.is("1", "MMBackup", l.sid, mid, "", "delref=true")
		l.is("2", "MMBackup", l.sid, mid, "")
		l.do("MMClean", l.root(), 0)
		l.do("MFOpenMacFile", l.sid, mid, f)
		l.is(int64(1), "MMDelVers", l.sid, mid, "1")
		return func() {
			l.do("MMClean", l.root(), 0)
			l.refused(mimei.ErrNotExist, "MFOpenMacFile", l.sid, "", f)
			l.is(map[string]any{"cur": map[string]any{}, "2": map[string]any{}}, "MMGetRefs", l.sid, mid)
		}
	},
	"0.19.88 publishing fails badly when all versions were deleted": func(l *lab) func() {
		mid, h := l.db()
		l.do("Set", h, "k", 1)
		l.is("1", "MMBackup", l.sid, mid, "")
		l.is(int64(1), "MMDelVers", l.sid, mid, "1")
		return func() {
			l.refused(mimei.ErrVersion, "MiMeiPublish", l.sid, "", mid)
			l.refused(mimei.ErrVersion, "MMOpen", l.sid, mid, "last")
			l.is(int64(1), "Get", l.open(mid, ""), "k")
		}
	},
	"0.11.43 backups hang, and leave something open": func(l *lab) func() {
		mid, h := l.db()
		handles := l.do("SessionInfo", l.sid).(map[string]any)["handles"]
		for i := range 25 {
			l.do("Set", h, "k", i)
			l.is(fmt.Sprint(i+1), "MMBackup", l.sid, mid, "", "rmlastver=true")
		}
		if now := l.do("SessionInfo", l.sid).(map[string]any)["handles"]; now != handles {
			l.t.Errorf("%v handles before, %v after", handles, now)
		}
		return func() {
			if got := l.do("GetVar", l.sid, "mmversions", mid).([]any); len(got) != 1 {
				l.t.Errorf("%d versions are left", len(got))
			}
			l.is(int64(24), "Get", l.open(mid, "25"), "k")
		}
	},

	"0.15.66 files that are needed are deleted": func(l *lab) func() {
		mid, _ := l.db()
		f := l.file(l.place, l.sid, mid, "needed "+mid)
		l.is(int64(1), "MMAddRef", l.sid, mid, f)
		l.is(int64(1), "MMDelRef", l.sid, mid, f) // one is left
		g := l.file(l.place, l.sid, mid, "needed by a version "+mid)
		l.is("1", "MMBackup", l.sid, mid, "")
		l.is(int64(1), "MMDelRef", l.sid, mid, g)
		l.is("2", "MMBackup", l.sid, mid, "")
		l.do("MMRestore", l.sid, mid, "1")
		l.is(int64(1), "MMDelVers", l.sid, mid, "1") // cur needs it now
		return func() {
			l.do("MMClean", l.root(), 0)
			l.do("MFOpenMacFile", l.sid, mid, f)
			l.do("MFOpenMacFile", l.sid, mid, g)
		}
	},
	"0.20.20 fetching deletes the file that a medium is": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "txt", "{{auto}}", 1, 0)
		h := l.there.text("MMOpen", l.tsid, mid, "")
		for i, x := range []string{"one", "two"} {
			l.there.do("MFSetObject", h, x)
			ver := fmt.Sprint(i + 1)
			l.there.is(ver, "MMBackup", l.tsid, mid, "")
			if got, err := l.sync(mid, "last"); got != ver || err != nil {
				l.t.Errorf("fetched %v, %v", got, err)
			}
			l.is(x, "MFGetObject", l.open(mid, ""))
		}
		return func() { l.is("two", "MFGetObject", l.open(mid, "last")) }
	},
	"0.15.94 fetching adds references twice": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "", "{{auto}}", 2, 0)
		f := l.file(l.there, l.tsid, mid, "once")
		for range 2 {
			l.there.do("MMBackup", l.tsid, mid, "")
			if _, err := l.sync(mid, "last"); err != nil {
				l.t.Error(err)
			}
		}
		return func() {
			for _, ver := range []string{"cur", "1", "2"} {
				l.is(map[string]any{f: int64(1)}, "MMGetRef", l.sid, mid, ver)
			}
		}
	},
	"0.12.08 a version is there before its files": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "", "{{auto}}", 2, 0)
		h := l.there.text("MMOpen", l.tsid, mid, "")
		l.there.is("1", "MMBackup", l.tsid, mid, "")
		if _, err := l.sync(mid, "last"); err != nil {
			l.t.Error(err)
		}
		f := l.file(l.there, l.tsid, mid, bytes.Repeat([]byte("needed"), 100_000))
		l.there.do("Set", h, "k", 1)
		l.there.is("2", "MMBackup", l.tsid, mid, "")
		stream := l.there.do("MFGetData", l.there.text("MMExport", l.tsid, mid, "2", "1"), 0, -1).([]byte)
		cut := l.text("MFOpenTempFile", l.sid)
		l.do("MFSetData", cut, stream[:len(stream)-100], 0)
		l.refused(mimei.ErrIntegrity, "MMImport", cut)
		return func() {
			l.refused(mimei.ErrVersion, "MMOpen", l.sid, mid, "2")
			l.is(nil, "Get", l.open(mid, ""), "k")
			l.refused(mimei.ErrNotExist, "MFOpenMacFile", l.sid, mid, f)
		}
	},
	"0.11.52 deletions do not come over": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "", "{{auto}}", 2, 0)
		h := l.there.text("MMOpen", l.tsid, mid, "")
		l.there.do("Mset", h, "a", 1, "b", 1)
		l.there.do("Sadd", h, "s", "a", "b")
		l.there.is("1", "MMBackup", l.tsid, mid, "")
		_, err := l.sync(mid, "last")
		l.there.do("Del", h, "a")
		l.there.do("Srem", h, "s", "b")
		l.there.is("2", "MMBackup", l.tsid, mid, "")
		_, err2 := l.sync(mid, "last")
		if err := errors.Join(err, err2); err != nil {
			l.t.Error(err)
		}
		return func() {
			l.is([]any{nil, int64(1)}, "Mget", l.open(mid, ""), "a", "b")
			l.is([]any{"a"}, "Smembers", l.open(mid, "last"), "s")
		}
	},
	"0.11.59 fetching a version over another misses changes": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "", "{{auto}}", 2, 0)
		h := l.there.text("MMOpen", l.tsid, mid, "")
		for i, key := range []string{"a", "b", "c"} {
			l.there.do("Set", h, key, i)
			l.there.do("MMBackup", l.tsid, mid, "")
			if key == "b" {
				continue
			}
			if _, err := l.sync(mid, "last"); err != nil {
				l.t.Error(err)
			}
		}
		return func() { l.is([]any{int64(0), int64(1), int64(2)}, "Mget", l.open(mid, "3"), "a", "b", "c") }
	},
	"0.12.84 without a common version nothing comes over": func(l *lab) func() {
		mid := l.there.text("MMCreate", l.tsid, "", "", "{{auto}}", 2, 0)
		h := l.there.text("MMOpen", l.tsid, mid, "")
		l.there.do("Set", h, "a", 1)
		l.there.is("1", "MMBackup", l.tsid, mid, "")
		_, err := l.sync(mid, "last")
		l.there.do("Set", h, "a", 2)
		l.there.is("2", "MMBackup", l.tsid, mid, "")
		l.there.is(int64(1), "MMDelVers", l.tsid, mid, "1")
		_, err2 := l.sync(mid, "last")
		if err := errors.Join(err, err2); err != nil {
			l.t.Error(err)
		}
		return func() { l.is(int64(2), "Get", l.open(mid, "2"), "a") }
	},
	"0.20.14 the only provider is none": func(l *lab) func() {
		mid, _ := l.db()
		l.is("1", "MMBackup", l.sid, mid, "")
		return func() {
			servers := max(1, len(l.do("GetVar", "", "nodes").([]any)))
			for _, got := range []any{l.do("MiMeiFindProvs", l.sid, "", mid, 5), l.do("MiMeiPublish", l.sid, "", mid)} {
				if all := got.([]any); len(all) != servers || all[0].(map[string]any)["ver"] != "1" {
					l.t.Errorf("providers: %v", got)
				}
			}
		}
	},

	"0.11.41 keys of objects become other keys": func(l *lab) func() {
		mid, h := l.db()
		x := map[string]any{"key": int64(1), "Key": int64(2), "KEY": map[string]any{"é": "x", "": "y"}}
		l.do("Hset", h, "h", "f", x)
		return func() { l.is(x, "Hget", l.open(mid, ""), "h", "f") }
	},
	"0.11.42 tables in tables are no JSON": func(l *lab) func() {
		mid, h := l.db()
		x := []any{map[string]any{"list": []any{map[string]any{"deep": []any{[]any{}}}}}, map[string]any{}}
		l.do("Set", h, "k", x)
		return func() { l.is(x, "Get", l.open(mid, ""), "k") }
	},
	"0.18.83 empty lists are null": func(l *lab) func() {
		mid, h := l.db()
		return func() {
			if l.open(mid, "") == h {
				l.t.Error("a handle was given out twice")
			}
			for _, call := range []string{`Smembers/"k"`, `Hkeys/"k"`, `Hgetall/"k"`, `Lrange/"k",0,-1`, `Zrange/"k",0,-1`, `Scan/"","",0,true,0`} {
				name, args, _ := strings.Cut(call, "/")
				resp, err := client.Post(l.url("/mimei/"+name), "application/json", strings.NewReader(fmt.Sprintf("[%q,%s]", l.open(mid, ""), args)))
				if err != nil {
					l.t.Fatal(err)
				}
				text, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if string(text) != `{"result":[]}` {
					l.t.Errorf("%s of nothing: %s, %v", name, text, err)
				}
			}
		}
	},
}

// Bugs that another system had are not here, and do not come with a crash: the server is
// killed and started again.
func TestBugsOfOthers(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel() // most of it is waiting for leases
	p := startApart(t)
	lookForBugs(t, p, p.crash)
}

// lookForBugs looks for all at a server, and again at the one that p is after end.
func lookForBugs(t *testing.T, p *place, end func()) {
	there := start(t)
	_, uid := p.user("anna")
	tsid, _ := there.user("anna")
	p.do("GrantService", p.root(), uid, "sync", map[string]string{"allow": "true"})
	sid := p.text("SignPPT", p.do("Login", "anna", "secret").(map[string]any)["sid"], nil, 1)
	login := func() string { return p.do("Login", sid).(map[string]any)["sid"].(string) }
	still := map[string]func(){}
	labs := map[string]*lab{}
	for name, find := range bugs {
		t.Run(name, func(t *testing.T) {
			q, o := *p, *there
			q.t, o.t = t, t
			l := &lab{place: &q, sid: login(), there: &o, tsid: tsid}
			labs[name] = l
			check := find(l)
			check()
			still[name] = check
		})
	}
	told := commitUntil(p, login(), end)
	told(login())
	for name, check := range still {
		t.Run(name+", after a crash", func(t *testing.T) {
			l := labs[name]
			l.t, l.there.t = t, t
			l.addr, l.socket, l.typed, l.sid = p.addr, p.socket, p.typed, login()
			check()
		})
	}
}
