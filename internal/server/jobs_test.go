package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A job that keeps failing at the leader is a note at another server, for administrators, until its cause is gone.
func TestFailingJobReachesStatus(t *testing.T) {
	tiertest.Standard(t)
	if !virtualtest.Available() {
		tiertest.Long(t)
	}
	t.Parallel()
	virtualtest.Run(t, testFailingJobReachesStatus)
}

func testFailingJobReachesStatus(t *testing.T) {
	leader, other := pair(t, Options{})
	awaitHealthy(t, other)
	schedule := func(spec string) {
		if err := leader.cat.SetSchedule(t.Context(), 1, spec); err != nil {
			t.Fatal(err)
		}
	}
	listed := func() bool { return hasProblem(statusOf(t, other), "job-failing") }
	schedule("unreadable")
	time.Sleep(50 * time.Second)
	if listed() {
		t.Error("the job is listed within a minute")
	}
	time.Sleep(10 * time.Second)
	eventually(t, "the job is listed", listed)
	want := "server " + leader.session().Process().Host + " cannot run snapshot schedules: "
	hasError := func(note string) bool { return strings.HasPrefix(note, want) && strings.Contains(note, "unreadable") }
	st := statusOf(t, other)
	if st.Health != "healthy" || !slices.ContainsFunc(st.Notes, hasError) {
		t.Errorf("the cluster is %s, with the notes %q", st.Health, st.Notes)
	}
	visible := health.VisibleHealth(other.monitor.Health(), false).Notes
	if len(visible) != len(st.Notes)-1 || slices.ContainsFunc(visible, hasError) {
		t.Errorf("a plain user sees %q of %q", visible, st.Notes)
	}
	schedule("")
	time.Sleep(time.Minute) // Schedules retry after this time.
	eventually(t, "the note is gone", func() bool { return !listed() })
}
