package volume

import "time"

// idleTime is how long a pool's traffic must stay below idleRate before its clients count as idle.
const idleTime = 10 * time.Second

// sampleTraffic notes whether the volumes have read and written much since the last call, about a second ago.
func (p *Pool) sampleTraffic(volumes []*Volume) {
	var bytes int64
	for _, v := range volumes {
		total := v.stats.readBytes.Load() + v.stats.writeBytes.Load()
		bytes += total - v.reclaim.sampled.Swap(total)
	}
	if bytes >= idleRate || p.busy.Load() == nil {
		now := time.Now()
		p.busy.Store(&now)
	}
}

// clientsIdle reports whether there has been little traffic for idleTime. Without Maintain, that is never known.
func (p *Pool) clientsIdle() bool {
	busy := p.busy.Load()
	return busy != nil && time.Since(*busy) >= idleTime
}

// Idle reports whether a round of idle compaction could start now.
func (p *Pool) Idle() bool { return p.clientsIdle() && p.compacting.Load() == nil }

// tryIdleRound reports whether v may run a round of idle compaction. If so, the caller clears p.compacting afterwards.
func (p *Pool) tryIdleRound(v *Volume) bool {
	return p.clientsIdle() && p.compacting.CompareAndSwap(nil, v)
}
