package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// colocate implements resp.Options.Colocate. It retries for a while, because another transaction may be moving
// the same database.
func (s *Frontend) colocate(ctx context.Context, user string, names []string) error {
	for begun := time.Now(); ; {
		err := s.tryColocate(ctx, user, names)
		if err == nil || errors.Is(err, atoll.ErrDenied) || time.Since(begun) > handoverTimeout || retry.Sleep(ctx, rand.N(swapPause)) != nil {
			return err
		}
	}
}

// errReadersSplit refuses to move a database for a user who may only read it.
var errReadersSplit = fmt.Errorf("a read grant does not allow moving a database to another server: %w", atoll.ErrDenied)

// tryColocate moves databases to that of their primaries which has the lowest id, so that transactions whose
// databases overlap do not pull one back and forth. If that server does not take them, it tries the next. A database
// that the user may only read stays at its primary.
func (s *Frontend) tryColocate(ctx context.Context, user string, names []string) error {
	primaries := map[string]string{} // A closed database has the empty id.
	var servers []string
	var pinned string // A database of this server must stay.
	for _, name := range names {
		rec, mayWrite, err := s.findToMove(ctx, user, name)
		if errors.Is(err, atoll.ErrNotExist) || strings.Contains(name, "@") || mediaset.Mirrored(rec) {
			continue // These need no primary.
		}
		if err != nil {
			return err
		}
		id, err := s.primaryOf(ctx, rec.ID)
		primaries[rec.Name] = id
		switch {
		case err != nil:
			return err
		case id == "":
		case mayWrite:
			servers = append(servers, id)
		case pinned != "" && pinned != id:
			return errReadersSplit
		default:
			pinned = id
		}
	}
	if pinned != "" {
		servers = []string{pinned}
	}
	slices.Sort(servers)
	var err error
	for _, to := range slices.Compact(servers) {
		if err = s.moveAll(ctx, primaries, to); err == nil {
			break
		}
	}
	return err
}

// findToMove is find, and also reports whether the user may write the database.
func (s *Frontend) findToMove(ctx context.Context, user, name string) (rec catalog.Medium, mayWrite bool, err error) {
	rec, err = s.env.Router.Find(ctx, request(user, name))
	if !errors.Is(err, auth.ErrReadGrant) {
		return rec, true, err
	}
	rec, err = s.find(ctx, user, name)
	return rec, false, err
}

// moveAll moves databases to a server, and updates their primaries. The caller has authorized the user.
func (s *Frontend) moveAll(ctx context.Context, primaries map[string]string, to string) error {
	root := s.env.Control.As(auth.Principal{Name: catalog.Root, Admin: true})
	for name, primary := range primaries {
		if primary == to {
			continue
		}
		if _, err := root.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: name, To: to}); err != nil {
			return err
		}
		primaries[name] = to
	}
	return nil
}

// primaryOf returns the id of a medium's primary, or "" if the medium is closed.
func (s *Frontend) primaryOf(ctx context.Context, id atoll.MediumID) (string, error) {
	remote, err := s.env.Router.PrimaryOf(ctx, id)
	switch {
	case remote != nil:
		return remote.Process.ID.String(), err
	case s.env.Media.PeekDatabase(id) != nil:
		return s.env.Session().ID().String(), err
	}
	return "", err
}
