package guest_test

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// pveCluster is a set of Proxmox hosts, each with a server and the plugin's package.
type pveCluster struct {
	t       *testing.T // t is the part that is running.
	lab     *lab
	sources string
	root    string // root has the files of the packages.
	dir     string // dir stands for the cluster file system.
	members map[string]map[string]int
	hosts   []*pveHost
}

// pveHost is a host with its own name and /run, and one daemon that calls PVE::Storage.
type pveHost struct {
	c       *pveCluster
	name    string
	server  *server
	run     string
	daemon  *exec.Cmd
	calls   io.Writer
	answers *os.File
	log     tail
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPVECluster installs the plugin on a host for each server, and adds the storage "vms".
func newPVECluster(t *testing.T, l *lab, sources string, servers ...*server) *pveCluster {
	c := &pveCluster{t: t, lab: l, sources: sources, root: t.TempDir(), dir: t.TempDir(), members: map[string]map[string]int{}}
	install := `bash ../../scripts/package-proxmox.sh v0.0.0 "$1/plugin.deb" && dpkg-deb -x "$1/plugin.deb" "$1" && install -D "$2" "$1/usr/bin/atoll"`
	if out, err := exec.Command("sh", "-c", install, "sh", c.root, l.binary).CombinedOutput(); err != nil {
		t.Fatalf("install the packages: %v\n%s", err, out)
	}
	for i, s := range servers {
		h := &pveHost{c: c, name: fmt.Sprint("pve", i+1), server: s, run: filepath.Join(s.dir, "run")}
		c.hosts = append(c.hosts, h)
		t.Cleanup(h.powerOff)
		h.powerOn()
	}
	c.hosts[0].call("add", map[string]string{"type": "atoll", "storage": "vms", "directory": "pve"})
	return c
}

// part runs a subtest.
func (c *pveCluster) part(name string, body func(*testing.T, *pveCluster)) {
	outer := c.t
	outer.Run(name, func(t *testing.T) {
		c.use(t)
		defer c.use(outer)
		body(t, c)
	})
}

func (c *pveCluster) use(t *testing.T) {
	c.t = t
	for _, h := range c.hosts {
		h.server.t = t
	}
}

func (h *pveHost) setOnline(online int) {
	h.c.members[h.name] = map[string]int{"online": online}
	text, err := json.Marshal(h.c.members)
	check(h.c.t, err)
	check(h.c.t, os.WriteFile(filepath.Join(h.c.dir, "members"), text, 0o600))
}

func (h *pveHost) powerOn() {
	check(h.c.t, os.MkdirAll(h.run+"/atoll", 0o700))
	check(h.c.t, os.Symlink(h.server.socket(), h.run+"/atoll/api.sock"))
	h.setOnline(1)
	h.startDaemon()
}

// powerOff kills the host's daemon and helpers, and empties its /run. Its server stays.
func (h *pveHost) powerOff() {
	h.killDaemon()
	records, _ := filepath.Glob(h.run + "/atoll/attach/*.json") // The pattern is well formed.
	for _, record := range records {
		var helper struct{ PID int }
		if text, err := os.ReadFile(record); err == nil && json.Unmarshal(text, &helper) == nil && helper.PID > 1 {
			_ = syscall.Kill(helper.PID, syscall.SIGKILL) // It may have ended.
			await(h.c.t, "a helper has ended", func() bool { _, err := os.Stat(fmt.Sprint("/proc/", helper.PID, "/exe")); return err != nil })
		}
	}
	check(h.c.t, os.RemoveAll(h.run))
	h.setOnline(0)
}

func (h *pveHost) startDaemon() {
	h.daemon = exec.Command("unshare", "--mount", "--uts", "bash", "testdata/proxmox/host.sh", h.name, h.c.root, h.run, h.c.dir, h.c.sources)
	answers, out, err := os.Pipe()
	check(h.c.t, err)
	defer out.Close()
	h.answers, h.daemon.Stdout, h.daemon.Stderr = answers, out, &h.log
	h.daemon.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	h.calls, err = h.daemon.StdinPipe()
	check(h.c.t, err)
	check(h.c.t, h.daemon.Start())
}

// killDaemon kills the daemon's process group. Only systemd could kill its cgroup; e2e/dist tests that.
func (h *pveHost) killDaemon() {
	if h.daemon == nil {
		return
	}
	_ = syscall.Kill(-h.daemon.Process.Pid, syscall.SIGKILL) // It may have ended.
	_ = h.daemon.Wait()
	h.answers.Close()
	h.daemon = nil
}

// pveAnswer is what a function of PVE::Storage has returned in list context.
type pveAnswer struct {
	Results         []json.RawMessage
	Error, Warnings string
}

func (h *pveHost) try(call ...any) (a pveAnswer) {
	t := h.c.t
	t.Helper()
	check(t, h.answers.SetReadDeadline(time.Now().Add(bootTimeout)))
	err := json.NewEncoder(h.calls).Encode(call)
	if err == nil {
		err = json.NewDecoder(h.answers).Decode(&a)
	}
	if err != nil || h.log.String() != "" {
		t.Fatalf("%s: %v: %v\n%s", h.name, call, err, h.log.String())
	}
	return a
}

// call makes a call that must succeed without a warning, and returns its first result as text. Only a helper
// that gave up on notifying the cluster of its end may warn, because a failover can take longer than it waits.
func (h *pveHost) call(call ...any) string {
	h.c.t.Helper()
	a := h.try(call...)
	if a.Error != "" || a.Warnings != "" && !strings.Contains(a.Warnings, "still counts as attached") {
		h.c.t.Fatalf("%s: %v: %s%s", h.name, call, a.Warnings, a.Error)
	}
	if len(a.Results) == 0 {
		return ""
	}
	return strings.Trim(string(a.Results[0]), `"`)
}

// refuses makes a call that must fail in plain words, among them these.
func (h *pveHost) refuses(words string, call ...any) {
	h.c.t.Helper()
	a := h.try(call...)
	said := a.Warnings + a.Error
	if a.Error == "" || !strings.Contains(said, words) || strings.Contains(said, ".pm line ") || strings.Contains(said, `{"`) {
		h.c.t.Fatalf("%s: %v: want an error with %q, got %q", h.name, call, words, said)
	}
	h.c.t.Log(strings.TrimSpace(said))
}

func (h *pveHost) alloc(vmid int, kib float64) (volid string) {
	h.c.t.Helper()
	return h.call("vdisk_alloc", "vms", vmid, "raw", nil, kib)
}

// activate returns the path of a disk or of its snapshot, as this process sees it.
func (h *pveHost) activate(volid string, snapshot any) string {
	h.c.t.Helper()
	h.call("activate_volumes", []string{volid}, snapshot)
	return h.outside(h.call("path", volid, snapshot))
}

func (h *pveHost) deactivate(volid string) {
	h.c.t.Helper()
	h.call("deactivate_volumes", []string{volid})
}

// pveTask is a worker of Proxmox. PID is 0 once it has ended.
type pveTask struct {
	PID         int
	Log, Status string
}

// awaitTask waits until a running task has logged these words, or without words until it has ended.
func (h *pveHost) awaitTask(upid, words string) (task pveTask) {
	t := h.c.t
	t.Helper()
	await(t, "the task has got on", func() bool {
		check(t, json.Unmarshal([]byte(h.call("task", upid)), &task))
		return task.PID == 0 || words != "" && strings.Contains(task.Log, words)
	})
	if task.PID == 0 && words != "" {
		t.Fatalf("the task has ended early:\n%s", task.Log)
	}
	return task
}

// waitsForSpace reports whether the helper of a disk has logged a shortage.
func (h *pveHost) waitsForSpace(disk string) bool {
	log, _ := os.ReadFile(h.run + "/atoll/attach/pve%" + disk + ".log") // A disk without a helper does not wait.
	return strings.Contains(string(log), "wait for space")
}

func (h *pveHost) outside(path string) string { return h.run + strings.TrimPrefix(path, "/run") }

// write puts text at the start of a disk, which stays attached.
func (h *pveHost) write(volid, text string) {
	t := h.c.t
	t.Helper()
	f, err := os.OpenFile(h.activate(volid, nil), os.O_WRONLY, 0)
	check(t, err)
	defer f.Close()
	_, err = f.WriteString(text)
	check(t, err)
	check(t, f.Sync())
}

// expect compares the start of a disk or snapshot, which stays attached.
func (h *pveHost) expect(volid string, snapshot any, want string) {
	t := h.c.t
	t.Helper()
	f, err := os.Open(h.activate(volid, snapshot))
	check(t, err)
	defer f.Close()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(f, got); err != nil || string(got) != want {
		t.Fatalf("%s: %s at %v begins with %.40q, want %.40q: %v", h.name, volid, snapshot, got, want, err)
	}
}
