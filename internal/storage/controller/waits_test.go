package controller

import (
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

// A repair that waits is a problem that names what it waits for.
func TestWaitingRepairIsAProblem(t *testing.T) {
	for want, stall := range map[string]catalog.Stall{
		"node 2 (h2)": {Segments: 1, Waits: true, Silent: 2},
		`"photos"`:    {Segments: 3, Waits: true, Medium: "photos"},
		"a medium":    {Segments: 1, Waits: true},
	} {
		st := inUse()
		change(st, 4, func(n *catalog.Node) { n.Report.Healing = &catalog.Healing{Stall: stall} })
		problems := Health(st).Problems
		if !slices.ContainsFunc(problems, func(p catalog.Problem) bool {
			return p.Code == "repair-stalled" && strings.Contains(p.Text, want) && !strings.Contains(p.Text, "cannot copy") && p.Fix != ""
		}) {
			t.Errorf("no problem names %s: %v", want, problems)
		}
	}
}
