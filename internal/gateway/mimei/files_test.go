package mimei_test

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

func names(x any) (out []string) {
	for _, i := range x.([]any) {
		out = append(out, i.(map[string]any)["fName"].(string))
	}
	return out
}

func TestFiles(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	mid := p.text("MMCreate", sid, "", "mmtree", "photos", 1, 0)
	root := p.text("MMOpen", sid, mid, "cur")
	p.refused(mimei.ErrType, "Get", root, "k")
	p.refused(mimei.ErrNotExist, "MFOpenByPath", sid, mid, "/a.txt", 0)
	p.refused(mimei.ErrArg, "MFOpenByPath", sid, mid, "/a.txt", 0x1000)
	p.refused(mimei.ErrArg, "MFOpenByPath", sid, mid, "../a.txt", 0)
	p.refused(mimei.ErrNotExist, "MFOpenByPath", sid, mid, "/no/a.txt", 0x42)
	f := p.text("MFOpenByPath", sid, mid, "/a.txt", 0x42)
	p.refused(mimei.ErrExist, "MFOpenByPath", sid, mid, "/a.txt", 0xc2)

	p.is(int64(5), "MFSetData", f, []byte("hello"), 0)
	p.is(int64(6), "MFSetData", f, " world", -1)
	p.is(int64(0), "MFSetData", f, []byte{}, 3)
	p.is([]byte("hello world"), "MFGetData", f, 0, -1)
	p.is([]byte("ld"), "MFGetData", f, -3, 2)
	p.is([]byte{}, "MFGetData", f, 11, 5)
	p.is([]byte{}, "MFGetData", f, -1, -1)
	p.refused(mimei.ErrRange, "MFGetData", f, -13, 1)
	p.is(int64(1), "MFSetData", f, "!", 13)
	p.is([]byte("hello world\x00\x00!"), "MFGetData", f, 0, 100)
	p.do("MFTruncate", f, 5)
	p.refused(mimei.ErrArg, "MFTruncate", f, -1)
	p.is(int64(5), "MFGetSize", f)
	p.is("text/plain; charset=utf-8", "MFGetMimeType", f)
	if i := p.do("MFStat", f).(map[string]any); i["fName"] != "a.txt" || i["fSize"] != int64(5) || i["fIsDir"] != false {
		t.Errorf("stat: %v", i)
	}
	readOnly := p.text("MFOpenByPath", sid, mid, "/a.txt", 0)
	p.refused(mimei.ErrReadOnly, "MFSetData", readOnly, "x", 0)

	// Values.
	p.is([]byte("hello"), "MFGetObject", f)
	for _, x := range []any{"中文", map[string]any{"Key": []any{int64(1), 2.5, nil}}, int64(7), []byte("raw")} {
		p.do("MFSetObject", f, x)
		p.is(x, "MFGetObject", f)
	}
	p.do("MFSetData", f, "RAW", 0)
	p.is([]byte("RAW"), "MFGetObject", readOnly)
	p.do("MFTruncate", f, 0)
	p.is(nil, "MFGetObject", f)
	p.do("MFSetData", f, "one", 0)

	// Directories.
	p.do("FSMkDir", sid, mid, "/d")
	p.refused(mimei.ErrExist, "FSMkDir", sid, mid, "/d")
	p.refused(mimei.ErrNotExist, "FSMkDir", sid, mid, "/x/y")
	p.refused(mimei.ErrNotDir, "FSMkDir", sid, mid, "/a.txt/y")
	p.do("FSMkDirAll", root, "", "/d/e/f")
	p.do("FSMkDirAll", root, "", "/d/e/f")
	p.refused(mimei.ErrIsDir, "MFOpenByPath", sid, mid, "/d", 2)
	for _, name := range []string{"b", "a", "c"} {
		p.do("MFClose", p.text("MFOpenByPath", root, root, "/d/"+name, 0x42))
	}
	dir := p.text("MFOpenByPath", sid, mid, "/d", 0)
	if got := names(p.do("MFReaddir", dir, -1)); !slices.Equal(got, []string{"a", "b", "c", "e"}) {
		t.Errorf("directory: %v", got)
	}
	dir = p.text("MFOpenByPath", sid, mid, "/d", 0)
	for _, want := range [][]string{{"a", "b", "c"}, {"e"}, nil} {
		if got := names(p.do("MFReaddir", dir, 3)); !slices.Equal(got, want) {
			t.Errorf("page: %v, want %v", got, want)
		}
	}
	p.refused(mimei.ErrNotDir, "MFReaddir", f)
	p.is("inode/directory", "MFGetMimeType", dir)
	p.is(int64(0), "MFGetSize", dir)
	p.is(map[string]any{"fsid": mid, "fullName": "/d/e", "left": "no/way"}, "FSFind", sid, mid, "/d/./e/no/way")
	p.is(map[string]any{"fsid": mid, "fullName": "/d", "left": ""}, "FSFind", sid, mid, "d/")
	p.refused(mimei.ErrNotExist, "FSStat", sid, mid, "/no")
	p.is(true, "MFIsExist", root, "/d/a")
	p.is(false, "MFIsExist", root, "/d/no")

	// Names.
	p.do("FSRename", sid, mid, "/d/a", "/d/b")
	p.refused(mimei.ErrNotEmpty, "FSRename", sid, mid, "/d/e", "/d")
	p.refused(mimei.ErrArg, "FSRename", sid, mid, "/d", "/d/e/f/g")
	p.refused(mimei.ErrCrossFS, "FSRename", sid, mid, "/d", "mm://x/d")
	p.refused(mimei.ErrNotEmpty, "FSRemove", sid, mid, "/d")

	// Versions, and what they bring back.
	p.is("1", "MMBackup", root, "", "")
	p.do("MFSetData", f, "two", 0)
	p.is([]byte("two"), "MFGetData", readOnly, 0, -1)
	old := p.text("MMOpen", sid, mid, "1", "/a.txt")
	p.is([]byte("one"), "MFGetData", old, 0, -1)
	p.refused(mimei.ErrReadOnly, "MFSetData", old, "x", 0)
	p.refused(mimei.ErrReadOnly, "MFOpenByPath", sid, mid+":1", "/a.txt", 2)
	p.do("FSCopy", root, "/a.old", "/a.txt", "1")
	p.is([]byte("one"), "MFGetData", p.text("MFOpenByPath", sid, mid, "a.old", 0), 0, -1)
	p.do("FSCopy", sid2handle(p, sid, mid), "/copy", "/d", "")
	p.refused(mimei.ErrExist, "FSCopy", root, "/copy", "/d", "")
	p.refused(mimei.ErrArg, "FSCopy", root, "/d/d", "/d", "")
	if got := names(p.do("FSReadDir", sid, mid, "/copy", "b", 0)); !slices.Equal(got, []string{"c", "e"}) {
		t.Errorf("copy: %v", got)
	}
	if got := p.do("MMDiff", sid, mid, "1", "cur").([]any); len(got) != 3 {
		t.Errorf("difference: %v", got)
	}
	p.do("FSRemoveAll", sid, mid, "/copy")
	p.do("FSRemoveAll", sid, mid, "/copy")
	p.do("MMRestore", sid, mid, "last")
	p.is([]byte("one"), "MFGetData", f, 0, -1) // an open handle sees it
	p.refused(mimei.ErrNotExist, "FSStat", sid, mid, "/a.old")

	// A medium that is one file.
	file := p.text("MMCreate", sid, "", "txt", "note", 1, 0x07276705)
	h := p.text("MMOpen", sid, file, "cur")
	p.do("MFSetObject", h, "first")
	p.is("1", "MMBackup", h, "", "")
	p.do("MFSetObject", h, "second")
	p.is("first", "MFGetObject", p.text("MMOpen", sid, file, "last"))
	p.is("second", "MFGetObject", p.text("MMOpen", "", file, ""))

	p.again()
	sid = p.do("Login", "anna", "secret").(map[string]any)["sid"].(string)
	p.is([]byte("one"), "MFGetData", p.text("MFOpenByPath", sid, mid, "a.txt", 0), 0, -1)
	p.is("second", "MFGetObject", p.text("MMOpen", sid, file, ""))
}

func sid2handle(p *place, sid, mid string) string { return p.text("MMOpen", sid, mid, "") }

func TestMacFiles(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	bert, _ := p.user("bert")
	mid := p.text("MMCreate", sid, "", "", "m", 2, 0x07276705)
	p.refused(mimei.ErrRight, "MFOpenTempFile", "")
	data := bytes.Repeat([]byte("0123456789abcde\n"), 5<<20/32) // two and a half MiB
	put := func(sid, mid string) string {
		t.Helper()
		f := p.text("MFOpenTempFile", sid)
		for at := 0; at < len(data); at += 1 << 20 {
			p.do("MFSetData", f, data[at:min(at+1<<20, len(data))], at)
		}
		id := p.text("MFTemp2MacFile", f, mid)
		p.refused(mimei.ErrSession, "MFGetData", f, 0, 1)
		return id
	}
	id := put(sid, mid)
	if len(id) != 27 || put(sid, "") != id {
		t.Errorf("macid %s is not the same again", id)
	}
	p.is(map[string]any{id: int64(1)}, "MMGetRef", sid, mid)
	f := p.text("MFOpenMacFile", "", mid, id)
	p.is(int64(len(data)), "MFGetSize", f)
	p.is(data, "MFGetData", f, 0, -1)
	p.is(data[1<<20-3:1<<20+3], "MFGetData", f, 1<<20-3, 6)
	p.refused(mimei.ErrReadOnly, "MFSetData", f, "x", 0)
	if i := p.do("MFStat", f).(map[string]any); i["fID"] != id || i["fSize"] != int64(len(data)) {
		t.Errorf("stat: %v", i)
	}
	empty := p.text("MFTemp2MacFile", p.text("MFOpenTempFile", sid), "")
	p.is([]byte{}, "MFGetData", p.text("MFOpenMacFile", sid, "", empty), 0, -1)
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", bert, "", empty) // not his
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", sid, mid, empty) // not referred to
	p.is(int64(1), "MMAddRef", sid, mid, empty)
	p.do("MFOpenMacFile", bert, mid, empty)
	db := p.text("MMOpen", sid, mid, "")
	p.is(true, "MFIsExist", db, id)
	p.is(false, "MFIsExist", db, strings.Repeat("A", 27))

	// Browsers.
	get := func(path, part string) (*http.Response, string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.url(path), nil)
		if err != nil {
			t.Fatal(err)
		}
		if part != "" {
			r.Header.Set("Range", part)
		}
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil {
			t.Fatal(err)
		}
		return resp, string(text)
	}
	if resp, text := get("/mf?mmsid="+f, ""); resp.StatusCode != 200 || text != string(data) || resp.Header.Get("Content-Type") != "text/plain; charset=utf-8" {
		t.Errorf("/mf: %v, %d bytes", resp.Header, len(text))
	}
	if resp, text := get("/mf?mmsid="+f, "bytes=1048570-1048580"); resp.StatusCode != 206 || text != string(data[1048570:1048581]) {
		t.Errorf("/mf: %s %q", resp.Status, text)
	}
	tree := p.text("MMCreate", sid, "", "", "site", 3, 0x07276705)
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/a b.css", 0x42), "body{}", 0)
	p.is("1", "MMBackup", sid, tree, "")
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/a b.css", 2), "BODY{}", 0)
	if resp, text := get("/mm/"+tree+"/a%20b.css", ""); text != "BODY{}" || resp.Header.Get("Content-Type") != "text/css; charset=utf-8" {
		t.Errorf("/mm: %v %q", resp.Header, text)
	}
	if _, text := get("/mm/"+tree+":last/a%20b.css", ""); text != "body{}" {
		t.Errorf("/mm of a version: %q", text)
	}
	if resp, text := get("/mm/"+tree+"/", ""); resp.StatusCode != 200 || !strings.Contains(text, `"./a%20b.css"`) {
		t.Errorf("/mm of a directory: %s %q", resp.Status, text)
	}
	p.do("MFSetData", p.text("MFOpenByPath", sid, tree, "/index.html", 0x42), "<p>hi", 0)
	if _, text := get("/mm/"+tree+"/", ""); text != "<p>hi" {
		t.Errorf("/mm with a page: %q", text)
	}
	if resp, _ := get("/mm/"+tree+"/no", ""); resp.StatusCode != 404 {
		t.Errorf("/mm of nothing: %s", resp.Status)
	}
	if resp, text := get("/getvar?name=ver&nojson", ""); text != "test" {
		t.Errorf("/getvar: %s %q", resp.Status, text)
	}

	// What nothing refers to is deleted, the rest is not.
	lone := p.text("MFOpenTempFile", sid)
	p.do("MFSetData", lone, "lone", 0)
	lone = p.text("MFTemp2MacFile", lone, "")
	p.refused(mimei.ErrRight, "MMClean", sid, 0)
	p.is("1", "MMBackup", sid, mid, "", "delref=true") // only the version needs them now
	p.is(int64(1), "MMClean", p.root(), 0)
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", sid, "", lone)
	p.do("MMRestore", sid, mid, "1")
	p.is(int64(1), "MMDelVers", sid, mid, "1")
	p.is(int64(0), "MMClean", p.root(), 0)

	p.again()
	sid = p.do("Login", "anna", "secret").(map[string]any)["sid"].(string)
	p.is(data, "MFGetData", p.text("MFOpenMacFile", sid, mid, id), 0, -1)
	p.is([]byte{}, "MFGetData", p.text("MFOpenMacFile", sid, "", empty), 0, -1)
	p.is(int64(2), "MMDelRef", sid, mid, id, empty)
	p.is(int64(2), "MMClean", p.root(), 0)
}

// The name that IPFS has for a file is good wherever its macid is, and a medium that is a
// file can be given its contents.
func TestCIDs(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, _ := p.user("anna")
	const cid = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o"
	db := p.text("MMCreate", anna, "", "", "db", 2, 0)
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", anna, "", cid)
	for range 2 { // the same file again is the same file
		f := p.text("MFOpenTempFile", anna)
		p.do("MFSetData", f, []byte("hello world\n"), 0)
		p.is(cid, "MFTemp2Ipfs", f, db)
		p.refused(mimei.ErrSession, "MFGetData", f, 0, -1)
	}
	p.is([]byte("hello world\n"), "MFGetData", p.text("MFOpenMacFile", anna, db, cid), 0, -1)
	p.is(int64(1), "MMAddRef", anna, db, cid)
	p.is(int64(3), "MMDelRef", anna, db, cid, cid, cid)
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", anna, db, cid)
	file := p.text("MMCreate", anna, "", "", "file", 1, 0)
	p.refused(mimei.ErrType, "MFSetCid", anna, db, cid)
	p.refused(mimei.ErrNotExist, "MFSetCid", anna, file, "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH")
	p.is("1", "MFSetCid", anna, file, cid)
	p.is("2", "MFSetCid", anna, file, cid)
	p.is([]byte("hello world\n"), "MFGetData", p.text("MMOpen", anna, file, "last"), 0, -1)
	p.is(int64(1), "MMClean", p.root(), 0)
	p.refused(mimei.ErrNotExist, "MFOpenMacFile", anna, "", cid)
}
