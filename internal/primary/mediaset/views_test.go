package mediaset

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// letterPages is a version outside the cluster whose bytes are all 'a'.
type letterPages struct {
	onClose func()
	closed  bool
}

func (*letterPages) Info() catalog.Medium {
	return catalog.Medium{ID: 1, Name: "copy", Kind: catalog.KindVolume, Size: 1 << 20}
}

func (*letterPages) Version() medium.Version { return medium.Version{Number: 1, Size: 1 << 20} }

func (*letterPages) ReadAt(_ context.Context, p []byte, _ int64) error {
	copy(p, bytes.Repeat([]byte{'a'}, len(p)))
	return nil
}

func (*letterPages) Extents(_ context.Context, _, n int64, fn func(int64, bool) bool) error {
	fn(n, false)
	return nil
}

func (p *letterPages) Close(context.Context) error {
	p.closed = true
	if p.onClose != nil {
		p.onClose()
	}
	return nil
}

// Two readers open one version at once, and the faster one leaves while the slower one closes its spare view.
func TestSlowerReaderKeepsSharedView(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		first, spare := &letterPages{}, &letterPages{}
		slower, err := s.ViewPages(ctx, 1, func() (Pages, error) {
			faster, err := s.ViewPages(ctx, 1, func() (Pages, error) { return first, nil })
			s.want(err, nil)
			spare.onClose = faster.Release
			return spare, nil
		})
		s.want(err, nil)
		synctest.Wait()
		s.check(spare.closed, "the spare view stays open")
		s.check(!first.closed, "the shared view was closed under a reader")
		s.wantLetter(slower.Volume(), 'a')
		slower.Release()
		synctest.Wait()
		s.check(first.closed, "the shared view stays open")
	})
}

// expiredSource is the source of a view whose session has ended.
type expiredSource struct{ viewSource }

func (expiredSource) Valid() bool { return false }

func TestExpiredViewIsReplaced(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		open := func(p Pages) *View {
			w, err := s.ViewPages(ctx, 1, func() (Pages, error) { return p, nil })
			s.want(err, nil)
			return w
		}
		oldPages, newPages := &letterPages{}, &letterPages{}
		old := open(oldPages)
		old.view = expiredSource{old.view}
		current := open(newPages)
		s.check(current != old, "a reader got the expired view")
		old.Release()
		synctest.Wait()
		s.check(oldPages.closed && !newPages.closed, "the expired view's last reader did not close just that view")
		s.check(open(&letterPages{}) == current, "the new view is not shared")
		s.wantLetter(current.Volume(), 'a')
		current.Release()
		current.Release()
		synctest.Wait()
		s.check(newPages.closed, "the new view stays open")
	})
}
