package disks

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

// Restored metadata can be older than a node that was added and then removed. No command can remove that node again.
func TestMissingDiskOfUnknownNode(t *testing.T) {
	d := &Set{opts: Options{Configured: []string{"/mnt/a"}}}
	d.mu.missing = map[string]Missing{"/mnt/a": {node: 8}}
	got := d.Problems(&catalog.State{}, "h1")
	if len(got) != 1 || got[0].Severity != catalog.SeverityDegraded || !strings.Contains(got[0].Text, "held node 8") ||
		!strings.Contains(got[0].Fix, "remove it from the server's settings") {
		t.Errorf("problems: %+v", got)
	}
}
