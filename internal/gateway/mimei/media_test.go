package mimei_test

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// refused fails unless a call ends with an error of this kind.
func (p *place) refused(code mimei.Code, name string, args ...any) {
	p.t.Helper()
	doors := p.doors(name)
	if code == mimei.ErrTxTimeout || code == mimei.ErrConflict { // these are told once
		doors = []door{p.post}
	}
	for _, call := range doors {
		if got, err := call(name, args...); !errors.Is(err, code) {
			p.t.Errorf("%s%v: got %v, %v, want %v", name, args, got, err, code)
		}
	}
}

// doors returns those by which a call is checked: both if it can be made twice.
func (p *place) doors(name string) []door {
	const more = "MMOpen MMList MMGetRight MMGetRef MMGetRefs MMSum MMDiff MFOpenMacFile"
	reads := slices.ContainsFunc(slices.Concat(dbReads, fileReads), func(c []any) bool { return c[0] == name })
	if reads && name != "MFReaddir" && name != "FSWatch" || slices.Contains(strings.Fields(more), name) {
		return []door{p.http, p.typed}
	}
	return []door{p.post}
}

// is fails unless a call returns this.
func (p *place) is(want any, name string, args ...any) {
	p.t.Helper()
	for _, call := range p.doors(name) {
		got, err := call(name, args...)
		if err != nil {
			p.t.Fatalf("%s%v: %v", name, args, err)
		}
		if !reflect.DeepEqual(got, want) {
			p.t.Errorf("%s%v: got %#v, want %#v", name, args, got, want)
		}
	}
}

func (p *place) text(name string, args ...any) string {
	p.t.Helper()
	s, ok := p.do(name, args...).(string)
	if !ok || s == "" {
		p.t.Fatalf("%s%v returned no text", name, args)
	}
	return s
}

func TestSessions(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, uid := p.user("anna")
	p.refused(mimei.ErrAuth, "Login", "anna", "wrong")
	p.refused(mimei.ErrAuth, "Login", "nobody", "secret")
	p.refused(mimei.ErrArg, "Login", "anna", "secret", "bymail")
	p.refused(mimei.ErrRight, "Register", "eve", "secret")
	p.refused(mimei.ErrUnsupported, "Nonsense")
	guest := p.do("Login").(map[string]any)["sid"].(string)
	for _, id := range []string{guest, ""} {
		p.refused(mimei.ErrRight, "MMCreate", id, "", "", "x", 2, 0)
	}
	if got := p.do("SessionInfo", sid).(map[string]any); got["name"] != "anna" || got["uid"] != uid || got["guest"] != false {
		t.Errorf("session: %v", got)
	}

	ppt := p.text("SignPPT", sid, map[string]string{"App": "notes"}, 1)
	again := p.do("Login", ppt).(map[string]any)
	if again["uid"] != uid {
		t.Errorf("passport of %v logged in %v", uid, again["uid"])
	}
	p.refused(mimei.ErrAuth, "LoginWithPPT", ppt[:len(ppt)-4]+"AAAA")
	p.refused(mimei.ErrAuth, "LoginWithPPT", "nonsense")
	p.refused(mimei.ErrArg, "SignPPT", sid, nil, 0)
	p.refused(mimei.ErrRight, "GetVar", "", "ppt", "24")
	_ = p.do("RequestService", ppt)

	mid := p.text("MMCreate", sid, "", "", "x", 2, 0)
	db := p.text("MMOpen", sid, mid, "cur")
	p.do("Begin", db, 0)
	p.do("Set", db, "k", 1)
	p.do("Logout", sid, "bye")
	p.refused(mimei.ErrSession, "Logout", sid, "")
	p.refused(mimei.ErrSession, "Get", db, "k")
	p.refused(mimei.ErrSession, "MMOpen", sid, mid, "cur")
	db = p.text("MMOpen", again["sid"], mid, "cur")
	p.is(nil, "Get", db, "k") // the transaction was rolled back
	p.do("MMClose", db)
	p.refused(mimei.ErrSession, "MMClose", db)
}

func TestMedia(t *testing.T) {
	p := start(t)
	anna, annaID := p.user("anna")
	bert, bertID := p.user("bert")
	mid := p.text("MMCreate", anna, "app", "ext", "mark", 2, 0)
	if len(mid) != 27 {
		t.Errorf("mid %q", mid)
	}
	p.is(mid, "MMCreate", anna, "app", "ext", "mark", 2, 0x07276705) // the same, unchanged
	p.refused(mimei.ErrType, "MMCreate", anna, "app", "ext", "mark", 3, 0)
	p.refused(mimei.ErrArg, "MMCreate", anna, "", "", "", 9, 0)
	if other := p.text("MMCreate", bert, "app", "ext", "mark", 2, 0); other == mid {
		t.Error("two users got one medium")
	}
	first := p.text("MMCreate", anna, "", "", "{{auto}}", 2, 0)
	if second := p.text("MMCreate", anna, "", "", "{{auto}}", 2, 0); second == first {
		t.Error("two automatic marks are the same")
	}
	info := p.do("GetVar", anna, "mminfo", mid).(map[string]any)
	if info["author"] != annaID || info["mark"] != "mark" || info["appType"] != "app" || info["ext"] != "ext" || info["dataType"] != "db" {
		t.Errorf("mminfo: %v", info)
	}
	p.refused(mimei.ErrArg, "GetVar", anna, "nonsense")

	// Rights count at once, also for handles that are open.
	p.refused(mimei.ErrNotExist, "MMOpen", bert, mid, "cur") // as if it were not there
	p.refused(mimei.ErrNotExist, "MMOpen", bert, strings.Repeat("A", 27), "cur")
	p.do("MMSetRight", anna, mid, bertID, 5)
	his := p.text("MMOpen", bert, mid, "cur")
	p.is(nil, "Get", his, "k")
	p.refused(mimei.ErrRight, "Set", his, "k", 1)
	p.refused(mimei.ErrRight, "MMBackup", his, "", "")
	p.refused(mimei.ErrRight, "MMSetRight", bert, mid, bertID, 0x7f)
	p.do("MMSetRight", anna, mid, bertID, 7)
	p.do("Set", his, "k", 1)
	p.is(map[string]any{"": int64(0x6700), bertID: int64(7)}, "GetVar", anna, "mmrights", mid)
	p.is(int64(7), "MMGetRight", anna, mid, bertID)
	p.do("MMSetRight", anna, mid, bertID, 0)
	p.refused(mimei.ErrNotExist, "Get", his, "k")
	p.refused(mimei.ErrArg, "MMSetRight", anna, mid, "", 5) // she would lose it
	p.do("MMSetRight", anna, mid, "", 0x07276705)
	p.is(int64(1), "Get", p.text("MMOpen", "", mid, ""), "k") // a guest
	p.refused(mimei.ErrRight, "Set", p.text("MMOpen", "", mid, ""), "k", 2)

	if got := p.do("MMList", bert, "").([]any); len(got) != 2 || !slices.Contains(got, any(mid)) {
		t.Errorf("bert sees %v", got)
	}
	p.refused(mimei.ErrRight, "MMDelete", bert, mid)
	p.do("MMDelete", anna, mid)
	p.refused(mimei.ErrNotExist, "MMOpen", anna, mid, "")
}

// Versions, with all that their users have had trouble with elsewhere.
func TestVersions(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	mid := p.text("MMCreate", sid, "", "", "v", 2, 0)
	db := p.text("MMOpen", sid, mid, "cur")
	for _, ver := range []string{"last", "release", "1"} {
		p.refused(mimei.ErrVersion, "MMOpen", sid, mid, ver)
	}
	p.is("1", "MMBackup", sid, mid, "empty") // an empty one
	p.do("Set", db, "k", "two")
	p.is("2", "MMBackup", db, "", "by the handle")
	p.do("Set", db, "k", "three")
	p.is("3", "MMBackup", db, mid, "")
	two, last := p.text("MMOpen", sid, mid, "2"), p.text("MMOpen", sid, mid, "last")
	p.refused(mimei.ErrReadOnly, "Set", two, "k", "x")
	p.refused(mimei.ErrReadOnly, "Begin", two, 0)
	p.is("3", "MMBackup", sid, mid, "", "ifchanged=true")
	p.refused(mimei.ErrArg, "MMBackup", sid, mid, "", "nonsense")

	// A restore leaves the numbers alone, and backups go on.
	p.do("Begin", db, 10)
	p.do("Set", db, "k", "lost")
	p.do("MMRestore", sid, mid, "2")
	p.refused(mimei.ErrConflict, "Commit", db)
	p.is("two", "Get", db, "k")
	p.refused(mimei.ErrVersion, "MMRestore", sid, mid, "9")
	p.do("Set", db, "k", "four")
	p.is("4", "MMBackup", sid, mid, "")
	p.is("three", "Get", last, "k") // a handle stays with its version
	p.is("four", "Get", p.text("MMOpen", sid, mid, "last"), "k")

	p.is("2", "MMRelease", sid, mid, "2")
	p.is("two", "Get", p.text("MMOpen", sid, mid, "release"), "k")
	p.refused(mimei.ErrReleased, "MMDelVers", sid, mid, "1", "2")
	p.refused(mimei.ErrArg, "MMDelVers", sid, mid)
	p.is(int64(2), "MMDelVers", sid, mid, "4", "4", "1", "99")
	p.is("three", "Get", p.text("MMOpen", sid, mid, "last"), "k")
	p.do("Set", db, "k", "gone")
	p.is(int64(0), "MMDelVers", sid, mid, "cur")
	p.is("three", "Get", db, "k")
	p.is("5", "MMBackup", sid, mid, "") // a number is never used again
	p.is("5", "MMRelease", sid, mid, "")
	p.is("6", "MMRelease", sid, mid, "cur")
	p.is(int64(3), "MMDelVers", sid, mid, "2", "3", "5")
	p.is("two", "Get", two, "k") // readable until it is closed
	p.refused(mimei.ErrVersion, "MMOpen", sid, mid, "2")
	var vers []any
	for _, v := range p.do("GetVar", sid, "mmversions", mid).([]any) {
		vers = append(vers, v.(map[string]any)["ver"])
	}
	if !reflect.DeepEqual(vers, []any{"6"}) {
		t.Errorf("versions %v", vers)
	}

	// Digests tell contents, not history.
	sum := p.text("MMSum", sid, mid, "cur", "")
	p.do("Hset", db, "h", "f", 1)
	if p.text("MMSum", sid, mid, "cur", "") == sum {
		t.Error("the digest missed a change")
	}
	p.is([]any{map[string]any{"type": "hash", "name": "h", "old": false, "new": true}}, "MMDiff", sid, mid, "6", "cur")
	p.do("Hdel", db, "h", "f")
	p.is(sum, "MMSum", sid, mid, "", "")
	p.is(sum, "MMSum", sid, mid, "6", "")
	p.do("Flush", db)
	p.is("7", "MMBackup", sid, mid, "cleared")
	p.is(p.text("MMSum", sid, mid, "7", ""), "MMSum", sid, mid, "cur", "")

	clone := p.text("MMClone", sid, mid, "6", "copy")
	p.is("three", "Get", p.text("MMOpen", sid, clone, "cur"), "k")
	p.refused(mimei.ErrExist, "MMClone", sid, mid, "6", "copy")
	p.is("1", "MMBackup", sid, clone, "")

	p.again()
	sid = p.do("Login", "anna", "secret").(map[string]any)["sid"].(string)
	p.is("8", "MMBackup", sid, mid, "")
	p.is("three", "Get", p.text("MMOpen", sid, mid, "release"), "k")
}

func TestReferences(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	a, b := p.text("MMCreate", sid, "", "", "a", 2, 0), p.text("MMCreate", sid, "", "", "b", 2, 0)
	p.is(int64(2), "MMAddRef", sid, a, b, b, strings.Repeat("A", 27))
	p.refused(mimei.ErrNotExist, "MMAddRef", sid, a, "nonsense")
	p.refused(mimei.ErrVersion, "MMAddRef", sid, a, b+":1")
	p.is(map[string]any{b: int64(2)}, "MMGetRef", sid, a)
	p.is("1", "MMBackup", sid, a, "", "delref=true")
	p.is(map[string]any{}, "MMGetRef", sid, a)
	p.is(map[string]any{b: int64(2)}, "MMGetRef", sid, a, "last")
	p.refused(mimei.ErrReferenced, "MMDelete", sid, b) // a version needs it
	p.do("MMRestore", sid, a, "1")
	p.is(int64(1), "MMDelRef", sid, a, b, "nonsense")
	p.is(map[string]any{"cur": map[string]any{b: int64(1)}, "1": map[string]any{b: int64(2)}}, "MMGetRefs", sid, a)
	p.is(int64(1), "MMDelVers", sid, a, "1")
	p.refused(mimei.ErrReferenced, "MMDelete", sid, b)
	p.is(int64(1), "MMDelRef", sid, a, b)
	p.do("MMDelete", sid, b)
}

func TestTransactions(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	mid, other := p.text("MMCreate", sid, "", "", "a", 2, 0), p.text("MMCreate", sid, "", "", "b", 2, 0)
	x, y, z := p.text("MMOpen", sid, mid, ""), p.text("MMOpen", sid, mid, ""), p.text("MMOpen", sid, other, "")
	p.do("Set", x, "n", 1)

	p.do("Begin", x, 0)
	p.is(int64(2), "Incr", x, "n")
	p.is(int64(1), "Get", y, "n") // nobody sees it yet
	p.do("Set", z, "n", 5)        // another database is no conflict
	p.do("Set", y, "m", 5)        // nor another key
	p.is("1", "MMBackup", sid, mid, "")
	p.do("Commit", x)
	p.is(int64(2), "Get", y, "n")
	p.is(int64(1), "Get", p.text("MMOpen", sid, mid, "1"), "n") // not committed then

	p.do("Begin", x, 0)
	p.is(int64(3), "Incr", x, "n")
	p.do("Set", y, "n", 9)
	p.refused(mimei.ErrConflict, "Commit", x)
	p.is(int64(9), "Get", x, "n")
	p.is(int64(10), "Incr", x, "n") // the database goes on after a conflict

	p.do("Begin", x, 1)
	p.do("Set", x, "n", 0)
	deadline := time.Now().Add(time.Minute)
	for {
		_, err := p.post("Get", x, "n")
		if errors.Is(err, mimei.ErrTxTimeout) {
			break
		}
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("no timeout: %v", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
	p.is(int64(10), "Get", x, "n") // told once, rolled back
	p.refused(mimei.ErrTx, "Commit", x)

	// No update is lost among many.
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			h := p.text("MMOpen", sid, mid, "")
			for done := 0; done < 5; {
				p.do("Begin", h, 0)
				n := p.do("Get", h, "n").(int64)
				p.do("Set", h, "n", n+1)
				if _, err := p.post("Commit", h); err == nil {
					done++
				} else if !errors.Is(err, mimei.ErrConflict) {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	p.is(int64(30), "Get", x, "n")
}
