package controller

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// A move cannot finish while a member that stays is dead. The dead member is replaced all the same, even if
// the move has taken the last live member or the only spare node.
func TestMoveYieldsToLostMember(t *testing.T) {
	for _, why := range []catalog.MoveReason{catalog.MoveDrain, catalog.MoveErrors, catalog.MoveApart, catalog.MoveBalance, catalog.MoveShort} {
		for _, c := range []struct{ replicas, nodes int }{{2, 3}, {2, 5}, {3, 4}, {3, 5}} {
			st := cluster(c.nodes)
			st.Copies[c.replicas] = true
			move := catalog.Move{Old: 1, New: atoll.NodeID(c.nodes), Why: why}
			switch why {
			case catalog.MoveDrain:
				change(st, 1, func(n *catalog.Node) { n.State = catalog.NodeDraining })
			case catalog.MoveErrors:
				change(st, 1, func(n *catalog.Node) { n.Report.ReadOnly = true })
			case catalog.MoveShort:
				move.Old = 0
			}
			down(st, 2, time.Hour)
			s := catalog.Copyset{ID: 1, Nodes: sortedNodes(st)[:c.replicas], Moves: []catalog.Move{move}}
			for round := range 5 {
				st.Copysets[1] = s
				p := planRepair(st, noon, 0)
				for _, cancel := range p.Cancel {
					s.Moves = slices.DeleteFunc(s.Moves, func(m catalog.Move) bool { return m.New == cancel.id })
				}
				for _, start := range p.Start {
					s.Moves = append(s.Moves, start.move)
				}
				if round == 4 && len(p.Cancel)+len(p.Start) > 0 {
					t.Errorf("%s, %+v: the plans do not end: %s", why, c, show(p))
				}
			}
			if !s.Leaving(2) {
				t.Errorf("%s, %+v: the dead member stays", why, c)
			}
		}
	}
}

func TestShortSetWaitsWhileAServerSeemsDead(t *testing.T) {
	st := cluster(3)
	st.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2}}
	for _, dead := range []bool{true, false} {
		st.Processes = map[atoll.UUID]catalog.Process{{3}: {Challenged: dead}}
		if starts := planRepair(st, time.Now(), 0).Start; (len(starts) == 0) != dead {
			t.Errorf("a server seems dead: %v; the plan starts %+v", dead, starts)
		}
	}
}
