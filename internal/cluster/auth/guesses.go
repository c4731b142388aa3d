package auth

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// After freeGuesses wrong passwords, the time between attempts doubles from firstDelay to maxDelay.
	freeGuesses = 5
	firstDelay  = time.Second
	maxDelay    = 5 * time.Second
	// maxTurnWait is less than any gateway waits for a login. It leaves a turn for the user beside a guesser.
	maxTurnWait = 2 * maxDelay
	// forgetGuesses is how long a record outlasts its last delay.
	forgetGuesses = 15 * time.Minute
	maxGuessers   = 10000
)

// guesser is a name together with where it is tried from, so that nobody can delay a user's logins from elsewhere.
type guesser struct{ name, source string }

// digest stands for a password. All that are known to be right have the zero digest.
type digest [16]byte

// guesses spaces out each guesser's attempts. An attempt takes its turn before it is checked, so parallel ones queue
// up, and a right password waits like a wrong one, or a quick answer would give it away. The zero value is ready.
type guesses struct {
	mu     sync.Mutex
	by     map[guesser]*list.Element
	recent list.List // The elements are *attempts, the least recently charged first.
}

// attempts is the record of one guesser.
type attempts struct {
	who     guesser
	count   int       // This many have failed or are pending. A success leaves the failures, which may be another's.
	next    time.Time // The next turn begins then.
	pending map[digest]*turn
	wrong   [4]digest // A client that repeats one of these has an outdated password, and guesses nothing.
}

// turn is the time at which the attempts with one password are checked.
type turn struct {
	of         *attempts
	guess      digest
	start, end time.Time
	waiting    int
	wrong      bool
}

// try calls check in the turn of a guess, and returns its result, which is ErrDenied for a wrong one. It returns
// ErrTimeout if too many attempts wait. delays reports whether a wrong guess delays the next one.
func (g *guesses) try(ctx context.Context, who guesser, guess digest, check func() error) (delays bool, err error) {
	t, err := g.enter(who, guess)
	if err != nil {
		return false, err
	}
	if t == nil {
		return false, check()
	}
	if wait := time.Until(t.start); wait > 0 && retry.Sleep(ctx, wait) != nil {
		// If the turn were free immediately, a client could probe the queue at any rate.
		time.AfterFunc(time.Until(t.start), func() { g.leave(t, false) })
		return false, tooManyGuesses(who)
	}
	err = check()
	wrong := errors.Is(err, atoll.ErrDenied)
	g.leave(t, wrong)
	return wrong && t.end.After(t.start), err
}

func tooManyGuesses(who guesser) error {
	return api.WithHint(fmt.Errorf("too many wrong passwords for %q from this address: %w", who.name, atoll.ErrTimeout), "retry in a few seconds")
}

// enter returns the turn of a guess, or nil if it is known to be right and need not wait.
func (g *guesses) enter(who guesser, guess digest) (*turn, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, right := time.Now(), guess == digest{}
	if e := g.by[who]; right && (e == nil || !now.Before(e.Value.(*attempts).next)) {
		return nil, nil
	}
	a := g.record(who, now)
	switch {
	case !right && slices.Contains(a.wrong[:], guess):
		return nil, fmt.Errorf("password of %q is wrong: %w", who.name, atoll.ErrDenied)
	case a.next.Sub(now) > maxTurnWait:
		return nil, tooManyGuesses(who)
	}
	t := a.pending[guess]
	if t == nil {
		t = &turn{of: a, guess: guess, start: now.Add(max(0, a.next.Sub(now)))}
		a.count++
		t.end = t.start.Add(delayAfter(a.count))
		a.pending[guess], a.next = t, t.end
	}
	t.waiting++
	return t, nil
}

func delayAfter(failures int) time.Duration {
	if failures < freeGuesses {
		return 0
	}
	return min(firstDelay<<min(failures-freeGuesses, 8), maxDelay)
}

// record returns a guesser's record as the most recent one. g.mu is held.
func (g *guesses) record(who guesser, now time.Time) *attempts {
	if e := g.by[who]; e != nil {
		if a := e.Value.(*attempts); now.Sub(a.next) < forgetGuesses {
			g.recent.MoveToBack(e)
			return a
		}
		g.forget(e)
	}
	if g.by == nil {
		g.by = map[guesser]*list.Element{}
	}
	if len(g.by) >= maxGuessers {
		g.forget(g.recent.Front())
	}
	a := &attempts{who: who, next: now, pending: map[digest]*turn{}}
	g.by[who] = g.recent.PushBack(a)
	return a
}

func (g *guesses) forget(e *list.Element) { delete(g.by, g.recent.Remove(e).(*attempts).who) }

// leave ends an attempt. The last of a turn gives that back, unless its password was found wrong.
func (g *guesses) leave(t *turn, wrong bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	a := t.of
	if wrong && !t.wrong {
		t.wrong = true
		copy(a.wrong[1:], a.wrong[:])
		a.wrong[0] = t.guess
	}
	if t.waiting--; t.waiting > 0 {
		return
	}
	delete(a.pending, t.guess)
	if t.wrong {
		return
	}
	if a.next.Equal(t.end) {
		a.next = t.start
	}
	if a.count--; a.count == 0 && g.by[a.who] != nil && g.by[a.who].Value == a {
		g.forget(g.by[a.who])
	}
}
