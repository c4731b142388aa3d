package resp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// COPY and MOVE run at the source's primary. If the destination has another, they send it a RESTORE.

// keyCopy is a key on its way to another database.
type keyCopy struct {
	user, destination string
	source            *db.DB
	kind              db.Kind
	from, key         []byte // These are its names at the source and the destination.
	replace           bool
	move              *db.Move // It is nil for COPY.

	payload []byte // A large key gets a payload only if it goes to another server.
	expire  int64  // The payload expires at this Unix time in milliseconds, or never if it is 0.
	share   *budget.Share
	claim   budget.Claim // The claim covers the payload.
}

// payloadCopies is how many copies of a payload are in memory while it is stored or sent.
const payloadCopies = 2

// pack reads the key into the payload, which stays nil if it is gone.
func (k *keyCopy) pack(tx *db.Tx) {
	k.payload = pack(tx, k.source.Split(), k.from)
	k.expire, _ = tx.Expires(db.None, k.from)
}

// packLarge is pack within the limit of a command. The size is unknown, so it first waits for all of the share.
func (k *keyCopy) packLarge(ctx context.Context) error {
	if err := k.claim.Wait(ctx, k.share.Limit()); err != nil {
		return err
	}
	defer func() { k.claim.Set(payloadCopies * int64(len(k.payload))) }()
	return k.source.View(ctx, func(tx *db.Tx) error {
		if err := k.move.Check(tx); err != nil {
			return err
		}
		return tx.Reading(func() { k.pack(tx) })
	})
}

// store writes the payload to a local database, and reports whether it did.
func (k *keyCopy) store(tx *db.Tx, split bool) bool {
	if !k.replace && tx.Exists(db.None, k.key) {
		return false
	}
	kind, put := unpack(split, k.payload, func(int) {}) // It was counted when it was packed.
	if put == nil {
		return false
	}
	tx.Del(db.None, k.key)
	if put(tx, k.key); k.expire != 0 {
		tx.Expire(kind, k.key, k.expire)
	}
	k.move.Stored(tx)
	return true
}

// refusedCopy is the error reply of the destination's primary, without its first byte.
type refusedCopy string

func (r refusedCopy) Error() string { return string(r) }

// storeCopy durably stores a key at the destination's primary. It reports false if the key exists
// there and must not be replaced.
func (s *Server) storeCopy(k *keyCopy) (stored bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), syncLimit)
	defer cancel()
	k.claim = k.share.Claim()
	k.claim.Set(payloadCopies * int64(cmp.Or(len(k.payload), partBytes))) // A large key goes in parts.
	defer k.claim.Release()
	err = await.Primary(ctx, false, func() (outcome await.Outcome, err error) {
		stored, err = s.storeLocally(ctx, k)
		var primary *Elsewhere
		if !errors.As(err, &primary) {
			return await.Done, err
		}
		if k.payload == nil {
			if err := k.packLarge(ctx); k.payload == nil || err != nil {
				return await.Done, err
			}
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
	case k.payload == nil:
		return k.source.CopyTo(s.running, o.DB, k.kind, k.from, k.key, k.replace, k.move, syncLimit)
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
