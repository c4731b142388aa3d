package e2e_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// appender is a pod that holds a lock, and appends and syncs numbered lines until it gets an error.
type appender struct {
	t     *testing.T
	dir   string
	lines atomic.Int64
	ended atomic.Bool
	log   syncBuffer
}

func startAppender(t *testing.T, dir string) *appender {
	a := &appender{t: t, dir: dir}
	cmd := exec.Command("bash", "-ec", `cd "$0"; exec 3>>log; flock 3
for ((n = 0; ; n++)); do echo $n >&3; mkdir d; sync log; rmdir d; echo; done`, dir)
	cmd.Stderr = &a.log
	output, err := cmd.StdoutPipe()
	must(t, errors.Join(err, cmd.Start()))
	go func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			a.lines.Add(1)
		}
		a.ended.Store(true)
	}()
	t.Cleanup(func() {
		if t.Failed() { // The pod may be blocked on the mount.
			_ = fuse.Clear(dir)
		}
		_, _ = cmd.Process.Kill(), cmd.Wait()
	})
	return a
}

// goesOn checks that the pod still writes and has its lock, and that each line is there once.
func (a *appender) goesOn() {
	a.t.Helper()
	goal := a.lines.Load() + 3
	eventually(a.t, "the pod writes", func() bool { return a.lines.Load() >= goal || a.ended.Load() })
	if a.ended.Load() {
		a.t.Fatalf("the pod has failed: %s", a.log.tail(5))
	}
	if r := command(a.t, nil, "", "flock", "--nonblock", "--conflict-exit-code", "77", a.dir+"/log", "true"); r.code != 77 {
		a.t.Errorf("the pod's file is not locked: %+v", r)
	}
	lines := strings.Fields(run(a.t, "cat", a.dir+"/log"))
	for n := range goal {
		if n >= int64(len(lines)) || lines[n] != fmt.Sprint(n) {
			a.t.Fatalf("line %d of %d is missing or wrong", n, goal)
		}
	}
}

// A pod on a shared file system waits, however a server's restart goes wrong.
func TestCSIOutages(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	needRoot(t)
	needResend(t)
	need(t, "flock")
	if !isolated(t) {
		return
	}
	// A long outage is minutes of waiting, so each has a cluster of its own.
	long := []string{"long-without-catalog", "long-without-server"}
	for _, name := range long {
		t.Run(name, func(t *testing.T) { testCSIOutages(t, func(outage string) bool { return outage == name }) })
	}
	t.Run("short", func(t *testing.T) {
		testCSIOutages(t, func(outage string) bool { return !slices.Contains(long, outage) })
	})
}

func testCSIOutages(t *testing.T, selected func(outage string) bool) {
	t.Parallel()
	c := &cluster{t: t}
	catalog := startServer(t, "--host", "host1")
	c.all = append(c.all, catalog)
	primary, other := c.join("gateway"), c.join("gateway")
	if r := command(t, catalog.env, "secret\n", atollPath, "user", "add", "--server", catalog.socket(), "kubernetes", "--directory", "kubernetes"); r.code != 0 {
		t.Fatal(r.err)
	}
	node := newPluginAt(t, primary.socket(), "a")
	for name, outage := range map[string]func(t *testing.T, medium string){
		"stop-without-catalog": func(*testing.T, string) {
			catalog.signal(syscall.SIGSTOP)
			primary.signal(syscall.SIGTERM)
			<-primary.done
			catalog.signal(syscall.SIGCONT)
			primary.start()
		},
		"takeover-from-a-hung-primary": func(t *testing.T, medium string) {
			primary.signal(syscall.SIGSTOP)
			eventually(t, "another server has taken over", func() bool { return other.try("fs", "check", medium, "--timeout", "5s").code == 0 })
			primary.signal(syscall.SIGCONT)
		},
		"crash-of-the-successor": func(t *testing.T, medium string) {
			primary.stop()
			other.atoll("move", medium, "--to", other.api(), "--force")
			other.kill()
			other.start()
			primary.start()
		},
		"long-without-catalog": func(*testing.T, string) {
			catalog.signal(syscall.SIGSTOP)
			time.Sleep(stream.MaxOutage + 30*time.Second)
			catalog.signal(syscall.SIGCONT)
		},
		"long-without-server": func(*testing.T, string) {
			primary.kill()
			time.Sleep(fs.MaxPause + 5*time.Second)
			primary.start()
		},
	} {
		if !selected(name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			claim := node.claim(t, name, "shared", 64, "")
			pod := startAppender(t, claim.use())
			catalog.atoll("move", claim.name, "--to", primary.api(), "--force")
			pod.goesOn()
			defer func() {
				if log, _ := os.ReadFile(claim.state() + "/helper.log"); t.Failed() {
					t.Logf("log of the helper:\n%s", log)
				}
			}()
			outage(t, claim.name)
			pod.goesOn()
			catalog.atoll("fs", "check", claim.name)
		})
	}
}
