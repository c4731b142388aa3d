package volume

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// MinimumPoll is how often a snapshot checks whether a volume has fallen below its minimum of replicas.
const MinimumPoll = 100 * time.Millisecond

// withMinimum is a Store whose appends can wait for a minimum of replicas.
type withMinimum interface {
	MinReplicas() int
	BelowMinimum() bool
}

var _ withMinimum = onMedium{}

// BelowMinimum reports whether a write would wait for replicas now.
func (v *Volume) BelowMinimum() bool {
	s, ok := v.store.(withMinimum)
	return ok && s.BelowMinimum()
}

// MaxReplicaWait returns how long a write may wait for replicas. A caller that cannot survive a failed
// write adds it to its deadline.
func (v *Volume) MaxReplicaWait() time.Duration {
	s, ok := v.store.(withMinimum)
	if !ok || s.MinReplicas() == 0 {
		return 0
	}
	return stream.MaxReplicaWait
}

// step runs a part of a job that outlasts the caller's context. A snapshot's step is canceled nevertheless once the
// caller has given up and the volume is below its minimum: it would wait until its deadline, and the other volumes
// of the group would take no writes meanwhile.
func (j *job) step(ctx, caller context.Context, run func(context.Context)) {
	if j.event.Target != 0 {
		run(ctx)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	watched := make(chan struct{})
	stop := context.AfterFunc(caller, func() {
		defer close(watched)
		defer cancel()
		for !j.v.BelowMinimum() {
			if retry.Sleep(ctx, MinimumPoll) != nil {
				return
			}
		}
	})
	run(ctx)
	cancel()
	if !stop() {
		<-watched
	}
}
