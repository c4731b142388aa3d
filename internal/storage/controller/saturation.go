package controller

import (
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	codeProcessorSaturated = "processor-saturated"
	fixLoad                = `find the busiest media with "atoll top", and reduce or limit their load`

	// Work that waits noteWait for a processor is worth a note, and from degradedWait on it lowers the grade.
	noteWait     = 100 * time.Millisecond
	degradedWait = time.Second
)

// ProcessorProblems returns the problem, if any, of a server whose work usually waits so long for a processor.
func ProcessorProblems(host string, wait time.Duration) []catalog.Problem {
	if wait < noteWait {
		return nil
	}
	severity, minWait := note, noteWait
	if wait >= degradedWait {
		severity, minWait = degraded, degradedWait
	}
	return []catalog.Problem{{
		Code: codeProcessorSaturated, Severity: severity, Object: host,
		Text: fmt.Sprintf("the processor of server %s is saturated: work waits %v or longer for it", host, minWait),
		Fix:  `give the server more cores or a higher CPU limit, or stop other programs there; or ` + fixLoad + `, or pass them to other servers with "atoll move"`,
	}}
}

// saturation reports the saturated disks. It leaves out those of a server whose processor alone explains the wait.
func (h *judge) saturation() {
	starved := func(p catalog.Problem) bool { return p.Code == codeProcessorSaturated && p.Severity != note }
	h.group(slices.DeleteFunc(sortedNodes(h.st), func(id atoll.NodeID) bool {
		n := h.st.Nodes[id]
		return !n.Report.Saturated || !readable(n) || slices.ContainsFunc(h.st.Processes[n.Process].Problems, starved)
	}), diskSaturated)
}
