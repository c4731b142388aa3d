package heal

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// Copysets whose replacement waits do not keep a node from the others.
func TestWaitingCopysetsBlockNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		o := c.Owner("healer")
		w := newWorker(&Healer{opts: Options{Catalog: o.Catalog, Nodes: o.Nodes}, log: slog.New(slog.DiscardHandler)}, 3, c.Node(3))
		visited := map[atoll.CopysetID]bool{}
		for range 3 {
			var unsettled []catalog.Copyset
			for id := range atoll.CopysetID(3 * setsAtOnce) {
				unsettled = append(unsettled, catalog.Copyset{ID: id + 1, Nodes: []atoll.NodeID{1, 2}, Moves: []catalog.Move{{Old: 2, New: 3}}})
			}
			sets := w.ripe(unsettled)
			for _, set := range sets {
				visited[set.ID] = true
			}
			w.pass(t.Context(), o.Catalog.State(), sets)
			time.Sleep(again)
		}
		if len(visited) != 3*setsAtOnce {
			t.Errorf("three passes have looked at %v", visited)
		}
	})
}
