package transfer

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// damagedImage is 8 MiB of ones. It has lost two blocks, and the third page of its map.
type damagedImage struct{ Image }

type damagedState struct{ State }

func (damagedImage) Open(context.Context, string) (State, error) { return damagedState{}, nil }

func (damagedState) Size() int64 { return 4 * mapLeaf }

func (damagedState) ReadAt(ctx context.Context, p []byte, off int64) error {
	copy(p, bytes.Repeat([]byte{1}, len(p)))
	if off < 3*atoll.BlockSize && off+int64(len(p)) > atoll.BlockSize {
		return atoll.ErrCorrupt
	}
	return damagedState{}.Holes(ctx, off, int64(len(p)), func(int64, bool) bool { return true })
}

func (damagedState) Holes(_ context.Context, off, n int64, fn func(int64, bool) bool) error {
	if off < 3*mapLeaf && off+n > 2*mapLeaf {
		return atoll.ErrNotExist
	}
	fn(n, false)
	return nil
}

func TestExportGoesOnPastDamage(t *testing.T) {
	image := &Salvaged{Image: damagedImage{}}
	state, err := image.Open(t.Context(), "v1")
	if err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if _, err := ExportRaw(t.Context(), state, &got, ExportOptions{}); err != nil {
		t.Fatal(err)
	}
	lost := []LostRange{{"v1", atoll.BlockSize, 2 * atoll.BlockSize}, {"v1", 2 * mapLeaf, mapLeaf}}
	want := bytes.Repeat([]byte{1}, 4*mapLeaf)
	for _, r := range lost {
		clear(want[r.Offset:][:r.Length])
	}
	if same := bytes.Equal(got.Bytes(), want); !same || !slices.Equal(image.Lost(), lost) {
		t.Errorf("the contents are right: %t; lost %v, want %v", same, image.Lost(), lost)
	}
}
