package qos

import (
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// crowd is a light flow and three heavy ones.
type crowd struct {
	Fair
	now   time.Duration
	light *Flow
	heavy []*Flow
	woken []int
}

var heavyLoad = Load{Writes: 1, Blocks: 512}

func newCrowd() *crowd {
	c := &crowd{now: time.Second}
	c.light = c.NewFlow(false, nil)
	for i := range 3 {
		c.heavy = append(c.heavy, c.NewFlow(false, func() { c.woken = append(c.woken, i) }))
	}
	return c
}

// send reports whether a heavy flow with nothing in flight could start a batch.
func (c *crowd) send(i int) bool {
	if c.heavy[i].Ask(c.now, Load{}, heavyLoad) == 0 {
		c.heavy[i].Report(c.now, Load{}, true)
		return false
	}
	c.heavy[i].Report(c.now, heavyLoad, false)
	return true
}

// contended returns a crowd in which flow 0 fills the window and the others wait.
func contended(t *testing.T) *crowd {
	c := newCrowd()
	c.light.Done(c.now, time.Millisecond)
	c.light.Done(c.now, time.Millisecond)
	if !c.send(0) || c.send(1) || c.send(2) || c.light.Ask(c.now, Load{}, Load{1, 1}) != math.MaxInt {
		t.Fatal("only the first heavy flow and the light one should pass")
	}
	return c
}

func TestFairNeedsASteadyLightFlow(t *testing.T) {
	for name, before := range map[string]func(*crowd){
		"none":        func(*crowd) {},
		"rare writes": func(c *crowd) { c.light.Done(0, 1); c.light.Done(c.now, 1) },
		"now heavy":   func(c *crowd) { c.heavy[0].Done(c.now, 1); c.heavy[0].Done(c.now, 1) },
		"background":  func(c *crowd) { l := c.NewFlow(true, nil); l.Done(c.now, 1); l.Done(c.now, 1) },
	} {
		c := newCrowd()
		if before(c); !c.send(0) || !c.send(1) || !c.send(2) {
			t.Errorf("%s: a heavy flow waits", name)
		}
	}
}

func TestFairPassesTurnsOn(t *testing.T) {
	finish := func(c *crowd, i int) { c.heavy[i].Report(c.now, Load{}, false) }
	for name, test := range map[string]struct {
		event func(*crowd)
		woken []int
	}{
		"in order":            {func(c *crowd) { finish(c, 0); c.send(0) }, []int{1}},
		"a waiter ends":       {func(c *crowd) { finish(c, 1); finish(c, 0) }, []int{2}},
		"a turn is unused":    {func(c *crowd) { finish(c, 0); finish(c, 1) }, []int{1, 2}},
		"the holder stalls":   {func(c *crowd) { c.now += stalledAfter + 1; c.heavy[0].Report(c.now, heavyLoad, false) }, []int{1}},
		"the light flow ends": {func(c *crowd) { c.now += lightFor; finish(c, 0) }, []int{1, 2}},
	} {
		c := contended(t)
		if test.event(c); !slices.Equal(c.woken, test.woken) || !c.send(c.woken[len(c.woken)-1]) {
			t.Errorf("%s: flows %v were woken, want %v, and the last to pass", name, c.woken, test.woken)
		}
		for i := range c.heavy {
			finish(c, i)
		}
		if c.used != 0 || len(c.waiting) != 0 {
			t.Errorf("%s: %d blocks and %d waiters are left", name, c.used, len(c.waiting))
		}
	}
}

func TestFairWindowFollowsLatency(t *testing.T) {
	c := contended(t)
	for _, step := range []struct {
		took   time.Duration
		window int
	}{{2 * time.Millisecond, maxWindow}, {20 * time.Millisecond, minWindow}} {
		for range 200 {
			c.light.Done(c.now, step.took)
		}
		if c.window != step.window {
			t.Errorf("at %v the window is %d, want %d", step.took, c.window, step.window)
		}
	}
}

func TestFairPausesForAFlowThatIsBehind(t *testing.T) {
	const slow = 8 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := contended(t)
		write := func(gap time.Duration) { // The light flow writes again so long after a slow write.
			c.light.Done(c.now, slow)
			c.now += gap
			c.light.Ask(c.now, Load{}, Load{1, 1})
		}
		write(0)
		c.heavy[0].Report(c.now, Load{}, false)
		if len(c.woken) > 0 {
			t.Fatalf("flows %v were woken during the pause", c.woken)
		}
		if c.light.Done(c.now, time.Millisecond); c.window != minWindow {
			t.Errorf("the window has grown to %d without load", c.window)
		}
		synctest.Sleep(2 * slow)
		if c.now += 2 * slow; !slices.Equal(c.woken, []int{1}) || !c.send(1) {
			t.Fatalf("flows %v were woken after the pause, want flow 1 to pass", c.woken)
		}
		if write(0); c.paused {
			t.Error("a pause follows the last one too soon")
		}
		c.now += 2 * slow
		if write(behindGap); c.paused {
			t.Error("the heavy flows pause for a flow that keeps up")
		}
		if write(0); !c.paused {
			t.Error("the heavy flows never pause again")
		}
	})
}
