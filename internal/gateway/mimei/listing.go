package mimei

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// entryBytes is about the size of an entry of a listing, apart from its name.
const entryBytes = 96

// page calls listAfter for the reply of a call. It waits for memory.
func (t tree) page(ctx context.Context, ino uint64, after string, count int) ([]*mimei.FileInfo, error) {
	c := chargeOf(ctx)
	for {
		out, err := t.listAfter(ino, after, count, &reply{charge: c})
		var wanted shortage
		if !errors.As(err, &wanted) {
			return out, err
		}
		if err := c.await(ctx, wanted); err != nil {
			return nil, err
		}
	}
}

// listAfter returns the entries of a directory whose names follow after, in their order. If count
// is positive it returns the first so many, and keeps about twice as many in memory.
func (t tree) listAfter(ino uint64, after string, count int, r *reply) ([]*mimei.FileInfo, error) {
	out := []*mimei.FileInfo{}
	var size int64
	trim := func() {
		slices.SortFunc(out, func(a, b *mimei.FileInfo) int { return strings.Compare(a.FName, b.FName) })
		for ; count > 0 && len(out) > count; out = out[:len(out)-1] {
			size -= entryBytes + int64(len(out[len(out)-1].FName))
		}
	}
	var refused error
	err := t.ReadDirAttr(ino, 0, func(e *files.Entry, a *files.Attr) bool {
		if a == nil || hidden(e.Name) || e.Name <= after {
			return true
		}
		out, size = append(out, info(e.Name, a)), size+entryBytes+int64(len(e.Name))
		if count > 0 && len(out)/2 > count {
			trim()
		}
		refused = r.fits(size)
		if len(out) > maxEntries {
			refused = fail(mimei.ErrTooLarge, "the directory has more than %d entries; FSReadDir reads it in pieces", maxEntries)
		}
		return refused == nil
	})
	if err = cmp.Or(err, refused); err != nil {
		return nil, err
	}
	trim()
	return out, nil
}
