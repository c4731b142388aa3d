package catalog

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// leftoverPause is the time before each attempt to delete leftovers. A write whose
// answer was lost may still be on its way, and must not arrive after the deletion.
const leftoverPause = atoll.RequestTimeout + tryTimeout

func (c *client) deleteKey(ctx context.Context, key string) error {
	ctx, done := bound(ctx)
	defer done()
	_, _, err := c.commit(ctx, "", Txn{Then: []Op{{Key: key, Delete: true}}, Read: []string{key}})
	return err
}

// deleteLater has a key under the session's lease deleted once the catalog answers.
// The key would otherwise last as long as the session, which can be months.
func (s *Session) deleteLater(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.lost {
		return
	}
	s.mu.leftovers = append(s.mu.leftovers, key)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// deleteLeftovers works for deleteLater until the session ends.
func (s *Session) deleteLeftovers(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-s.lost:
			return
		case <-ctx.Done():
			return
		}
		s.mu.Lock()
		keys := s.mu.leftovers
		s.mu.leftovers = nil
		s.mu.Unlock()
		for len(keys) > 0 && retry.Sleep(ctx, leftoverPause) == nil && !s.Ended() {
			for len(keys) > 0 && s.c.deleteKey(ctx, keys[0]) == nil {
				keys = keys[1:]
			}
		}
	}
}
