package mimei_test

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// A database without room refuses what takes some, and goes on with the rest.
func TestFull(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, _ := p.user("anna")
	mid := p.text("MMCreate", anna, "", "", "full", int(mimei.Database), 0)
	db := p.text("MMOpen", anna, mid, "")
	p.do("Set", db, "a", 2)
	a, err := api.NewClient("unix:"+p.socket, api.Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	quota := func(n int64) {
		t.Helper()
		if _, err := a.Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: "mimei/" + mid, Bytes: n}); err != nil {
			t.Fatal(err)
		}
	}
	until := func(want error) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			_, err := p.post("Set", db, "a", 2)
			if want == nil && err == nil || want != nil && errors.Is(err, want) {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("Set ends with %v, want %v", err, want)
			}
		}
	}
	export := p.text("MMExport", anna, mid, p.text("MMBackup", anna, mid, ""))
	p.do("MMDelVers", anna, mid, "1")
	tx := p.text("MMOpen", anna, mid, "")
	p.do("Begin", tx, 600)
	p.do("Set", tx, "b", 1)
	quota(1)
	until(mimei.ErrQuota)
	p.refused(mimei.ErrQuota, "Commit", tx)
	p.do("Rollback", tx)
	p.refused(mimei.ErrQuota, "Sadd", db, "s", "m")
	p.is(int64(2), "Get", db, "a")
	p.is(int64(1), "Del", db, "a")
	p.refused(mimei.ErrQuota, "MMImport", export)
	quota(0)
	until(nil)
}
