package wire

import (
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file tells the sender of a batch that its forwarder's queue moves, whichever sender's parts are ahead in it.

const (
	// It takes progressBytes of parts within forwardDelay to count as progress, so that a trickle does not. Reports are
	// at least progressEvery apart.
	progressBytes = 512 << 10
	progressEvery = forwardDelay / 5
	// maxUpstreams bounds the copysets whose forwarder a session remembers.
	maxUpstreams = 1024
)

// inflow counts the parts that come on one connection. Only its receiving goroutine uses the fields.
type inflow struct {
	bytes int
	since time.Time
}

// add counts a part, and returns whether a report is due.
func (in *inflow) add(bytes int) bool {
	now := time.Now()
	if now.Sub(in.since) > forwardDelay {
		*in = inflow{since: now}
	}
	in.bytes += bytes
	due := in.bytes >= progressBytes && now.Sub(in.since) >= progressEvery
	if due {
		*in = inflow{since: now}
	}
	return due
}

// upstream describes the last part that was forwarded for one sender and copyset. The next will take the same route.
type upstream struct {
	inflow *inflow
	serial uint64 // The part belonged to this assembly. Older ones have been overtaken, and may have lost parts.
}

func (c *session) noteUpstream(copyset atoll.CopysetID, u upstream) {
	if c.upstreams == nil || len(c.upstreams) >= maxUpstreams {
		c.upstreams = map[atoll.CopysetID]upstream{}
	}
	c.upstreams[copyset] = u
}

// reportProgress sends a pending receipt for each batch that waits for parts from a connection.
func (as *assembler) reportProgress(from *inflow) {
	as.mu.Lock()
	defer as.mu.Unlock()
	for id, b := range as.batches {
		if b.job == nil {
			continue
		}
		u := b.session.upstreams[id.replica.seg.Copyset]
		if u.inflow == from && b.serial >= u.serial {
			b.session.sendReceipt(b.job.id, receipt{flags: receiptPending})
		}
	}
}
