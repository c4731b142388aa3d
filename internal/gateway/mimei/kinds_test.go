package mimei_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// The calls on databases that change nothing, with arguments for what fillDB puts in.
var dbReads = [][]any{
	{"Get", "s"}, {"Mget", "s", "no"}, {"Strlen", "s"}, {"Getrange", "s", 0, 1}, {"Exists", "s"}, {"TTL", "s"},
	{"Hget", "h", "f"}, {"Hmget", "h", "f", "no"}, {"Hgetall", "h"}, {"Hkeys", "h"}, {"Hlen", "h"}, {"Hscan", "h", "", "", -1, true}, {"Hrevscan", "h", "", "", 0, true}, {"Hexists", "h"}, {"Httl", "h"},
	{"Lrange", "l", 0, -1}, {"Lindex", "l", 0}, {"Llen", "l"}, {"Lpos", "l", 1}, {"Lexists", "l"}, {"Lttl", "l"},
	{"Scard", "m"}, {"Smembers", "m"}, {"Sismember", "m", "1"}, {"Sdiff", "m", "no"}, {"Sinter", "m", "m"}, {"Sunion", "m", "no"}, {"Srandmember", "m", 99},
	{"Sscan", "m", "", "", 0, true}, {"Srevscan", "m", "", "", 0, true}, {"Sexists", "m"}, {"Sttl", "m"},
	{"Zcard", "z"}, {"Zcount", "z", 0, 99}, {"Zscore", "z", "a"}, {"Zrank", "z", "a"}, {"Zrevrank", "z", "a"}, {"Zrange", "z", 0, -1}, {"Zrevrange", "z", 0, -1},
	{"Zrangebyscore", "z", 0, 99, 0, -1}, {"Zrevrangebyscore", "z", 0, 99, 0, -1}, {"Zexists", "z"}, {"Zttl", "z"},
	{"Scan", "", "", -1, true, 0}, {"RevScan", "", "", -1, true, 2}, {"DBSize"}, {"DBStat"}, {"GetLastSeq"}, {"CheckIntegrity", 0, "", false}, {"TxStatus", "none"},
}

// Those that change something.
var dbWrites = [][]any{
	{"Begin", 0}, {"Set", "s", 1}, {"Mset", "s", 1}, {"Del", "s"}, {"Incr", "n"}, {"IncrBy", "n", 2}, {"Append", "s", "x"}, {"Expire", "s", 9}, {"Persist", "s"}, {"Flush"},
	{"Hset", "h", "f", 1}, {"Hmset", "h", map[string]any{"field": "f", "value": 1}}, {"Hdel", "h", "f"}, {"HincrBy", "h", "n", 1}, {"Hclear", "h"}, {"Hmclear", "h"}, {"Hexpire", "h", 9}, {"Hpersist", "h"},
	{"Lpush", "l", 1}, {"Rpush", "l", 1}, {"Lpop", "l"}, {"Rpop", "l"}, {"Lset", "l", 0, 1}, {"Ltrim", "l", 0, 0}, {"Lrem", "l", 0, 1}, {"Linsert", "l", true, 1, 2}, {"Lmove", "l", "l", "left", "right"},
	{"Blpop", 1, "l"}, {"Brpop", 1, "l"}, {"Lclear", "l"}, {"Lmclear", "l"}, {"Lexpire", "l", 9}, {"Lpersist", "l"},
	{"Sadd", "m", "x"}, {"Srem", "m", "x"}, {"Smove", "m", "t", "1"}, {"Spop", "m", 1}, {"Sdiffstore", "t", "m"}, {"Sinterstore", "t", "m"}, {"Sunionstore", "t", "m"},
	{"Sclear", "m"}, {"Smclear", "m"}, {"Sexpire", "m", 9}, {"Spersist", "m"},
	{"Zadd", "z", map[string]any{"score": 1, "member": "x"}}, {"Zaddwithseq", "z", "x"}, {"Zrem", "z", "a"}, {"ZincrBy", "z", 1, "a"}, {"Zremrangebyscore", "z", 0, 9}, {"Zremrangebyrank", "z", 0, 9},
	{"Zclear", "z"}, {"Zmclear", "z"}, {"Zexpire", "z", 9}, {"Zpersist", "z"},
}

func fillDB(p *place, h string, n int) {
	p.do("Set", h, "s", fmt.Sprint("state ", n))
	p.do("Rpush", h, "l", n)
	p.do("Hset", h, "h", "f", n)
	p.do("Hset", h, "h", fmt.Sprint(n), n)
	p.do("Sadd", h, "m", fmt.Sprint(n))
	p.do("Zadd", h, "z", map[string]any{"score": n, "member": "a"}, map[string]any{"score": n, "member": fmt.Sprint(n)})
}

// The same for file systems. The first argument is a handle of a file, of a directory, or
// a file system.
var fileReads = [][]any{
	{"MFGetData", "file", 0, -1}, {"MFGetSize", "file"}, {"MFStat", "file"}, {"MFGetMimeType", "file"}, {"MFGetObject", "file"}, {"MFSync", "file"}, {"MFReaddir", "dir", -1},
	{"MFIsExist", "dir", "/d/2"}, {"FSFind", "fs", "/d/2/x"}, {"FSStat", "fs", "/d/f"}, {"FSReadDir", "fs", "/d", "", 0}, {"FSTotals", "fs", "/"}, {"FSWatch", "dir", 1},
}

var fileWrites = [][]any{
	{"MFSetData", "file", "x", 0}, {"MFTruncate", "file", 1}, {"MFSetObject", "file", "x"}, {"FSMkDir", "fs", "/new"}, {"FSMkDirAll", "fs", "/new"}, {"FSRename", "fs", "/d/f", "/g"},
	{"FSRemove", "fs", "/d/f"}, {"FSRemoveAll", "fs", "/d"}, {"FSChmod", "fs", "/d/f", 0o600}, {"FSUtimes", "fs", "/d/f", "2024-05-06T07:08:09Z"}, {"FSSetMime", "fs", "/d/f", "x/y"}, {"FSCopy", "dir", "/new", "/d/f", ""},
}

// Every call on data reads what a version had when it was cur, by each of the version's
// names, and changes none. A new call has to be in one of the lists.
func TestVersionsOfEveryKind(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	names := p.do("GetVar", sid, "calls").([]any)
	for _, name := range names {
		name := name.(string)
		has := func(lists ...[][]any) bool {
			return slices.ContainsFunc(slices.Concat(lists...), func(c []any) bool { return c[0] == name })
		}
		if !has(dbReads, dbWrites, fileReads, fileWrites) && !slices.Contains(strings.Fields(notOnData), name) {
			t.Errorf("%s is in no list of this test", name)
		}
	}
	t.Run("databases", func(t *testing.T) {
		mid := p.text("MMCreate", sid, "", "", "kinds", 2, 0)
		h := p.text("MMOpen", sid, mid, "")
		versions(t, p, sid, mid, func(n int) { fillDB(p, h, n) }, dbReads, dbWrites, func(ver, _ string) []any { return []any{p.text("MMOpen", sid, mid, ver)} })
	})
	t.Run("files", func(t *testing.T) {
		mid := p.text("MMCreate", sid, "", "", "tree kinds", 3, 0)
		fill := func(n int) {
			p.do("FSMkDirAll", sid, mid, fmt.Sprint("/d/", n))
			p.do("MFSetData", p.text("MFOpenByPath", sid, mid, "/d/f", 0x42), fmt.Sprint("state ", n), -1)
		}
		versions(t, p, sid, mid, fill, fileReads, fileWrites, func(ver, what string) []any {
			flag := 0
			if ver == "" {
				flag = 2
			}
			switch what {
			case "file":
				return []any{p.text("MFOpenByPath", sid, mid+":"+ver, "/d/f", flag)}
			case "dir":
				return []any{p.text("MFOpenByPath", sid, mid+":"+ver, "/d", 0)}
			}
			return []any{sid, mid + ":" + ver}
		})
	})
}

// notOnData are the calls on sessions, media and versions.
const notOnData = `Login LoginWithPPT Logout Register SetUserInfo SessionInfo SignPPT RequestService GrantService GetVar GetVarByContext
MMCreate MMOpen MMOpenUrl MMClose MMList MMDelete MMClone MMSetRight MMGetRight MMSum MMDiff MMClean MiMeiPublish MiMeiFindProvs
MMBackup MMRelease MMRestore MMDelVers MMSync MMPublish MMProvide MMUnprovide MMExport MMImport MMGetAppDataID MMCreateAppData MMOpenAppData
MMAddRef MMDelRef MMGetRef MMGetRefs MFOpenByPath MFOpenTempFile MFTemp2MacFile MFTemp2Ipfs MFSetCid MFOpenMacFile MFClose Commit Rollback`

// versions makes three states and reads them by all names.
func versions(t *testing.T, p *place, sid, mid string, fill func(n int), reads, writes [][]any, open func(ver, what string) []any) {
	q := *p
	q.t, p = t, &q
	what := func(call []any) (string, []any) {
		if len(call) > 1 {
			if s, ok := call[1].(string); ok && slices.Contains([]string{"file", "dir", "fs"}, s) {
				return s, call[2:]
			}
		}
		return "", call[1:]
	}
	look := func(ver string) (out []any) {
		for _, call := range reads {
			kind, args := what(call)
			x, err := p.post(call[0].(string), append(open(ver, kind), args...)...)
			if err != nil {
				t.Errorf("%v of version %q: %v", call, ver, err)
			}
			out = append(out, x)
		}
		return out
	}
	var states [3][]any
	for n := range states {
		fill(n)
		states[n] = look("")
		if n < 2 {
			p.is(fmt.Sprint(n+1), "MMBackup", sid, mid, "")
		}
	}
	p.is("1", "MMRelease", sid, mid, "1")
	for ver, want := range map[string][]any{"1": states[0], "release": states[0], "2": states[1], "last": states[1], "cur": states[2], "": states[2]} {
		for i, got := range look(ver) {
			if !reflect.DeepEqual(got, want[i]) {
				t.Errorf("%v of version %q: %v, it was %v", reads[i], ver, got, want[i])
			}
		}
	}
	for _, ver := range []string{"1", "release", "last"} {
		for _, call := range writes {
			kind, args := what(call)
			if x, err := p.post(call[0].(string), append(open(ver, kind), args...)...); !errors.Is(err, mimei.ErrReadOnly) {
				t.Errorf("%v of version %q: %v, %v", call, ver, x, err)
			}
		}
	}
	for _, call := range writes { // they are what they should be, on cur
		if call[0] == "Begin" || call[0] == "Blpop" || call[0] == "Brpop" {
			continue
		}
		fill(7)
		kind, args := what(call)
		if _, err := p.post(call[0].(string), append(open("", kind), args...)...); err != nil {
			t.Errorf("%v of cur: %v", call, err)
		}
		if kind != "" {
			p.do("MMRestore", sid, mid, "1")
		}
	}
}

// No call takes a session or handle that never was.
func TestUnknownSessions(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	p.user("anna")
	c := p.client()
	other := map[string]mimei.Code{"Login": mimei.ErrAuth, "LoginWithPPT": mimei.ErrAuth, "RequestService": mimei.ErrAuth, "Register": mimei.ErrArg, "FSCopy": mimei.ErrNotExist}
	for _, name := range p.do("GetVar", "", "calls").([]any) {
		name := name.(string)
		m := reflect.TypeFor[*mimei.Client]()
		f, ok := m.MethodByName(name)
		if !ok {
			t.Errorf("the Go client has no %s", name)
			continue
		}
		args := []any{strings.Repeat("0", 40)}
		for i := 2; i < f.Type.NumIn(); i++ {
			in := f.Type.In(i)
			if f.Type.IsVariadic() && i == f.Type.NumIn()-1 {
				in = in.Elem()
			}
			x := reflect.New(in).Elem()
			if in.Kind() == reflect.String {
				x.SetString("left") // what Lmove takes
			}
			plain, err := value.Plain(x.Interface())
			if err != nil {
				t.Fatal(err)
			}
			if in.Kind() == reflect.Interface {
				plain = int64(1)
			}
			args = append(args, plain)
		}
		want, ok := other[name]
		if !ok {
			want = mimei.ErrSession
		}
		_, err := c.Call(name, args...)
		tried.note(name, "Go", err)
		if !errors.Is(err, want) && (ok || !errors.Is(err, mimei.ErrArg) || len(args) == 1) {
			t.Errorf("%s%v: %v, want %v", name, args, err, want)
		}
	}
}
