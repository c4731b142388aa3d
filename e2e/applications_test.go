package e2e_test

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// application is a producer and two workers of one library, each at another server. The
// producer takes the numbers of jobs as lines; one of the three prints "done N" for each.
type application struct {
	name     string
	jobs     io.Writer
	given    atomic.Int64 // given counts the jobs sent to the producer.
	out, log syncBuffer
}

func startApplication(t *testing.T, interpreter, file string, env []string, ports []int) *application {
	a := &application{name: strings.Split(file, "_")[0]}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of %s:\n%s", a.name, a.log.tail(25))
		}
	})
	for i, role := range []string{"producer", "worker", "worker"} {
		cmd := exec.Command(interpreter, filepath.Join("testdata", "applications", file), role, strconv.Itoa(ports[i]))
		cmd.Env, cmd.Stdout, cmd.Stderr = env, &a.out, &a.log
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		var err error
		if role == "producer" {
			a.jobs, err = cmd.StdinPipe()
		}
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		var stopped atomic.Bool
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			if err := cmd.Wait(); !stopped.Load() {
				t.Errorf("a %s of %s exited: %v\n%s", role, a.name, err, a.log.tail(25))
			}
		}()
		t.Cleanup(func() {
			stopped.Store(true)
			_ = cmd.Process.Kill() // The process may have exited.
			<-ended
		})
	}
	return a
}

func (a *application) losesPops() bool { return a.name == "sidekiq" || a.name == "rq" }

// missing lists the jobs that are not done.
func (a *application) missing() (jobs []int64) {
	out := a.out.String()
	for job := range a.given.Load() {
		if !strings.Contains(out, fmt.Sprintf("done %d\n", job)) {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// Real job queues and adapters, spread over three servers, do every job and stay alive through
// a rolling restart and the death of the database's primary.
func TestRedisApplications(t *testing.T) {
	modules := os.Getenv("ATOLL_NODE_MODULES")
	if modules == "" {
		tiertest.Separate(t, "make suites-redis")
	}
	c := &cluster{t: t}
	var ports []int
	for range 3 {
		ports = append(ports, freePorts(t, 1))
		c.join("controller,node,gateway", "--redis", fmt.Sprint("127.0.0.1:", ports[len(ports)-1]))
	}
	c.healthy(c.all[0], 3)
	c.all[0].atoll("db", "create", "db0", "--replicas", "3")

	env := environ(tempDir(t), "NODE_PATH="+modules, "PYTHONDONTWRITEBYTECODE=1")
	var apps []*application
	for _, program := range [][2]string{
		{"/usr/bin/python3", "celery_jobs.py"}, {"/usr/bin/python3", "rq_jobs.py"}, {"ruby", "sidekiq_jobs.rb"},
		{"node", "bullmq_jobs.js"}, {"node", "bottleneck_jobs.js"}, {"node", "socketio_jobs.js"},
	} {
		apps = append(apps, startApplication(t, program[0], program[1], env, ports))
		ports = append(ports[1:], ports[0])
	}

	var withhold atomic.Bool
	during := func(what string, fault func()) {
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for tick := time.Tick(250 * time.Millisecond); ; {
				for _, a := range apps {
					if !withhold.Load() || !a.losesPops() {
						fmt.Fprintln(a.jobs, a.given.Add(1)-1) // A producer that has ended is reported elsewhere.
					}
				}
				select {
				case <-stop:
					return
				case <-tick:
				}
			}
		}()
		time.Sleep(time.Second)
		fault()
		close(stop)
		<-stopped
		behind := func(a *application) bool { return len(a.missing()) > 0 }
		begin := time.Now()
		for slices.ContainsFunc(apps, behind) && time.Since(begin) < patience && !t.Failed() {
			time.Sleep(100 * time.Millisecond)
		}
		for _, a := range apps {
			if behind(a) {
				t.Errorf("%s: %s has not done jobs %v", what, a.name, a.missing())
			}
		}
		if t.Failed() {
			t.FailNow()
		}
		t.Logf("%s: all jobs (%d of %s) are done %v later", what, apps[0].given.Load(), apps[0].name, time.Since(begin).Round(100*time.Millisecond))
	}

	during("no fault", func() {})
	for range rounds(1, 5) {
		for i, s := range c.all {
			during(fmt.Sprint("restart of server ", i+1), func() {
				s.stop()
				s.start()
				c.healthy(s, 3)
			})
		}
		during("death of the primary", func() {
			s := c.primaryOfDatabase("db0")
			if s == nil {
				t.Fatal("the database has no primary")
			}
			// Sidekiq and RQ lose a job whose pop a dying primary does not answer, also with Redis.
			// So they get none from just before the kill until just after it.
			withhold.Store(true)
			for _, a := range apps {
				eventually(t, a.name+" to catch up", func() bool { return !a.losesPops() || len(a.missing()) == 0 })
			}
			s.kill()
			withhold.Store(false)
			eventually(t, "another server is the primary", func() bool {
				next := c.primaryOfDatabase("db0")
				return next != nil && next != s
			})
			s.start()
			c.healthy(s, 3)
		})
	}
}

// primaryOfDatabase returns the server that has the database open, or nil.
func (c *cluster) primaryOfDatabase(name string) *server {
	var db struct{ Server string }
	c.all[slices.IndexFunc(c.all, func(s *server) bool { return s.cmd != nil })].ask(&db, "db", "info", name)
	for i, s := range c.all {
		if db.Server == fmt.Sprint("host", i+1) {
			return s
		}
	}
	return nil
}
