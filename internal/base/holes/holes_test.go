package holes

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestReadAround(t *testing.T) {
	const block, start = atoll.BlockSize, 100
	failure := atoll.ErrCorrupt
	read := func(p []byte, off int64) error {
		copy(p, bytes.Repeat([]byte{1}, len(p)))
		if off < block || off < 4*block && off+int64(len(p)) > 3*block {
			return failure
		}
		return nil
	}
	var lost []int64
	got := make([]byte, 7*block)
	err := ReadAround(got, start, read, func(off, n int64, _ error) { lost = append(lost, off, n) })
	want := bytes.Repeat([]byte{1}, start+len(got))
	clear(want[:block])
	clear(want[3*block : 4*block])
	if err != nil || !bytes.Equal(got, want[start:]) || !slices.Equal(lost, []int64{start, block - start, 3 * block, block}) {
		t.Errorf("lost %v, %v", lost, err)
	}
	failure = atoll.ErrUnreachable
	if err := ReadAround(got, start, read, nil); !errors.Is(err, failure) {
		t.Errorf("without a server: %v", err)
	}
}
