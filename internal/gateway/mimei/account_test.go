package mimei_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// Administrators say who may make media, and how many.
func TestServices(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, annaID := p.user("anna")
	bert, _ := p.user("bert")
	root := p.root()
	for range 2 {
		p.do("SetUserInfo", anna, map[string]any{"Nick": "Anna", "age": 33})
		p.do("SetUserInfo", anna, map[string]any{"age": nil})
	}
	p.is(map[string]any{"Nick": "Anna"}, "GetVar", bert, "userinfo", annaID)
	p.is(map[string]any{}, "GetVar", bert, "userinfo")
	p.refused(mimei.ErrRight, "GetVar", "", "userinfo", annaID)
	p.refused(mimei.ErrArg, "SetUserInfo", anna, map[string]any{"password": "x"})
	p.refused(mimei.ErrTooLarge, "SetUserInfo", anna, map[string]any{"x": strings.Repeat("x", 65<<10)})

	p.refused(mimei.ErrRight, "GrantService", anna, "", "mimei", map[string]string{"create": "true"})
	p.refused(mimei.ErrArg, "GrantService", root, "", "nonsense", map[string]string{"create": "true"})
	p.refused(mimei.ErrArg, "GrantService", root, "", "mimei", map[string]string{"make": "true"})
	p.refused(mimei.ErrArg, "GrantService", root, "", "mimei", map[string]string{"media": "many"})
	p.refused(mimei.ErrArg, "GrantService", root, "anna", "mimei", map[string]string{"media": "1"})
	p.do("GrantService", root, "", "mimei", map[string]string{"create": "false"})
	p.do("GrantService", root, annaID, "mimei", map[string]string{"media": "1"})
	p.refused(mimei.ErrRight, "MMCreate", bert, "", "", "x", 2, 0)
	mid := p.text("MMCreate", anna, "", "", "x", 2, 0x07276705)
	p.is(mid, "MMCreate", anna, "", "", "x", 2, 0) // it is there
	p.refused(mimei.ErrQuota, "MMCreate", anna, "", "", "y", 2, 0)
	p.is("1", "MMBackup", anna, mid, "")
	p.refused(mimei.ErrRight, "MMClone", bert, mid, "1", "copy")
	terms := p.do("RequestService", p.text("SignPPT", anna, nil, 1)).(map[string]any)
	if want := map[string]any{"create": "true", "media": "1", "uid": annaID}; !reflect.DeepEqual(terms["mimei"], want) {
		t.Errorf("terms: %v", terms)
	}
	p.do("GrantService", root, "", "mimei", nil)
	p.do("MMCreate", bert, "", "", "x", 2, 0)
	for range 2 {
		p.do("RequestService", p.text("SignPPT", bert, nil, 1))
	}
}

// Calls that other tests make seldom, by both doors.
func TestBothDoors(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	root := p.root().(string)
	for how, do := range map[string]door{"http": p.http, "go": p.typed} {
		is := func(want any, name string, args ...any) (got any) {
			t.Helper()
			got, err := do(name, args...)
			if err != nil || want != any("whatever") && !reflect.DeepEqual(got, want) {
				t.Errorf("%s: %s%v: %v, %v, want %v", how, name, args, got, err, want)
			}
			return got
		}
		uid := is("whatever", "Register", how, "secret", "", root)
		sid := p.do("Login", how, "secret").(map[string]any)["sid"].(string)
		again := is("whatever", "LoginWithPPT", p.text("SignPPT", sid, nil, 1)).(map[string]any)
		if again["uid"] != uid {
			t.Errorf("%s: %v logged in as %v", how, uid, again)
		}
		is("test", "GetVarByContext", sid, "ver")
		is(map[string]any{}, "GetVarByContext", sid, "userinfo", map[string]any{"arg0": uid})

		db, tree := p.text("MMCreate", sid, "", "", "d", 2, 0), p.text("MMCreate", sid, "", "", "t", 3, 0)
		h := p.text("MMOpen", sid, db, "")
		for _, kind := range []string{"L", "S", "Z"} {
			is(false, kind+"expire", h, "k", 100)
			is(false, kind+"persist", h, "k")
		}
		seq := is("whatever", "Zaddwithseq", h, "z", "a", "b")
		p.is([]any{map[string]any{"member": "a", "score": seq}, map[string]any{"member": "b", "score": seq}}, "Zrange", h, "z", 0, -1)
		p.is("1", "MMBackup", sid, db, "")
		clone := is("whatever", "MMClone", sid, db, "1", "copy")
		is(int64(0x67), "MMGetRight", sid, db, uid)
		if got := is("whatever", "MMList", sid, db[:5]).([]any); !reflect.DeepEqual(got, []any{db}) {
			t.Errorf("%s: media %v, clone %v", how, got, clone)
		}
		p.do("MMCreateAppData", sid, db, "User", "", "", 0)
		is("whatever", "MMOpenAppData", sid, db, "User", "", "", "")
		is(nil, "MMClose", h)

		p.do("FSMkDir", sid, tree, "/d")
		is(nil, "FSChmod", sid, tree, "/d", 0o700)
		is(nil, "FSUtimes", sid, tree, "/d", "2024-05-06T07:08:09Z")
		if got := p.do("FSStat", sid, tree, "/d").(map[string]any); got["fMode"] != int64(0o700|1<<31) || got["fModTime"] != time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC) {
			t.Errorf("%s: %v", how, got)
		}
		is(nil, "Logout", sid, "bye")
	}
}

// The data of applications are found by who knows the application.
func TestAppData(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, annaID := p.user("anna")
	bert, bertID := p.user("bert")
	app := p.text("MMCreate", anna, "", "app", "notes", 3, 0x07276705)
	for _, tp := range []string{"User", "_AppData_User"} {
		mine := p.text("MMCreateAppData", bert, app, tp, "", "", 0)
		p.is(mine, "MMGetAppDataID", anna, app, tp, bertID, "")
		p.is(mine, "GetVar", anna, "appdata", bertID, app, "_AppData_User")
		h := p.text("MMOpenAppData", bert, app, tp, "", "cur", "")
		p.do("Set", h, "k", tp)
		p.refused(mimei.ErrNotExist, "MMOpenAppData", anna, app, tp, bertID, "cur", "")
		if other := p.text("MMGetAppDataID", anna, app, tp, "", ""); other == mine {
			t.Error("two users have the same data")
		}
	}
	p.refused(mimei.ErrRight, "MMCreateAppData", bert, app, "App", "", "", 0)
	shared := p.text("MMCreateAppData", anna, app, "App", "", "", 0x07276705)
	p.is(shared, "MMGetAppDataID", "", app, "App", "", "")
	p.do("MMOpenAppData", "", app, "App", annaID, "", "")
	p.refused(mimei.ErrRight, "MMCreateAppData", anna, app, "Node", "", "", 0)
	p.do("MMCreateAppData", p.root(), app, "Node", "", "", 0)
	p.refused(mimei.ErrArg, "MMGetAppDataID", anna, app, "Planet", "", "")
	p.refused(mimei.ErrArg, "MMGetAppDataID", anna, "", "User", "", "")
	p.refused(mimei.ErrRight, "MMGetAppDataID", "", app, "User", "", "")
}

// What is at the edges of calls on media and files.
func TestEdges(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	tree, db := p.text("MMCreate", sid, "", "", "t", 3, 0), p.text("MMCreate", sid, "", "", "d", 2, 0)

	// Opening by address.
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/a b", 0x42), "text", 0)
	p.is("1", "MMBackup", sid, tree, "")
	for _, url := range []string{"mm://" + tree + "/a b", "mm://" + tree + ":1/a b"} {
		p.is([]byte("text"), "MFGetData", p.text("MMOpenUrl", sid, url), 0, -1)
	}
	p.do("MMOpenUrl", sid, "mm://"+db)
	p.refused(mimei.ErrArg, "MMOpenUrl", sid, "http://"+db)
	p.refused(mimei.ErrType, "MMOpenUrl", sid, "mm://"+db+"/a")

	// Versions.
	p.refused(mimei.ErrTooLarge, "MMBackup", sid, tree, strings.Repeat("m", 4097))
	p.do("MMRestore", sid, tree, "cur")
	p.do("FSRemove", sid, tree, "/a b")
	p.do("MMRestore", sid, tree, "1", "backup=true")
	p.refused(mimei.ErrNotExist, "MFOpenByPath", sid, tree+":2", "/a b", 0)
	p.refused(mimei.ErrArg, "MMRestore", sid, tree, "1", "nonsense")
	p.do("MMAddRef", sid, tree, db)
	p.refused(mimei.ErrReferenced, "MMDelete", sid, db)
	p.do("MMDelete", sid, db, "force=true")

	// A key that is to end does not end in a version.
	brief := p.text("MMCreate", sid, "", "", "brief", 2, 0)
	h := p.text("MMOpen", sid, brief, "")
	p.do("Set", h, "k", "v")
	p.is(true, "Expire", h, "k", 5)
	p.is("1", "MMBackup", sid, brief, "")
	for deadline := time.Now().Add(30 * time.Second); p.do("Exists", h, "k") == true; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the key does not end")
		}
	}
	p.is("v", "Get", p.text("MMOpen", sid, brief, "1"), "k")

	// Files.
	f := p.text("MFOpenByPath", sid, tree, "/f", 0x42)
	p.do("MFSetData", f, "0123456789", 0)
	add := p.text("MFOpenByPath", sid, tree, "/f", 0x402)
	p.do("MFSetData", add, "ab", 0) // at the end, whatever is said
	p.is([]byte("789ab"), "MFGetData", f, -6, 5)
	p.do("MFOpenByPath", sid, tree, "/f", 0x202)
	p.is(int64(0), "MFGetSize", f)
	p.refused(mimei.ErrRange, "MFSetData", f, "x", -3)
	p.do("MFTruncate", f, 300<<20)
	p.refused(mimei.ErrTooLarge, "MFGetData", f, 0, -1)
	p.is([]byte{0, 0}, "MFGetData", f, -3, 9)
	p.do("MFTruncate", f, 0)
	p.do("FSRemove", sid, tree, "/f")
	p.do("MFSetData", f, "gone", 0) // open files stay
	p.is([]byte("gone"), "MFGetData", f, 0, -1)
	p.refused(mimei.ErrNotExist, "FSStat", sid, tree, "/f")
	p.refused(mimei.ErrArg, "MFTemp2MacFile", f, "")
	p.refused(mimei.ErrTooLarge, "FSMkDir", sid, tree, "/"+strings.Repeat("n", 256))
	p.refused(mimei.ErrTooLarge, "FSMkDir", sid, tree, strings.Repeat("/n", 2049))
	p.refused(mimei.ErrArg, "FSMkDir", sid, tree, "/a/../..")
	p.refused(mimei.ErrArg, "FSChmod", sid, tree, "/a b", 0o7777)
	tmp := p.text("MFOpenTempFile", sid)
	p.do("MFSetData", tmp, "mac", 0)
	mac := p.text("MFTemp2MacFile", tmp, tree)
	root := p.text("MMOpen", sid, tree, "")
	photos := p.text("MMCreate", sid, "", "", "photos", 3, 0)
	p.do("FSMkDirAll", sid, photos, "/2024/may")
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/photos.mmfs", 0x42), photos, 0)
	p.is(map[string]any{"fsid": photos, "fullName": "/2024/may", "left": "x"}, "FSFind", sid, tree, "/photos.mmfs/2024/may/x")
	p.is(map[string]any{"fsid": tree, "fullName": "/photos.mmfs", "left": ""}, "FSFind", sid, tree, "/photos.mmfs")
	p.do("FSRemove", sid, tree, "/photos.mmfs")
	p.do("FSCopy", root, "/from-mac", mac, "")
	p.do("FSCopy", root, "/from-other", "mm://"+tree+":1/a b", "")
	p.is([]byte("mac"), "MFGetData", p.text("MFOpenByPath", sid, tree, "/from-mac", 0), 0, -1)
	p.is([]byte("text"), "MFGetData", p.text("MFOpenByPath", sid, tree, "/from-other", 0), 0, -1)
	p.is(map[string]any{"size": int64(11), "bytes": int64(1536), "files": int64(3), "dirs": int64(0)}, "FSTotals", sid, tree, "/")

	// Who watches a directory is told of names, and waits in vain for others.
	p.do("FSMkDir", sid, tree, "/d")
	watched := p.text("MFOpenByPath", sid, tree, "/d", 0)
	p.is([]any{}, "FSWatch", watched, 9)
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/d/new", 0x42), "x", 0)
	if got := p.do("FSWatch", watched, 9).([]any); !reflect.DeepEqual(got, []any{"new"}) && !reflect.DeepEqual(got, []any{"", "new"}) {
		t.Errorf("watched: %v", got)
	}
	for {
		p.do("FSSetMime", sid, tree, "/from-mac", "x/y")
		if got := p.do("FSWatch", watched, 1).([]any); len(got) == 0 {
			break
		}
	}
	p.refused(mimei.ErrArg, "FSWatch", watched, 101)
	p.is(nil, "Blpop", h, 1, "nothing")
	waiting := make(chan any)
	go func() { waiting <- p.do("Brpop", h, 30, "no", "list") }()
	p.do("Rpush", h, "other", 1)
	p.do("Rpush", h, "list", 1, 2)
	if got := <-waiting; !reflect.DeepEqual(got, map[string]any{"key": "list", "value": int64(2)}) {
		t.Errorf("popped %v", got)
	}
	for _, name := range []string{"hostid", "nodeid", "nodes", "ver", "ca"} {
		if x := p.do("GetVar", "", name); x == nil || x == "" {
			t.Errorf("variable %s is %v", name, x)
		}
	}
	if got := p.do("GetVar", sid, "stat", tree).(map[string]any); len(got) != 2 {
		t.Errorf("stat: %v", got)
	}
}
