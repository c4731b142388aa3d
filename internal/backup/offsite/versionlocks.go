package offsite

import (
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium"
)

// A copy records the lock of its version, but a restore sets none: nobody could delete the result of a drill, and
// whoever can write to a plaintext store could fill the cluster for a century.

// propSchedule is maintenance.PropMadeBy, the property of the versions that a schedule has taken.
const propSchedule = "schedule"

// lockedUntil returns the date of a version's lock, or zero if none holds. It leaves out postponements, so that
// another attempt at a copy has the same metadata.
func lockedUntil(v medium.Version, now time.Time) time.Time {
	if until := v.Lock().Until; until.After(now) {
		return until.UTC()
	}
	return time.Time{}
}

// noteLock says how to give a restored version the lock that the original has.
func (r *Runner) noteLock(j *job, name string, number uint64, until time.Time) {
	if j.Temporary || !until.After(r.cat.Clock().Now()) {
		return
	}
	command := fmt.Sprintf("atoll protect %s@%d --until %s", name, number, until.UTC().Format(time.RFC3339))
	if text := fmt.Sprintf("the original of %s@%d was locked; to lock it again, run %q", name, number, command); !slices.Contains(j.Notes, text) {
		j.note("%s", text)
	}
}
