package offsite

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"path/filepath"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/catalog"
)

// ones is a source of that many bytes, none of them zero.
type ones int64

func (s ones) Size() int64 { return int64(s) }

func (s ones) Changes(_ context.Context, _ string, fn func(off, n int64, zero bool) bool) error {
	fn(0, int64(s), false)
	return nil
}

func (ones) ReadAt(_ context.Context, p []byte, _ int64) error {
	copy(p, bytes.Repeat([]byte{1}, len(p)))
	return nil
}

// crashingSink knows which pages it has, and which of them a crash would leave.
type crashingSink struct {
	mu               sync.Mutex
	written, flushed map[int64]bool
}

func (s *crashingSink) WriteAt(_ context.Context, p []byte, off int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at := off; at < off+int64(len(p)); at += remote.PageSize {
		s.written[at] = true
	}
	return nil
}

func (*crashingSink) Zero(context.Context, int64, int64) error { return errors.ErrUnsupported }

func (s *crashingSink) Flush(context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.flushed = maps.Clone(s.written)
	return nil
}

func (s *crashingSink) Allocated(context.Context) (int64, error) {
	return int64(len(s.written)) * remote.PageSize, nil
}

func TestRestoreAfterCrash(t *testing.T) {
	const size = 20 << 20
	ctx := t.Context()
	store, err := Create(ctx, catalog.Remote{Name: "nas", Kind: catalog.RemoteDirectory, Address: filepath.Join(t.TempDir(), "store")})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	copied, err := store.Copy(ctx, ones(size), remote.CopyOptions{Description: remote.Description{Medium: "m", Version: "1"}})
	if err != nil {
		t.Fatal(err)
	}
	before, crash := &crashingSink{written: map[int64]bool{}}, errors.New("crash")
	var resume remote.RestoreOptions
	_, err = restorePages(ctx, store, "", copied.ID, before, resume, func(position string) error {
		resume.Resume = position
		return crash
	})
	if !errors.Is(err, crash) {
		t.Fatal(err)
	}
	for _, losesPage := range []bool{false, true} {
		after := &crashingSink{written: map[int64]bool{}}
		if maps.Copy(after.written, before.flushed); losesPage {
			delete(after.written, 0)
		}
		resumed, err := restorePages(ctx, store, "", copied.ID, after, resume, func(string) error { return nil })
		if err != nil || len(after.written) != size/remote.PageSize || (resumed == 0) != losesPage {
			t.Errorf("with a lost page: %v; resumed after %d bytes, and has %d pages: %v", losesPage, resumed, len(after.written), err)
		}
	}
}
