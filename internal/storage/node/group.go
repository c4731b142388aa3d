package node

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// maxGroup is how many requests share a commit at most. A hard disk answers so many within a second.
	maxGroup = 128
	// maxWaiting is how many requests wait for a commit at most.
	maxWaiting = 32 * maxGroup
)

// group is a group commit: the requests that arrive while one commit is under way share the next. A caller
// carries it out, so a request that is alone waits for nothing and nobody.
type group[T any] struct {
	node   *Node
	commit func([]T) // It leaves each request's outcome in the request.
	lock   chan struct{}
	limit  int // of waiting

	mu struct {
		sync.Mutex
		waiting []*member[T]
	}
}

// member is a request in a group.
type member[T any] struct {
	request T
	refused error
	done    chan struct{}
}

func newGroup[T any](n *Node, commit func([]T)) *group[T] {
	return &group[T]{node: n, commit: commit, lock: make(chan struct{}, 1), limit: maxWaiting}
}

// do returns nil once the request has been through a commit. After an error it has not reached the disk: the queue was
// full, or ctx ended or the node stopped before its commit began.
func (g *group[T]) do(ctx context.Context, request T) error {
	m := &member[T]{request: request, done: make(chan struct{})}
	if err := g.add(m); err != nil {
		return err
	}
	for ctx.Err() == nil && !m.ended() {
		select {
		case <-m.done:
		case <-ctx.Done():
		case g.lock <- struct{}{}:
			if ctx.Err() == nil && !m.ended() {
				g.commitOldest()
			}
			<-g.lock
		}
	}
	if !m.ended() && g.withdraw(m) {
		return fmt.Errorf("wait for the disk of node %v: %w", g.node.id.Node, atoll.ErrTimeout)
	}
	<-m.done
	return m.refused
}

func (m *member[T]) ended() bool {
	select {
	case <-m.done:
		return true
	default:
		return false
	}
}

func (g *group[T]) add(m *member[T]) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.mu.waiting) >= g.limit {
		return fmt.Errorf("queue of %d is full: %w", g.limit, atoll.ErrBusy)
	}
	g.mu.waiting = append(g.mu.waiting, m)
	return nil
}

// withdraw takes m out of the queue, and reports false if a commit has taken it.
func (g *group[T]) withdraw(m *member[T]) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.Index(g.mu.waiting, m)
	if i >= 0 {
		g.mu.waiting = slices.Delete(g.mu.waiting, i, i+1)
	}
	return i >= 0
}

// commitOldest commits the head of the queue. The caller holds the lock.
func (g *group[T]) commitOldest() {
	g.mu.Lock()
	members := slices.Clone(g.mu.waiting[:min(len(g.mu.waiting), maxGroup)])
	g.mu.waiting = slices.Delete(g.mu.waiting, 0, len(members))
	g.mu.Unlock()
	refused := g.node.stopped()
	if refused == nil {
		requests := make([]T, len(members))
		for i, m := range members {
			requests[i] = m.request
		}
		g.commit(requests)
	}
	for _, m := range members {
		m.refused = refused
		close(m.done)
	}
}
