package mirror

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// This file bounds the time and the space that versions may take from a follower's snapshots (MR12).

// minStep is how long a step receives versions even if a snapshot is due, so that they arrive in the end.
const minStep = time.Second

// stopBy shortens the step, so that it ends at about a deadline.
func (c *versionCopier) stopBy(deadline time.Time) {
	c.stopAt = time.Now().Add(min(max(time.Until(deadline), minStep), receiveTime))
}

func (c *versionCopier) timeIsUp() bool { return !time.Now().Before(c.stopAt) }

// sighting says when a server began to receive a snapshot.
type sighting struct {
	snapshot string
	time     time.Time
}

// pendingSince returns when this server began to receive a mirror's pending snapshot. The snapshot's own time
// is by another clock, and that of a demotion may be long ago.
func (g *Manager) pendingSince(m catalog.Mirror) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.pending[m.Name].snapshot != m.Pending.ID {
		g.mu.pending[m.Name] = sighting{m.Pending.ID, time.Now()}
	}
	return g.mu.pending[m.Name].time
}

var errNoHeadroom = fmt.Errorf("versions are copied only while a quarter of this cluster's space and of the quota is free: %w", atoll.ErrNoSpace)

// hasHeadroom reports whether the medium may receive versions.
func (c *versionCopier) hasHeadroom() bool {
	if account := quota.Of(c.local); account.Limited() {
		if total, free := account.Space(); free < total/4 {
			return false
		}
	}
	var held int64
	for _, n := range c.manager.cat.State().Nodes {
		held += max(n.Report.Held(), 0)
	}
	total, free := c.local.Volume().Space()
	return free >= min(total/4, held/3) // The total also has the space that other programs use on the disks.
}
