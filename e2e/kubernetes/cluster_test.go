package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

const (
	chart       = "../../deploy/helm/atoll"
	nodeAddress = "10.99.0.1" // node.sh assigns this address.
	proxyPort   = "8001"
	namespace   = "atoll-system" // The chart is installed here; workloads are in "default".
	patience    = 10 * time.Minute
)

// cluster is the Kubernetes that node.sh has started, as one test uses it.
type cluster struct{ *testing.T }

// sandbox returns a path in the directory of sandbox.sh.
func sandbox(path string) string { return filepath.Join(os.Getenv("SANDBOX"), path) }

func (c cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// try runs a program. Its standard error is in the error.
func try(stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (c cluster) run(stdin string, args ...string) string {
	c.Helper()
	out, err := try(stdin, args...)
	c.check(err)
	return out
}

// background runs a program until the test ends.
func (c cluster) background(args ...string) {
	log, err := os.Create(filepath.Join(os.Getenv("LOGS"), args[0]+".log"))
	c.check(err)
	defer log.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	c.check(cmd.Start())
	c.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

func (c cluster) kubectl(args ...string) string {
	c.Helper()
	return c.run("", append([]string{"kubectl"}, args...)...)
}

func (c cluster) apply(format string, args ...any) {
	c.Helper()
	c.run(fmt.Sprintf(format, args...), "kubectl", "apply", "-f", "-")
}

func (c cluster) remove(args ...string) {
	c.Helper()
	c.kubectl(append([]string{"delete", "--timeout", patience.String()}, args...)...)
}

// atoll runs a command as root, at the last server.
func atoll(args ...string) (string, error) {
	return try("", append([]string{"kubectl", "-n", namespace, "exec", "atoll-server-2", "--", "atoll"}, args...)...)
}

// eventually repeats fn until it returns nil.
func (c cluster) eventually(fn func() error) {
	c.Helper()
	_, err := rig.Eventually(context.Background(), patience, "the expected state", func(context.Context) error { return fn() })
	c.check(err)
}

// get reads an object through "kubectl proxy", which costs less than a process.
func get(path string, into any) error {
	client := http.Client{Timeout: time.Minute}
	resp, err := client.Get("http://127.0.0.1:" + proxyPort + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("get %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

type metadata struct {
	Name, DeletionTimestamp string
	Labels                  map[string]string
}

type pod struct {
	Metadata metadata
	Status   struct {
		Phase, PodIP      string
		ContainerStatuses []containerStatus
	}
}

type containerStatus struct {
	Name         string
	Ready        bool
	RestartCount int
}

func (p pod) ready() bool {
	return p.Metadata.DeletionTimestamp == "" && p.Status.Phase == "Running" &&
		!slices.ContainsFunc(p.Status.ContainerStatuses, func(s containerStatus) bool { return !s.Ready })
}

// components waits until the chart has count pods, all ready, and returns them.
func (c cluster) components(count int) []pod {
	c.Helper()
	var pods []pod
	c.eventually(func() error {
		var list struct{ Items []pod }
		err := get("/api/v1/namespaces/"+namespace+"/pods", &list)
		if pods = list.Items; err == nil && (len(pods) != count || slices.ContainsFunc(pods, func(p pod) bool { return !p.ready() })) {
			err = fmt.Errorf("want %d ready pods: %+v", count, pods)
		}
		return err
	})
	return pods
}

// processes lists the sandbox's processes that have an argument or a variable with this text.
func processes(text string) (pids []int) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		args, _ := os.ReadFile(dir + "/cmdline")
		env, _ := os.ReadFile(dir + "/environ")
		if bytes.Contains(append(args, env...), []byte(text)) {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			pids = append(pids, pid)
		}
	}
	return pids
}

// crash kills the one process that has the text.
func (c cluster) crash(text string) {
	c.Helper()
	pids := processes(text)
	if len(pids) != 1 {
		c.Fatalf("processes with %q: %v, want one", text, pids)
	}
	c.check(syscall.Kill(pids[0], syscall.SIGKILL))
}

// describe saves what explains a failure. The containers' logs are there already.
func describe() {
	out, _ := try("", "kubectl", "describe", "-A", "pods,pvc,pv,volumesnapshots,volumegroupsnapshots")
	status, _ := atoll("status")
	_ = os.WriteFile(filepath.Join(os.Getenv("LOGS"), "describe.log"), []byte(status+"\n"+out), 0o644)
}
