package medium

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Stalled returns how long appends have been waiting without any acknowledgement.
func (m *Medium) Stalled() (longest time.Duration) {
	for i := range m.lanes {
		if w := m.lanes[i].w.Load(); w != nil {
			longest = max(longest, w.Stalled())
		}
	}
	return longest
}

// ReadQuorums returns the nodes that another primary would need for the medium's own segments.
// Its cost is proportional to their number.
func (m *Medium) ReadQuorums() catalog.ReadQuorums {
	need, cluster := catalog.ReadQuorums{}, m.opts.Catalog.State()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		if st, _, _ := s.get(); st == stateLive || st == stateOpen {
			set := m.copysetOf(cluster, o, s).ID
			need[set] = max(need[set], s.code().Data, 1)
		}
	})
	return need
}

// Resign gives the medium up without writing to any node, for a primary that cannot close it.
// Users get ErrFenced as after a takeover, and the next primary recovers as after a crash. Resign
// retries until the head is released or ctx ends. The caller still closes the medium.
func (m *Medium) Resign(ctx context.Context) error {
	m.lose(fmt.Errorf("the primary has resigned: %w", atoll.ErrFenced))
	lastUsed := map[catalog.Lane]atoll.Ordinal{}
	for i := range m.lanes {
		if w := m.lanes[i].w.Load(); w != nil {
			lastUsed[m.lanes[i].id] = w.Abort()
		}
	}
	var pause time.Duration
	if m.Info().Kind == catalog.KindFS {
		pause = atoll.ResignWait
	}
	for ; sleep(ctx, pause) == nil; pause = time.Second {
		err := m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) { return headResigned(h, lastUsed) })
		if err == nil || errors.Is(err, atoll.ErrFenced) {
			return nil
		}
	}
	return fmt.Errorf("release medium %v: %w", m.id, timeout(ctx.Err()))
}

// headResigned releases a head and abandons its empty segments. Some of their nodes never created them, so a successor
// could not prove them empty without this server's nodes.
func headResigned(h catalog.Head, lastUsed map[catalog.Lane]atoll.Ordinal) (_ catalog.Head, err error) {
	for _, u := range h.Unsealed {
		if last, known := lastUsed[u.Lane]; known && u.Seg.Ordinal > last {
			if h, err = headAbandon(h, u.Seg); err != nil {
				return h, err
			}
		}
	}
	return headReleased(h), nil
}
