package driver

import (
	"context"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Locks lets one call at a time work on a volume or snapshot. The zero value is ready for use.
type Locks struct {
	mu   sync.Mutex
	held map[string]chan struct{} // Each channel is closed when its key is unlocked.
}

// TryLock takes all keys or none. It never waits: if a key is held it returns ABORTED, and
// Kubernetes retries later.
func (l *Locks) TryLock(keys ...string) (unlock func(), err error) {
	unlock, _, err = l.try(keys)
	return unlock, err
}

// Lock is TryLock, but waits until ctx ends. It is for the source of a snapshot or clone, which many different calls
// may need concurrently.
func (l *Locks) Lock(ctx context.Context, keys ...string) (unlock func(), err error) {
	for {
		unlock, released, err := l.try(keys)
		if err == nil {
			return unlock, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, err
		}
	}
}

func (l *Locks) try(keys []string) (unlock func(), released <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		if other := l.held[key]; other != nil {
			return nil, other, status.Errorf(codes.Aborted, "another call is working on %.200q", key)
		}
	}
	if l.held == nil {
		l.held = map[string]chan struct{}{}
	}
	done := make(chan struct{})
	for _, key := range keys {
		l.held[key] = done
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, key := range keys {
			delete(l.held, key)
		}
		close(done)
	}, nil, nil
}
