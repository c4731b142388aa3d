package controller

import (
	"fmt"

	"github.com/atollstore/atoll/internal/catalog"
)

// waitOf says what a new member of a copyset waits for, and what helps.
func waitOf(st *catalog.State, s catalog.Stall) (what, fix string) {
	switch {
	case s.Silent != 0:
		return "an answer from " + nodeNames(st, s.Silent),
			fmt.Sprintf(`start that node's server, or repair the network to it; if the node is lost: "atoll node remove %v"`, s.Silent)
	case s.Medium != "":
		return fmt.Sprintf("%q, some of whose replicas are unsealed or differ", s.Medium),
			`if that medium does not open, fix that first; otherwise give it a new primary with "atoll move", or restart its server`
	}
	return "a medium that has not finished its writes", "fix the media that do not open or whose writes make no progress"
}
