package mimei

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// An import replaces cur, so nobody else may write to it meanwhile (G5). The steps:
//
//  1. The mid enters keyLocked, and calls that write are refused.
//  2. Backend.Lock ends every use of cur and keeps the other gateways out.
//  3. cur is compared with the last version. If it differs, the import is refused.
//  4. record.Importing is set, cur is filled, and making the version clears the flag.
//  5. The lock is released, and the mid leaves keyLocked.
//
// cur is discarded only while record.Importing is set, when it holds nobody's writes. After a
// crash, the server that has the sessions next finds the mid in keyLocked and finishes.

// keyLocked is the set of mids whose cur may be locked.
var keyLocked = []byte("locked")

// recoverPeriod is how often interrupted imports are looked for.
const recoverPeriod = 2 * time.Second

// lock gives the caller, who has exclusive access to the medium's versions, the sole use of cur. The caller must call
// unlock, also after an error.
func (s *Service) lock(ctx context.Context, r *record) error {
	s.setImporting(r.Mid, true)
	if err := s.note(ctx, func(tx *db.Tx) error { _, err := tx.SAdd(keyLocked, []byte(r.Mid)); return err }); err != nil {
		return err
	}
	return s.setLock(ctx, r, true)
}

// unlock rolls back an unfinished import and lets others use cur. The caller has exclusive access to the medium's
// versions. If it fails, recoverImports retries.
func (s *Service) unlock(ctx context.Context, mid string) error {
	defer s.setImporting(mid, false)
	h, err := s.settle(ctx, mid)
	if err == nil && h.r.Importing {
		err = s.discard(ctx, h)
	}
	if err == nil {
		err = s.setLock(ctx, h.r, false)
	}
	if err != nil {
		return err
	}
	return s.note(ctx, func(tx *db.Tx) error { _, err := tx.SRem(keyLocked, []byte(mid)); return err })
}

// setLock calls Backend.Lock at the medium's primary.
func (s *Service) setLock(ctx context.Context, r *record, on bool) error {
	return atPrimary(ctx, func() error { return s.backend.Lock(s.delegate(ctx, r), r.kind(), r.name(), on) }, func(there *Elsewhere) error {
		q := question{Op: opLock, Name: r.name(), NewName: string(r.kind())}
		if on {
			q.Flags = 1
		}
		_, leave, err := there.open(ctx, q)
		if err == nil {
			leave()
		}
		return err
	})
}

func (s *Service) setImporting(mid string, on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on {
		s.mu.importing[mid] = true
	} else {
		delete(s.mu.importing, mid)
	}
}

// refuseImporting fails while an import has locked cur. A call that writes must check this after it has opened the
// medium: an earlier Visit ends when the lock is taken, but a later one does not.
func (s *Service) refuseImporting(mid string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.importing[mid] {
		return fail(mimei.ErrConflict, "medium %s is being imported to; retry when that has ended", mid)
	}
	return nil
}

// recoverImports unlocks the media whose imports were interrupted, until ctx ends.
func (s *Service) recoverImports(ctx context.Context, anyLocked func() bool) {
	for range retry.Every(ctx, recoverPeriod) {
		if !s.Home() && (anyLocked == nil || !anyLocked()) {
			continue
		}
		var mids [][]byte
		err := s.book(ctx, func(tx *db.Tx) (err error) {
			mids, err = tx.Members(db.Set, keyLocked)
			return err
		})
		if err != nil {
			continue // Another server has the sessions, or the next round retries.
		}
		for _, mid := range mids {
			err := s.recoverImport(asServer(ctx), string(mid))
			if err != nil && ctx.Err() == nil && convert(err).Code != mimei.ErrNotExist {
				// A missing medium may come back from the trash.
				s.log.WarnContext(ctx, "interrupted import not rolled back; retrying", "mid", string(mid), "err", err)
			}
		}
	}
}

func (s *Service) recoverImport(ctx context.Context, mid string) error {
	if s.refuseImporting(mid) != nil {
		return nil // The import is still running.
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	done, err := s.alone(ctx, mid)
	if err != nil {
		return err
	}
	defer done()
	if err := s.unlock(ctx, mid); err != nil {
		return fmt.Errorf("unlock: %w", err)
	}
	return nil
}
