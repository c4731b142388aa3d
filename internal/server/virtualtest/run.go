package virtualtest

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// runtimePatched is set by scripts/toolexec.sh.
var runtimePatched string

const (
	// testVariable tells a process the name of its one test.
	testVariable = "ATOLL_VIRTUAL_TEST"
	// bodyName is the name of the subtest that runs in the bubble.
	bodyName = "virtual"
	// A test hangs if it takes virtualLimit.
	virtualLimit = 30 * time.Minute
)

// Run runs a test's body in virtual time. The test states its tier and calls t.Parallel before. The body may have
// subtests, but neither it nor they may skip.
func Run(t *testing.T, body func(*testing.T)) {
	t.Helper()
	RunAt(t, time.Now(), body)
}

// RunAt is Run with a virtual clock that starts at a given time, at which real files may look old.
func RunAt(t *testing.T, start time.Time, body func(*testing.T)) {
	t.Helper()
	switch {
	case os.Getenv(testVariable) == t.Name():
		runInBubble(t, start, body)
	case Available():
		runInProcess(t)
	default:
		body(t)
	}
}

// Available reports whether Run uses virtual time.
func Available() bool { return runtimePatched != "" && !tiertest.FullSize() }

// Limit returns how long something may take: the promised time in virtual time, and otherwise the one that
// allows for a busy machine.
func Limit(promised, underLoad time.Duration) time.Duration {
	if Active() {
		return promised
	}
	return underLoad
}

// runInProcess runs the test again, alone in a process. The patched runtime would let time pass while the
// bubble waits for another test's mutex, and pools would hand its channels to other tests.
func runInProcess(t *testing.T) {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	// Tests in real time go first. A subtest that waited for a parallel slot would stop the clock.
	cmd := exec.Command("nice", "-n", "5", program, "-test.run="+pattern, "-test.v", "-test.parallel=1000", fmt.Sprint("-test.short=", testing.Short()))
	deadline, limited := t.Deadline()
	if limited { // The process ends first, and shows its stacks.
		cmd.Args = append(cmd.Args, fmt.Sprint("-test.timeout=", time.Until(deadline)*9/10))
	}
	cmd.Env = append(os.Environ(), testVariable+"="+t.Name(), tiertest.SlotsVariable+"=", "GOMAXPROCS=1", "GOGC=200", "GORACE=atexit_sleep_ms=0")
	out, err := cmd.CombinedOutput()
	text := string(out)
	_, _ = t.Output().Write(out)
	switch {
	case err != nil:
		t.Errorf("in virtual time: %v", err)
	case strings.Contains(text, "--- SKIP: ") || !strings.Contains(text, "--- PASS: "+t.Name()+"/"+bodyName):
		t.Error("in virtual time, the test or a part of it did not run")
	}
	if cmd.ProcessState != nil {
		t.Log("processor time:", (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Round(time.Millisecond))
	}
}

// runInBubble fails if the body leaves a goroutine behind.
func runInBubble(t *testing.T, start time.Time, body func(*testing.T)) {
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(start)) // With Run, the clock agrees with the times of files.
		hung := time.AfterFunc(virtualLimit, func() {
			debug.SetTraceback("all")
			panic(fmt.Sprint("the test has not ended after a virtual ", virtualLimit))
		})
		defer hung.Stop()
		current = newWorld(tiertest.Seed(t))
		t.Run(bodyName, body) // The bubble's own T refuses subtests.
		current.close()
		time.Sleep(time.Minute) // Goroutines that wait for a timeout end.
	})
}
