package node

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
)

var errDeferred = fmt.Errorf("deferred in favor of clients: %w", atoll.ErrBusy)

// verifyProgress is how many blocks a deferred Verify has found intact, and when it stopped.
type verifyProgress struct {
	blocks atoll.BlockNo
	at     time.Time
}

// deferVerify lets the retry of a Verify continue after the intact blocks.
func (s *seg) deferVerify(intact atoll.BlockNo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.verified = &verifyProgress{intact, time.Now()}
}

// resumeVerify returns the block at which a Verify begins. Only a prompt retry skips any.
func (s *seg) resumeVerify(ctx context.Context) atoll.BlockNo {
	s.mu.Lock()
	defer s.mu.Unlock()
	progress := s.mu.verified
	s.mu.verified = nil
	if progress == nil || !qos.Deferrable(ctx) || time.Since(progress.at) > atoll.RequestTimeout {
		return 0
	}
	return progress.blocks
}
