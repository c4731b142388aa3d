package resp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/medium/db"
)

// COPY and MOVE run at the source's primary. If the destination has another, they send it a RESTORE.

// keyCopy is a key on its way to another database.
type keyCopy struct {
	user, destination string
	source            *db.DB
	// store writes the key to a local database, and reports whether it did.
	store func(tx *db.Tx, split bool) bool

	key, payload []byte
	expire       int64 // The key expires at this Unix time in milliseconds, or never if it is 0.
	replace      bool
}

// refusedCopy is the error reply of the destination's primary, without its first byte.
type refusedCopy string

func (r refusedCopy) Error() string { return string(r) }

// storeCopy durably stores a key at the destination's primary. It reports false if the key exists
// there and must not be replaced.
func (s *Server) storeCopy(ctx context.Context, k *keyCopy) (stored bool, err error) {
	err = await.Primary(ctx, false, func() (outcome await.Outcome, err error) {
		stored, err = s.storeLocally(ctx, k)
		var primary *Elsewhere
		if !errors.As(err, &primary) {
			return await.Done, err
		}
		stored, outcome, err = primary.restore(ctx, k)
		return outcome, err
	})
	return stored, err
}

func (s *Server) storeLocally(ctx context.Context, k *keyCopy) (stored bool, err error) {
	o, err := s.open(k.user, k.destination, true)
	defer s.hand(k.user, k.destination, o)
	switch {
	case k.source.Err() != nil: // After a swap, the destination's name may mean the source.
		return false, atoll.ErrClosed
	case err != nil:
		return false, err
	case !o.Writer:
		return false, atoll.ErrDenied
	}
	if err = o.DB.Admit(ctx, int64(len(k.payload))); err == nil {
		err = o.DB.Update(ctx, func(tx *db.Tx) error { stored = k.store(tx, o.DB.Split()); return nil })
	}
	return stored, err
}

// restore stores a key at a remote primary.
func (e *Elsewhere) restore(ctx context.Context, k *keyCopy) (stored bool, _ await.Outcome, _ error) {
	command := [][]byte{[]byte("RESTORE"), k.key, strconv.AppendInt(nil, k.expire, 10), k.payload, []byte("ABSTTL")}
	if k.replace {
		command = append(command, []byte("REPLACE"))
	}
	reply, outcome, err := e.runOnce(ctx, ctx, guest{User: k.user, DB: k.destination, Proto: 2}, command)
	switch {
	case outcome == await.Unknown:
		return false, outcome, fmt.Errorf("the key stays here, but may also have been copied to %s: %v", k.destination, err)
	case outcome == await.NotSent:
		return false, outcome, fmt.Errorf("reach the primary of %s: %v: %w", k.destination, err, atoll.ErrUnavailable)
	case bytes.HasPrefix(reply, []byte("-BUSYKEY")):
		return false, outcome, nil
	case reply[0] == '-':
		return false, outcome, refusedCopy(bytes.TrimSpace(reply[1:]))
	}
	return true, outcome, nil
}
