package manage

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// A server retries logRetries records every logRetryEvery, since each may open a medium.
	logRetryEvery = 10 * time.Second
	logRetries    = 16
	// maxUnlogged bounds the media that wait for that. The record of any other is logged with its next write.
	maxUnlogged = 1 << 14
)

// unloggedSet queues the media whose changed records are not in their logs yet.
type unloggedSet struct {
	mu     sync.Mutex
	queue  []atoll.MediumID
	queued map[atoll.MediumID]bool
}

func (u *unloggedSet) add(id atoll.MediumID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.queued == nil {
		u.queued = map[atoll.MediumID]bool{}
	}
	if !u.queued[id] && len(u.queue) < maxUnlogged {
		u.queue, u.queued[id] = append(u.queue, id), true
	}
}

// take removes and returns up to n of those that have waited longest.
func (u *unloggedSet) take(n int) (ids []atoll.MediumID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	n = min(n, len(u.queue))
	ids, u.queue = u.queue[:n:n], u.queue[n:]
	for _, id := range ids {
		delete(u.queued, id)
	}
	return ids
}

// retry tries one round of media, and queues those again that fail. The first timeout ends the round: that open is
// still under way, and each further one would add to the load. An open that is repeated pays from the retry budget itself.
func (u *unloggedSet) retry(try func(atoll.MediumID) error) {
	ids := u.take(logRetries)
	for i, id := range ids {
		err := try(id)
		if errors.Is(err, atoll.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) {
			for _, id := range slices.Concat(ids[i+1:], ids[i:i+1]) { // The late one must not end the next round too.
				u.add(id)
			}
			return
		}
		if err != nil {
			u.add(id)
		}
	}
}

// retryLogging queues a medium if its record could not be logged.
func (rs *Records) retryLogging(id atoll.MediumID, err error) {
	if err != nil {
		rs.log.Debug("record not repeated in the log; retrying", "medium", id, "err", err)
		rs.unlogged.add(id)
	}
}

// StartLogRetries retries the records that could not be logged when they changed.
func (rs *Records) StartLogRetries() (stop func() error) {
	return periodic.Start(context.Background(), periodic.Loop(logRetryEvery, func(ctx context.Context) {
		rs.unlogged.retry(func(id atoll.MediumID) error { return rs.logByID(ctx, id) })
	}))
}

// logByID logs a medium's current record, unless the medium has been removed.
func (rs *Records) logByID(ctx context.Context, id atoll.MediumID) error {
	rec, err := rs.cat.Medium(ctx, id)
	if errors.Is(err, atoll.ErrNotExist) || err == nil && rec.State != catalog.MediumLive {
		return nil
	}
	if err == nil {
		_, err = rs.LogRecord(ctx, &atollv1.LogRecordRequest{Name: rec.Name})
	}
	return err
}
