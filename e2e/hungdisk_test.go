package e2e_test

import (
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// freeze makes every write to a file system hang in the kernel, until thaw is called or this process ends.
func freeze(t *testing.T, dir string) (thaw func()) {
	need(t, "fsfreeze")
	cmd := exec.Command("sh", "-c", `read line; fsfreeze --unfreeze "$0"`, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pipe, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	thaw = func() {
		_ = pipe.Close()
		_ = cmd.Wait() // A second call fails, and has nothing to do.
	}
	t.Cleanup(thaw)
	run(t, "fsfreeze", "--freeze", dir)
	return thaw
}

// A disk hangs under load. Its node is reported, its server stops, and the next one starts while the disk and
// therefore the old process still hang. No durable write is lost.
func TestStopWithHungDisk(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	t.Run("one node", func(t *testing.T) { testHungDisk(t, 1) })
	t.Run("all nodes", func(t *testing.T) {
		tiertest.Long(t)
		testHungDisk(t, 3)
	})
}

func testHungDisk(t *testing.T, hungNodes int) {
	bad, good := newLoopDisks(t).add(tempDir(t)), tempDir(t)
	old := newServer(t)
	for i, name := range []string{"/a", "/b", "/c"} {
		if i < hungNodes {
			old.args = append(old.args, "--disk", bad+name)
		} else {
			old.args = append(old.args, "--disk", good+name)
		}
	}
	old.start()
	next := newServer(t)
	next.args, next.data = old.args, old.data
	uri, h := old.create("disk", "16M"), newHistory(t, 16<<20)
	l := startLoad(h, false, dialer(uri))
	eventually(t, "the load runs", func() bool { return l.ops.Load() > 200 })
	thaw := freeze(t, bad)
	if ops := l.ops.Load(); hungNodes == 1 {
		eventually(t, "the load goes on", func() bool { return l.ops.Load() > ops+200 })
	}
	l.cancel()
	eventually(t, "the node is silent", func() bool {
		return slices.ContainsFunc(old.nodes(), func(n nodeJSON) bool { return n.ID == 1 && n.Condition == "silent" })
	})

	old.signal(syscall.SIGTERM)
	t.Log("the stop took", eventually(t, "the server has stopped", func() bool { return strings.Contains(old.log.String(), "server stopped") }))
	l.wg.Wait()
	next.start()
	verify := func() {
		conn := dial(t, uri)
		defer conn.Close()
		h.verify(t, conn)
	}
	if hungNodes == 1 {
		verify()
	}
	thaw()
	old.stop()
	(&cluster{t: t}).healthy(next, 3)
	verify()
	next.atoll("volume", "check", "disk", "--read")
}
