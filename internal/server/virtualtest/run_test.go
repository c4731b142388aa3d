package virtualtest_test

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const flawVariable = "ATOLL_TEST_FLAW"

// flaws are ways in which a body goes wrong, each with a text that the output must then have.
var flaws = map[string]func(*testing.T){
	"a wrong result":            func(t *testing.T) { t.Run("subtest", func(t *testing.T) { t.Error("a wrong result") }) },
	"a part of it did not run":  func(t *testing.T) { t.Run("subtest", func(t *testing.T) { t.SkipNow() }) },
	"blocked goroutines remain": func(*testing.T) { go func() { <-make(chan int) }() },
	"has not ended after":       func(*testing.T) { time.Sleep(time.Hour) },
}

func needVirtualTime(t *testing.T) {
	if !virtualtest.Available() {
		tiertest.NotApplicable(t, "the tests of servers run in real time")
	}
}

func TestTimePassesBesideAMutex(t *testing.T) {
	needVirtualTime(t)
	virtualtest.Run(t, func(t *testing.T) {
		var mu sync.Mutex
		mu.Lock()
		begun := time.Now()
		time.AfterFunc(10*time.Minute, mu.Unlock)
		mu.Lock()
		defer mu.Unlock()
		if time.Since(begun) != 10*time.Minute {
			t.Errorf("the wait took %v", time.Since(begun))
		}
	})
}

func TestFlawsFailTheTest(t *testing.T) {
	needVirtualTime(t)
	chosen := os.Getenv(flawVariable)
	if chosen != "" {
		virtualtest.Run(t, flaws[chosen])
		return
	}
	for text := range flaws {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), flawVariable+"="+text)
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), text) {
			t.Errorf("want a failure with %q, got %v:\n%s", text, err, out)
		}
	}
}
