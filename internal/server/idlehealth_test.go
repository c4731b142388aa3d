package server

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Status counts the idle media that a dead disk affects and the lists mark them, without opening one.
func TestIdleMediaOnDeadDisk(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testIdleMediaOnDeadDisk)
}

func testIdleMediaOnDeadDisk(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	s := start(t, cfg, Options{Faults: true})
	if st := statusOf(t, s); st.RawUsedBytes-st.RawOtherBytes > 1<<20 || st.ServersTotal != 1 {
		t.Errorf("an empty cluster: %v", st)
	}
	for _, name := range []string{"written", "unused"} {
		create(t, s, name, "writethrough")
	}
	writeAndClose(t, s, "written")
	mustStop(t, s)
	s = start(t, cfg, Options{Faults: true})
	defer mustStop(t, s)
	awaitHealthy(t, s)
	if _, err := s.control.Demo.Inject(t.Context(), &atollv1.InjectRequest{Node: 2, Fault: "kill"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "node 2 is down", func() bool { return !nodeIsUp(s, 2) })

	st := statusOf(t, s)
	counted := func(p *atollv1.Problem) bool { return p.Text == "1 of 2 media has fewer replicas than wanted" }
	if len(st.Causes) == 0 || !strings.Contains(st.Causes[0].Text, "disk "+cfg.disks()[1]) || !slices.ContainsFunc(st.Causes[0].Consequences, counted) {
		t.Errorf("causes: %v", st.Causes)
	}
	c := client(t, s)
	volumes, err := c.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	entries, err := c.Names.ListDirectory(t.Context(), &atollv1.ListDirectoryRequest{Usage: true})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, v := range volumes.Volumes {
		if got[v.Name] = v.Health; v.Open {
			t.Errorf("%s was opened", v.Name)
		}
	}
	for _, e := range entries.Entries {
		got[e.Path] += " " + e.Health
	}
	if want := map[string]string{"written": "degraded degraded", "unused": "healthy healthy"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
