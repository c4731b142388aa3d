package heal

import (
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestMovesOfABackupAreNotCarriedOut(t *testing.T) {
	st := &catalog.State{Copysets: map[atoll.CopysetID]catalog.Copyset{
		1: {ID: 1, Nodes: []atoll.NodeID{1, 2, 3}, Moves: []catalog.Move{{Old: 3, New: 4, Settled: true}}},
	}}
	if len(incoming(st, 4)) != 1 {
		t.Error("node 4 joins no copyset")
	}
	st.Restored = &catalog.Restored{}
	if len(incoming(st, 4)) != 0 {
		t.Error("node 4 joins a copyset before the catalog is reconciled")
	}
}
