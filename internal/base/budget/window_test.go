package budget

import (
	"context"
	"testing"
	"testing/synctest"
)

func fillWindow(w *Window) (n int64) {
	for n < 1000 && w.Try(1) {
		n++
	}
	return n
}

// B5: a window gets its floor whatever the others hold, and an equal part once they give some back.
func TestWindowsDivideTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewCacheShare(MountRequests, 100)
		first, second := s.NewWindow(10), s.NewWindow(10)
		if a, b := fillWindow(first), fillWindow(second); a != 100 || b != 10 {
			t.Fatalf("the windows hold %d and %d bytes, want the share and the floor", a, b)
		}
		if !s.NewWindow(10).Try(1000) {
			t.Error("an empty window refuses a large request")
		}
		s = NewCacheShare(MountRequests, 100)
		first, second = s.NewWindow(10), s.NewWindow(10)
		first.Add(100)
		second.Add(10)
		done := make(chan bool)
		go func() { done <- second.Take(t.Context(), 5) }()
		synctest.Wait()
		first.Release(60)
		if n := fillWindow(first); n != 10 {
			t.Errorf("the first window has grown from 40 to %d bytes while the second waits, want 50", 40+n)
		}
		second.Release(1)
		if !<-done {
			t.Error("the waiting request does not fit")
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if first.Take(ended, 7) || s.Used() != 57+14 {
			t.Errorf("the share counts %d bytes after a wait has ended, want 71", s.Used())
		}
		first.Release(57)
		second.Release(14)
		if s.Used() != 0 || s.Users() != 0 {
			t.Errorf("%d bytes and %d users are left", s.Used(), s.Users())
		}
	})
}
