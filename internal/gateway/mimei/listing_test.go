package mimei

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// directory has a given number of entries, which it lists in another order than that of their names.
type directory struct {
	Files
	n int
}

func (d directory) ReadDirAttr(_, _ uint64, fn func(*fs.Entry, *fs.Attr) bool) error {
	for i := 0; i < d.n && fn(&fs.Entry{Name: fmt.Sprintf("%07d", i*7919%d.n)}, &fs.Attr{}); i++ {
	}
	return nil
}

// A whole listing waits for memory, and a page of it needs none.
func TestListingsDrawOnMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		share, dir := budget.NewShare(budget.MiMei, 1<<20), tree{directory{n: 5000}}
		full, over := share.Claim(), share.Claim()
		full.Set(1 << 20)
		over.Set(1)
		c := &charge{share: share, claim: share.Claim()}
		ctx := withCharge(t.Context(), c)
		if page, err := dir.page(ctx, 1, "0000100", 3); err != nil || len(page) != 3 || page[0].FName != "0000101" || page[2].FName != "0000103" {
			t.Errorf("a page: %v, %v", page, err)
		}
		if _, err := dir.page(ctx, 1, "", 0); !errors.Is(err, mimei.ErrUnavailable) {
			t.Errorf("without memory: %v", err)
		}
		over.Release()
		if all, err := dir.page(ctx, 1, "", 0); err != nil || len(all) != 5000 || c.claim.Held() < 5000*entryBytes {
			t.Errorf("%d entries for %d bytes: %v", len(all), c.claim.Held(), err)
		}
	})
}
