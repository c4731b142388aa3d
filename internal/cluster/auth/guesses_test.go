package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const rightPassword = "right"

// timedLogin tries a password from an address, and returns how long that took.
func timedLogin(ctx context.Context, l *Service, name, address, password string) (time.Duration, error) {
	begun := time.Now()
	err := l.Attempt(api.WithPeer(ctx, api.Peer{Address: address}), name, password, password == rightPassword)
	return time.Since(begun), err
}

func TestGuessesGetSlower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(new(catalog.Catalog), nil)
		want := func(name, address, password string, wait time.Duration) {
			t.Helper()
			took, err := timedLogin(t.Context(), l, name, address, password)
			if took != wait || (err == nil) != (password == rightPassword) || err != nil && !errors.Is(err, atoll.ErrDenied) {
				t.Errorf("%s from %s with %q: %v after %v, want %v", name, address, password, err, took, wait)
			}
		}
		for i, seconds := range []time.Duration{0, 0, 0, 0, 0, 1, 2, 4, 5, 5} {
			want("alice", fmt.Sprint("192.0.2.1:", 1000+i), fmt.Sprint("guess", i), seconds*time.Second)
		}
		want("alice", "192.0.2.2:1", rightPassword, 0)
		want("bob", "192.0.2.1:1", rightPassword, 0)
		want("alice", "192.0.2.1:1", "guess9", 0) // This is an outdated client.
		want("alice", "192.0.2.1:1", rightPassword, maxDelay)
		want("alice", "192.0.2.1:1", rightPassword, 0)
		want("alice", "192.0.2.1:1", "guess10", 0) // The user's logins give a guesser no new start.
		want("alice", "192.0.2.1:1", "guess11", maxDelay)
		time.Sleep(maxDelay + forgetGuesses)
		want("alice", "192.0.2.1:1", "guess12", 0)
		want("alice", "192.0.2.1:1", "guess13", 0)
	})
}

func TestParallelGuessesQueueUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g guesses
		var checked atomic.Int32
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				_, _ = g.try(t.Context(), guesser{"alice", "there"}, digest{1, byte(i)}, func() error {
					checked.Add(1)
					time.Sleep(time.Millisecond)
					return atoll.ErrDenied
				})
			})
		}
		synctest.Wait()
		if _, err := g.try(t.Context(), guesser{"alice", "there"}, digest{}, func() error { return nil }); !errors.Is(err, atoll.ErrTimeout) {
			t.Errorf("the right password passes a full queue: %v", err)
		}
		wg.Wait()
		if n := checked.Load(); n != freeGuesses+3 { // Their turns are after 1, 3 and 7 s.
			t.Errorf("%d guesses were checked", n)
		}
	})
}

func TestUsersAreNotLockedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(new(catalog.Catalog), nil)
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		for range 50 { // These are the first requests of a client, whose password has yet to be hashed.
			wg.Go(func() {
				begun := time.Now()
				_, err := l.guesses.try(ctx, guesser{"alice", "there"}, digest{1}, func() error { time.Sleep(time.Millisecond); return nil })
				if took := time.Since(begun); err != nil || took != time.Millisecond {
					t.Errorf("%v after %v", err, took)
				}
			})
		}
		wg.Wait()
		if len(l.guesses.by) > 0 {
			t.Error("a right password has left a record")
		}
		wg.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				_, _ = timedLogin(ctx, l, "alice", "192.0.2.1:1", fmt.Sprint(i))
				time.Sleep(time.Millisecond)
			}
		})
		for range 10 {
			time.Sleep(7 * time.Second)
			if took, err := timedLogin(ctx, l, "alice", "192.0.2.1:2", rightPassword); err != nil {
				t.Errorf("beside a guesser: %v after %v", err, took)
			}
		}
	})
}

func TestGuessersAreBounded(t *testing.T) {
	l := New(new(catalog.Catalog), nil)
	_, _ = timedLogin(t.Context(), l, "alice", "192.0.2.1:1", "guess")
	for i := range maxGuessers + 10 {
		_ = l.refuse(t.Context(), &l.unknownNames, fmt.Sprint(i), "guess")
	}
	if n := l.unknownNames.recent.Len(); n != maxGuessers || len(l.unknownNames.by) != n || len(l.guesses.by) != 1 {
		t.Errorf("%d unknown names and %d users have records", n, len(l.guesses.by))
	}
}

func TestSourcesOfGuesses(t *testing.T) {
	local := func(address string, uid uint32) api.Peer { return api.Peer{Address: address, Loopback: true, UID: uid} }
	var seen []string
	for _, same := range [][]api.Peer{
		{{Address: "192.0.2.1:1"}, {Address: "[::ffff:192.0.2.1]:2"}},
		{{Address: "[2001:db8::1]:1"}, {Address: "[2001:db8::2]:1"}},
		{{Address: "[2001:db8:1::1]:1"}},
		{local("127.0.0.1:1", 1000), local("127.0.0.2:1", 1000)},
		{local("127.0.0.1:1", 1001)},
		{local("127.0.0.1:1", 100000), local("127.0.0.1:1", 100001), local("127.0.0.1:1", api.UnknownUID)},
	} {
		_, first := sourceOf(api.WithPeer(t.Context(), same[0]))
		for _, p := range same {
			if _, source := sourceOf(api.WithPeer(t.Context(), p)); source != first || slices.Contains(seen, source) {
				t.Errorf("%+v is %q, want %q and none of %q", p, source, first, seen)
			}
		}
		seen = append(seen, first)
	}
	forwarded := api.WithOrigin(api.WithPeer(t.Context(), local("127.0.0.1:1", 0)), api.Origin{Address: "192.0.2.1:3"})
	if _, source := sourceOf(forwarded); source != seen[0] {
		t.Errorf("a forwarded login is from %q", source)
	}
}
