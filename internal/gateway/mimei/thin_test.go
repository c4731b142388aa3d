package mimei_test

import (
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The whole way, over HTTP: log in, make a database, write, back up, read the
// version, and all of it again after a restart.
func TestWholeWay(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	mid := p.do("MMCreate", sid, "", "", "file_list", 2, "").(string)
	db := p.do("MMOpen", sid, mid, "cur").(string)
	entry := map[string]any{"name": "a.txt", "size": int64(3)}
	p.do("Hset", db, "list", "x", entry)
	p.do("Zadd", db, "list", map[string]any{"score": 7, "member": "x"})
	if ver := p.do("MMBackup", sid, mid, "", "delref=true"); ver != "1" {
		t.Errorf("first version: %v", ver)
	}
	p.do("Hset", db, "list", "x", "changed")
	look := func() {
		t.Helper()
		last := p.do("MMOpen", sid, mid, "last").(string)
		if got := p.do("Hget", last, "list", "x"); !reflect.DeepEqual(got, entry) {
			t.Errorf("last has %v", got)
		}
		if got := p.do("Zscore", last, "list", "x"); got != int64(7) {
			t.Errorf("score %v", got)
		}
		cur := p.do("MMOpen", sid, mid, "").(string)
		if got := p.do("Hget", cur, "list", "x"); got != "changed" {
			t.Errorf("cur has %v", got)
		}
	}
	look()
	p.again()
	if _, err := p.post("Hget", db, "list", "x"); err == nil {
		t.Error("a handle outlived its server")
	}
	sid = p.do("Login", "anna", "secret").(map[string]any)["sid"].(string)
	look()
}
