package volume

import (
	"time"

	"github.com/atollstore/atoll/internal/storage/stream"
)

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
