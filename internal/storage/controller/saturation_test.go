package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestStalledMediaStandBeneathWhatIsSaturated(t *testing.T) {
	stalled := catalog.Problem{Code: "medium-stalled", Severity: critical, Object: "vm", Fix: "start the nodes that are down"}
	for want, wait := range map[string]time.Duration{"node 2 (disk /mnt/b on h2) is saturated": 0, "the processor of server h2 is saturated": 2 * time.Second} {
		st := inUse()
		change(st, 2, func(n *catalog.Node) { n.Path, n.Process, n.Report.Saturated = "/mnt/b", atoll.UUID{2}, true })
		st.Processes = map[atoll.UUID]catalog.Process{{2}: {Host: "h2", Problems: append(ProcessorProblems("h2", wait), stalled)}}
		causes := Causes(st, Health(st).Problems, nil)
		if len(causes) != 1 || !strings.HasPrefix(causes[0].Text, want) || causes[0].Severity != critical || causes[0].Consequences[0].Fix != "" {
			t.Errorf("want %q as the only cause and advice: %+v", want, causes)
		}
	}
}
