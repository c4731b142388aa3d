package lint

import (
	"os"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

func loadPlan(t *testing.T) *testplan.Plan {
	t.Helper()
	plan, err := testplan.Load(os.DirFS("."))
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

// Four landings in a row run every test, and none is far over its time.
func TestEveryTestHasAShard(t *testing.T) {
	_, err := loadPlan(t).Check()
	if err != nil {
		t.Error(err)
	}
}

// These tests prove the main job and the two promises, so a lack of time never moves them to a shard.
func TestEssentialTestsAlwaysRun(t *testing.T) {
	essential := map[testplan.Group][]string{
		testplan.Quick: {
			"e2e TestManual", "e2e TestDemoTour", "e2e/gateways TestConformance",
			"e2e TestUsersOverNBD", "e2e TestDatabase", "e2e TestFilesWithoutMount", "e2e TestClientMount", "e2e TestRBDCommands",
			"e2e/curve TestScripts", "internal/server/frontend/s3 TestRclone",
			"e2e TestReleasedFiles", "cmd/atoll TestReleasedGoAPI", "cmd/atoll TestReleasedInterfaces",
			"internal/testing/sim/cluster TestFailoverAndPowerCuts",
		},
		testplan.Always: {"e2e TestRollingUpgrade", "e2e/guest TestGuestPowerCut"},
	}
	jobs := loadPlan(t).Jobs()
	for group, names := range essential {
		for _, name := range names {
			runs := slices.ContainsFunc(jobs, func(j testplan.Job) bool {
				return j.Group == group && slices.ContainsFunc(j.Tests, func(test testplan.Test) bool { return test.String() == name })
			})
			if !runs {
				t.Errorf("%s is not in the group %q of %s", name, group, testplan.TableFile)
			}
		}
	}
}
