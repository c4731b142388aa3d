package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// The primary of the first database becomes that of the second too, and swaps their names. No swap
// holds one database while it waits for another: the loser of a race starts over.

const (
	// swapPause is the longest pause between two tries of a swap.
	swapPause = 50 * time.Millisecond
	// handoverTimeout is how long a move that is refused as busy is retried: another swap may be the reason.
	handoverTimeout = 3 * time.Second
)

// errNotMoved is in the errors of moving the second database to this server.
var errNotMoved = errors.New("cannot be moved here")

// swap implements resp.Options.Swap.
func (s *Frontend) swap(ctx context.Context, user, first, second string) error {
	a, b := request(user, first), request(user, second)
	a.Follows, b.Follows, b.Placement = true, true, route.PreferHere
	if exist, err := s.createMissing(ctx, a, b); err != nil || !exist {
		return err
	}
	for begun := time.Now(); ; {
		err := s.trySwap(ctx, a, b)
		switch notMoved := errors.Is(err, errNotMoved); {
		case errors.Is(err, mediaset.ErrSwapUnknown):
			return fmt.Errorf("%w: %v", resp.ErrUnknownOutcome, err)
		case notMoved && errors.Is(err, atoll.ErrBusy) && time.Since(begun) > handoverTimeout:
			return mediaset.ErrInUse(b.Name)
		case !notMoved && !errors.Is(err, mediaset.ErrMoved), errors.Is(err, atoll.ErrNoSpace):
			return err
		}
		if retry.Sleep(ctx, rand.N(swapPause)) != nil {
			return fmt.Errorf("%v: %w", err, atoll.ErrTimeout)
		}
	}
}

// revisions implements resp.Options.Revisions.
func (s *Frontend) revisions(ctx context.Context, user string, names []string) ([]int64, error) {
	paths := make([]string, len(names))
	for i, name := range names {
		paths[i] = request(user, name).Name
	}
	return s.env.Catalog.NameRevisions(ctx, paths)
}

// createMissing authorizes two requests, and creates one database if only the other exists. It
// reports whether they exist.
func (s *Frontend) createMissing(ctx context.Context, a, b route.Request) (bool, error) {
	var missing []route.Request
	for _, r := range []route.Request{a, b} {
		if _, err := s.env.Router.Find(ctx, r); errors.Is(err, atoll.ErrNotExist) {
			missing = append(missing, r)
		} else if err != nil {
			return false, err
		}
	}
	if len(missing) == 1 {
		if err := s.create(ctx, missing[0].Credential, missing[0].Name); err != nil && !errors.Is(err, atoll.ErrExist) {
			return false, err
		}
	}
	return len(missing) < 2, nil
}

// trySwap swaps two databases that exist, if this server is or can become the primary of the first.
func (s *Frontend) trySwap(ctx context.Context, a, b route.Request) error {
	first, remote, err := s.env.Router.Open(ctx, a)
	if remote != nil {
		return &resp.Elsewhere{Connect: remote.Dialer(ALPN)}
	}
	if err != nil {
		return err
	}
	defer first.Leave()
	second, err := s.bringHere(ctx, b)
	if err != nil {
		return err
	}
	defer second.Leave()
	if err := errors.Join(mediaset.RefuseReceiving(first.Rec), mediaset.RefuseReceiving(second.Rec)); err != nil {
		return err
	}
	if first.Open == second.Open { // Another swap came between the two.
		return mediaset.ErrMoved
	}
	return first.SwapNames(ctx, &second.EngineHandle)
}

// bringHere opens a database at this server, and moves it here if it has another primary.
func (s *Frontend) bringHere(ctx context.Context, r route.Request) (*route.Local, error) {
	local, remote, err := s.env.Router.Open(ctx, r)
	if remote == nil {
		return local, err
	}
	root := s.env.Control.As(auth.Principal{Name: catalog.Root, Admin: true}) // Open has authorized the user.
	if _, err := root.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: r.Name, To: s.env.Session().ID().String()}); err != nil {
		return nil, fmt.Errorf("%q %w: %w", r.Name, errNotMoved, err)
	}
	if local, remote, err = s.env.Router.Open(ctx, r); remote != nil {
		return nil, mediaset.ErrMoved
	}
	return local, err
}
