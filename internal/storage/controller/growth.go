package controller

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// growEvery is how often short copysets get a node that some server cannot reach.
const growEvery = 5 * time.Minute

// growthPacer spaces out the moves that add such a node. The node copies the data by itself, so a move gains a replica.
// But a primary that cannot reach it answers each move with a new short copyset, and copysets are never deleted.
type growthPacer struct {
	upTo  atoll.CopysetID // The sets up to this one existed at the last turn, and need not wait.
	since time.Time       // The last turn began then.
}

// filter takes the moves out of a plan that have to wait for the next turn.
func (g *growthPacer) filter(p repairPlan, st *catalog.State, now time.Time) repairPlan {
	p.Start = slices.DeleteFunc(p.Start, func(m startMove) bool {
		if m.move.Why != catalog.MoveShort || m.set.Retired || m.set.ID <= g.upTo || reachedByAll(st, st.Nodes[m.move.New]) {
			return false
		}
		if now.Sub(g.since) < growEvery {
			return true
		}
		g.since = now
		for id := range st.Copysets {
			g.upTo = max(g.upTo, id)
		}
		return false
	})
	return p
}
