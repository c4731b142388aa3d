package auth

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// fakeRecords is a catalog of users.
type fakeRecords struct {
	mu         sync.Mutex
	users      map[string]catalog.User
	keys       map[string]*catalog.AccessKey
	unreadable string // A read that names this user fails, and leaves it out.
	err        error
	afterRead  func()
	read       int                 // read counts the bases that were read.
	changed    func(catalog.Basis) // changed is nil without a watch.
}

func (f *fakeRecords) ReadFacts(_ context.Context, bases []catalog.Basis) (map[catalog.Basis]catalog.Facts, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.read += len(bases)
	out := map[catalog.Basis]catalog.Facts{}
	if f.err != nil {
		return nil, f.err
	}
	var err error
	for _, b := range bases {
		if b.User != "" && b.User == f.unreadable {
			err = atoll.ErrTimeout
			continue
		}
		out[b] = catalog.Facts{AccessKey: f.keys[b.AccessKey]}
		if u, ok := f.users[b.User]; ok {
			out[b] = catalog.Facts{User: &u}
		}
	}
	if f.afterRead != nil {
		f.afterRead()
	}
	return out, err
}

func (f *fakeRecords) WatchBases(ctx context.Context, begun func(), changed func(catalog.Basis)) error {
	begun()
	f.mu.Lock()
	f.changed = changed
	f.mu.Unlock()
	<-ctx.Done()
	return ctx.Err()
}

// remove removes a user, and tells the watch if report is set.
func (f *fakeRecords) remove(name string, report bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if delete(f.users, name); report {
		f.changed(catalog.Basis{User: name})
	}
}

func newReviewed(users ...catalog.User) (*Service, *fakeRecords) {
	s, cat := New(new(catalog.Catalog), nil), &fakeRecords{users: map[string]catalog.User{}}
	for _, u := range users {
		cat.users[u.Name] = u
	}
	s.holders.records = cat
	return s, cat
}

func reviewNow(t testing.TB, s *Service) {
	for _, end := range s.holders.review(t.Context()) {
		end()
	}
}

func manyUsers(n int) (users []catalog.User) {
	for i := range n {
		users = append(users, catalog.User{Name: fmt.Sprint("u", i), Hash: "h"})
	}
	return users
}

// This is AU2.
func TestReviewSparesNewerLogins(t *testing.T) {
	old, renewed := catalog.User{Name: "anna", Hash: "old"}, catalog.User{Name: "anna", Hash: "new"}
	s, cat := newReviewed(old)
	s.callerOf(old)
	var login context.Context
	cat.afterRead = func() { login = s.callerOf(renewed).Grant.Login }
	reviewNow(t, s)
	if login.Err() != nil {
		t.Error("a record from before the new password has ended its login")
	}
}

func TestHolderEndsOnceUnlessReleased(t *testing.T) {
	s, _ := newReviewed()
	right := LoginRight(catalog.User{Name: "gone"})
	var ended [2]int
	release := s.Hold(right, func() { ended[0]++ })
	releaseEnded := s.Hold(right, func() { ended[1]++ })
	release()
	release()
	reviewNow(t, s)
	reviewNow(t, s)
	releaseEnded()
	if ended != [2]int{0, 1} || s.holders.countGroups() != 0 {
		t.Errorf("the holders have ended %v times, and %d groups remain", ended, s.holders.countGroups())
	}
}

// This is AU3.
func TestReviewJudgesWhatItCouldRead(t *testing.T) {
	s, cat := newReviewed()
	var ended string
	for _, name := range []string{"a", "b"} {
		s.Hold(LoginRight(catalog.User{Name: name}), func() { ended += name })
	}
	for _, step := range [][2]string{{"a", "b"}, {"", "ba"}} {
		cat.unreadable = step[0]
		if reviewNow(t, s); ended != step[1] {
			t.Errorf("the holders %q have ended, want %q", ended, step[1])
		}
	}
}

func TestExpiryNeedsNoReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, cat := newReviewed()
		s.holders.sweep, s.holders.changed = 0, map[catalog.Basis]bool{} // No group gets a turn.
		key := &catalog.AccessKey{Expires: time.Now().Add(time.Minute)}
		cat.keys = map[string]*catalog.AccessKey{"K": key}
		var cause error
		s.HoldWhile(catalog.Basis{AccessKey: "K"}, func(f catalog.Facts) error {
			if f.AccessKey.Expired(time.Now()) {
				return atoll.ErrDenied
			}
			return nil
		}, func(err error) { cause = err })
		reviewNow(t, s)
		reviewNow(t, s)
		time.Sleep(time.Minute)
		if reviewNow(t, s); cause == nil || cat.read != 2 {
			t.Errorf("after %d reads, the holder has ended with %v", cat.read, cause)
		}
	})
}

// With many holders a review reads a bounded part, and still misses no change (AU1, AU4).
func TestReviewOfManyHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const turns = 8
		users := manyUsers(turns * sweepSize)
		s, cat := newReviewed(users...)
		var ended atomic.Int32
		for _, u := range users {
			s.Hold(LoginRight(u), func() { ended.Add(1) })
		}
		go s.Review(t.Context())
		wantAfter := func(reviews int, want int32, what string) {
			t.Helper()
			synctest.Sleep(time.Duration(reviews) * reviewEvery)
			if got := ended.Swap(0); got != want {
				t.Errorf("%s: %d holders have ended, want %d", what, got, want)
			}
		}
		wantAfter(3, 0, "without a change")
		cat.mu.Lock()
		cat.read = 0
		cat.mu.Unlock()
		wantAfter(1, 0, "without a change")
		if cat.read > sweepSize {
			t.Errorf("a review has read %d records, although none has changed", cat.read)
		}

		for turn := range turns {
			cat.remove(users[turn*sweepSize].Name, true)
		}
		wantAfter(1, turns, "after reported changes")
		s.Hold(LoginRight(users[0]), func() { ended.Add(1) })
		wantAfter(1, 1, "after a registration that follows the change")
		for turn := range turns {
			cat.remove(users[turn*sweepSize+1].Name, false)
		}
		wantAfter(turns, turns, "after changes that the watch has missed")
	})
}

// BenchmarkHold is all that the mechanism adds to an HTTP or S3 request. Other gateways pay it once for a connection.
func BenchmarkHold(b *testing.B) {
	s, _ := newReviewed()
	right := LoginRight(catalog.User{Name: "anna"})
	b.ReportAllocs()
	for b.Loop() {
		s.Hold(right, func() {})()
	}
}

// BenchmarkReview is the work of each second, without the catalog's, at a server with 100,000 holders of 10,000 users.
func BenchmarkReview(b *testing.B) {
	users := manyUsers(10_000)
	s, _ := newReviewed(users...)
	for i := range 100_000 {
		s.Hold(LoginRight(users[i%len(users)]), func() {})
	}
	s.holders.changed = map[catalog.Basis]bool{}
	reviewNow(b, s)
	for b.Loop() {
		reviewNow(b, s)
	}
}
