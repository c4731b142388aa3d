package resp

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/budget"
)

// The memory of a script counts while it runs.
func TestScriptDrawsOnMemory(t *testing.T) {
	runtime.GC() // or garbage that goes would hide what is added
	synctest.Test(t, func(t *testing.T) {
		share := budget.NewShare(budget.Redis, 1<<20)
		end := watchMemory(func(err error) { t.Error(err) }, share)
		time.Sleep(2 * scriptWatch)
		held := make([]byte, 64<<20)
		time.Sleep(2 * scriptWatch)
		if share.Used() == 0 {
			t.Errorf("%d bytes are not counted", len(held))
		}
		runtime.KeepAlive(held)
		end()
		if time.Sleep(2 * scriptWatch); share.Used() != 0 {
			t.Errorf("%d bytes are still counted", share.Used())
		}
	})
}
