package mimei_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// No call stores more than it may.
func TestNoWayAroundLimits(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, _ := p.user("anna")
	mid := p.text("MMCreate", anna, "", "", "x", 2, 0x07276705)
	h := p.text("MMOpen", anna, mid, "")
	p.do("Sadd", h, "set", "m")
	p.do("Rpush", h, "list", 1)
	long := strings.Repeat("k", 64<<10+1)
	for _, call := range [][]any{{"Sadd", h, long, "m"}, {"Append", h, long, "x"}, {"Smove", h, "set", long, "m"}, {"Lmove", h, "list", long, "left", "left"}} {
		if _, err := p.post(call[0].(string), call[1:]...); err == nil || !strings.HasPrefix(err.Error(), string(mimei.ErrTooLarge)) {
			t.Errorf("%s with a long key: %v", call[0], err)
		}
	}

	// Who asks for a transaction that was not committed has that noted.
	p.refused(mimei.ErrRight, "TxStatus", p.text("MMOpen", "", mid, ""), "id")
	p.do("Begin", h, 0)
	p.do("Commit", h, "id")
	p.must(p.control().Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: "mimei/" + mid, Bytes: 1}))
	p.soon(mimei.ErrQuota, "Set", h, "k", 1)
	p.refused(mimei.ErrQuota, "TxStatus", h, "another")
	p.is(true, "TxStatus", h, "id")
}
