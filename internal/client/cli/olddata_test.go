package cli

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/transfer"
)

func TestPurgeByNameNeedsOneMedium(t *testing.T) {
	all := []*atollv1.TrashEntry{{Id: "1111", Path: "twice"}, {Id: "2222", Path: "twice"}, {Id: "3333", Path: "once"}}
	for word, want := range map[string]string{"twice": "", "2222": "2222", "once": "3333"} {
		if e, err := findToPurge(all, word); e.GetId() != want || (err != nil) != (want == "") {
			t.Errorf("%s means %v, %v", word, e, err)
		}
	}
}

// textDisk is a disk that can only be cleared.
type textDisk struct {
	transfer.Disk
	data []byte
}

func (d *textDisk) Size() int64                 { return int64(len(d.data)) }
func (d *textDisk) Flush(context.Context) error { return nil }

func (d *textDisk) Zero(_ context.Context, off, n int64) error {
	clear(d.data[off : off+n])
	return nil
}

func TestSmallerImageLeavesNoOldData(t *testing.T) {
	for size, want := range map[int64]string{0: "old", 1: "o\x00\x00", 3: "old"} {
		d := &textDisk{data: []byte("old")}
		if err := zeroRest(t.Context(), d, size); err != nil || string(d.data) != want {
			t.Errorf("after an image of %d bytes: %q, %v", size, d.data, err)
		}
	}
}
