package controller

import (
	"fmt"

	"github.com/atollstore/atoll/internal/catalog"
)

// stalls names the copies that keep failing or waiting, each of which holds up a repair or a drain.
func (h *judge) stalls() {
	for _, id := range sortedNodes(h.st) {
		healing := h.st.Nodes[id].Report.Healing
		if healing == nil || healing.Stall.Segments == 0 {
			continue
		}
		s := healing.Stall
		cause, fix := s.Err, "check the disks and the network of the nodes involved; the copy is retried"
		if s.Damaged {
			cause = "no node that is up has an intact replica of some of its data"
			fix = fmt.Sprintf(`bring back nodes that are down; if none is, "atoll verify %s" shows the damage: `+
				`save what is readable, then delete the medium and purge it from the trash`, catalog.Operand(s.Medium))
		}
		p := h.add(degraded, "repair-stalled", fix, "a repair or drain cannot finish, because %s cannot copy %q: %s", nodeNames(h.st, id), s.Medium, cause)
		if s.Waits {
			cause, p.Fix = waitOf(h.st, s)
			p.Text = fmt.Sprintf("a repair or drain cannot finish, because %s waits for %s", nodeNames(h.st, id), cause)
		} else if s.Segments > 1 {
			p.Text += fmt.Sprintf(" (%d segments fail in all)", s.Segments)
		}
		p.Object, p.Private = "node "+id.String(), true
	}
}
