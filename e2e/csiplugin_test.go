package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// plugin is "atoll csi" on one node, as in a pod: it has a mount namespace and a cgroup of its own,
// and shares the node's directory with the test, which is the host.
type plugin struct {
	name, dir, program string
	server             string // server is the value of --server.
	cgroup             string // cgroup is empty if the test may not create one.
	cmd                *exec.Cmd
	log                syncBuffer

	spec.NodeClient
	spec.ControllerClient
}

// newPlugin starts a plugin. Programs in its directory "bin" hide those of the machine.
func newPlugin(t *testing.T, s *server, name string) *plugin {
	return newPluginAt(t, "http://"+s.api(), name)
}

// newPluginAt is newPlugin for an address. With a socket, the plugin never continues at another server.
func newPluginAt(t *testing.T, addr, name string) *plugin {
	p := &plugin{name: name, dir: tempDir(t), program: atollPath, server: addr, cgroup: newCgroup(t)}
	must(t, errors.Join(os.Chmod(p.dir, 0o755), os.Mkdir(p.dir+"/bin", 0o755), os.WriteFile(p.dir+"/password", []byte("secret\n"), 0o600)))
	must(t, errors.Join(unix.Mount(p.dir, p.dir, "", unix.MS_BIND, ""), unix.Mount("", p.dir, "", unix.MS_SHARED, "")))
	t.Cleanup(func() {
		p.kill(t)
		must(t, unix.Unmount(p.dir, unix.MNT_DETACH))
		if t.Failed() {
			t.Logf("log of the plugin on %s:\n%s", name, p.log.tail(60))
		}
	})
	p.start(t)
	return p
}

// newCgroup makes a cgroup below this process's, if it may.
func newCgroup(t *testing.T) string {
	own, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		for _, m := range mountsHere(t) {
			if fields[1] == "" && m.kind == "cgroup2" || fields[1] == "pids" && m.kind == "cgroup" && strings.Contains(m.options, "pids") {
				if dir, err := os.MkdirTemp(filepath.Join(m.dir, fields[2]), "atoll-e2e-"); err == nil {
					t.Cleanup(func() { eventually(t, "the cgroup can be removed", func() bool { return unix.Rmdir(dir) == nil }) })
					return dir
				}
			}
		}
	}
	t.Log("no cgroup can be made here, so the plugin has only a mount namespace")
	return ""
}

func (p *plugin) start(t *testing.T) {
	t.Helper()
	socket := p.dir + "/csi.sock"
	p.cmd = exec.Command(p.program, "csi", "--endpoint", socket, "--node-id", p.name, "--state-dir", p.dir+"/state", "--host-pid", "1",
		"--fence-after", "300ms", "--server", p.server, "--user", "kubernetes", "--password-file", p.dir+"/password")
	p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = environ(p.dir, "PATH="+p.dir+"/bin:"+os.Getenv("PATH")), &p.log, &p.log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS}
	must(t, p.cmd.Start())
	if p.cgroup != "" {
		must(t, os.WriteFile(p.cgroup+"/cgroup.procs", []byte(strconv.Itoa(p.cmd.Process.Pid)), 0))
	}
	eventually(t, "the plugin answers", func() bool {
		conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		p.NodeClient, p.ControllerClient = spec.NewNodeClient(conn), spec.NewControllerClient(conn)
		if _, err = p.NodeGetInfo(t.Context(), &spec.NodeGetInfoRequest{}); err != nil {
			conn.Close()
		}
		return err == nil
	})
}

// kill ends every process in the plugin's mount namespace or cgroup, as the end of a container does.
func (p *plugin) kill(t *testing.T) {
	t.Helper()
	namespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", p.cmd.Process.Pid))
	must(t, err)
	for _, pid := range processes(func(proc string) bool {
		link, _ := os.Readlink(proc + "/ns/mnt")
		cgroups, _ := os.ReadFile(proc + "/cgroup")
		return link == namespace || p.cgroup != "" && strings.Contains(string(cgroups), filepath.Base(p.cgroup))
	}) {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	_ = p.cmd.Wait()
}

// processes returns the processes in the test's PID namespace whose directory in /proc matches.
func processes(match func(proc string) bool) (pids []int) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, proc := range all {
		if pid, _ := strconv.Atoi(filepath.Base(proc)); match(proc) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// running returns the processes with a text in their arguments.
func running(text string) []int {
	return processes(func(proc string) bool {
		args, _ := os.ReadFile(proc + "/cmdline")
		return strings.Contains(string(args), text)
	})
}

// claim is a volume as one node uses it.
type claim struct {
	t          *testing.T
	p          *plugin
	id, name   string
	capability *spec.VolumeCapability
}

// capabilityOf returns the capability for "block", "shared" or a type of file system.
func capabilityOf(kind string, flags ...string) *spec.VolumeCapability {
	mount := &spec.VolumeCapability_MountVolume{FsType: kind, MountFlags: flags}
	c := &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: mount},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER},
	}
	switch kind {
	case "block":
		c.AccessType = &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}
	case "shared":
		mount.FsType, c.AccessMode.Mode = "", spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	}
	return c
}

// claim creates a volume, from a snapshot unless that is empty.
func (p *plugin) claim(t *testing.T, name, kind string, mebibytes int64, snapshot string) *claim {
	t.Helper()
	r := &spec.CreateVolumeRequest{
		Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: mebibytes << 20},
		VolumeCapabilities: []*spec.VolumeCapability{capabilityOf(kind)},
	}
	if snapshot != "" {
		r.VolumeContentSource = &spec.VolumeContentSource{
			Type: &spec.VolumeContentSource_Snapshot{Snapshot: &spec.VolumeContentSource_SnapshotSource{SnapshotId: snapshot}},
		}
	}
	created, err := p.CreateVolume(t.Context(), r)
	must(t, err)
	return (&claim{t: t, id: created.Volume.VolumeId, name: "kubernetes/" + name}).on(p, kind)
}

// on returns the volume as a node uses it in some way, until the test ends.
func (c *claim) on(p *plugin, kind string, flags ...string) *claim {
	other := &claim{t: c.t, p: p, id: c.id, name: c.name, capability: capabilityOf(kind, flags...)}
	c.t.Cleanup(other.remove)
	return other
}

func (c *claim) staging() string { return c.p.dir + "/staging-" + c.id }

func (c *claim) target(pod string) string { return c.p.dir + "/pod-" + c.id + "-" + pod }

func (c *claim) stage(ctx context.Context) error {
	_, err := c.p.NodeStageVolume(ctx, &spec.NodeStageVolumeRequest{VolumeId: c.id, StagingTargetPath: c.staging(), VolumeCapability: c.capability})
	return err
}

func (c *claim) publish(pod string, readOnly bool) error {
	_, err := c.p.NodePublishVolume(context.Background(), &spec.NodePublishVolumeRequest{
		VolumeId: c.id, StagingTargetPath: c.staging(), TargetPath: c.target(pod), VolumeCapability: c.capability, Readonly: readOnly,
	})
	return err
}

func (c *claim) unpublish(target string) error {
	_, err := c.p.NodeUnpublishVolume(context.Background(), &spec.NodeUnpublishVolumeRequest{VolumeId: c.id, TargetPath: target})
	return err
}

func (c *claim) unstage() error {
	_, err := c.p.NodeUnstageVolume(context.Background(), &spec.NodeUnstageVolumeRequest{VolumeId: c.id, StagingTargetPath: c.staging()})
	return err
}

// use stages the volume, publishes it to the pod "a", and returns that target.
func (c *claim) use() string {
	c.t.Helper()
	must(c.t, c.stage(c.t.Context()))
	must(c.t, c.publish("a", false))
	return c.target("a")
}

// remove unpublishes and unstages the volume, and checks that nothing of it is left on the node.
func (c *claim) remove() {
	c.t.Helper()
	targets, _ := filepath.Glob(c.target("*"))
	for _, target := range targets {
		must(c.t, c.unpublish(target))
	}
	must(c.t, c.unstage())
	for _, m := range mountsHere(c.t) {
		if strings.HasPrefix(m.dir, c.p.dir) && strings.Contains(m.dir, c.id) {
			c.t.Errorf("%s is still mounted", m.dir)
		}
	}
	if _, err := os.Stat(c.state()); err == nil || len(running(c.state())) > 0 {
		c.t.Errorf("%s still has a record or a helper", c.name)
	}
}

func (c *claim) state() string { return c.p.dir + "/state/volumes/" + c.id }

// signalHelper signals the volume's helper, and waits until SIGSTOP or SIGKILL has taken effect.
func (c *claim) signalHelper(signal syscall.Signal) {
	c.t.Helper()
	pids := running(c.state())
	if len(pids) != 1 {
		c.t.Fatalf("%s has the helpers %v", c.name, pids)
	}
	must(c.t, syscall.Kill(pids[0], signal))
	eventually(c.t, "the signal has taken effect", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pids[0]))
		for _, thread := range threads {
			stat, _ := os.ReadFile(thread)
			if _, state, _ := strings.Cut(string(stat), ") "); !strings.HasPrefix(state, "T") && !strings.HasPrefix(state, "Z") {
				return signal == syscall.SIGCONT
			}
		}
		return true
	})
}

// health returns the reason of the volume's problem at a pod, "" if it has none.
func (c *claim) health(pod string) string {
	c.t.Helper()
	r, err := c.p.NodeGetVolumeHealth(c.t.Context(), &spec.NodeGetVolumeHealthRequest{VolumeId: c.id, VolumePublishPath: c.target(pod)})
	must(c.t, err)
	for _, problem := range r.VolumeHealth.HealthStatuses {
		return problem.Reason
	}
	return ""
}

// size returns the bytes that the pod "a" sees, or an error after a time.
func (c *claim) size(within time.Duration) (int64, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), within)
	defer cancel()
	r, err := c.p.NodeGetVolumeStats(ctx, &spec.NodeGetVolumeStatsRequest{VolumeId: c.id, VolumePath: c.target("a")})
	if err != nil {
		return 0, err
	}
	return r.Usage[0].Total, nil
}

func (c *claim) wantMebibytes(low, high int64) {
	c.t.Helper()
	if size, err := c.size(patience); err != nil || size < low<<20 || size > high<<20 {
		c.t.Errorf("%s has %d MiB (%v), want %d to %d", c.name, size>>20, err, low, high)
	}
}

func (c *claim) expand(mebibytes int64) error {
	size := &spec.CapacityRange{RequiredBytes: mebibytes << 20}
	_, err := c.p.ControllerExpandVolume(c.t.Context(), &spec.ControllerExpandVolumeRequest{VolumeId: c.id, CapacityRange: size})
	if err == nil {
		_, err = c.p.NodeExpandVolume(c.t.Context(), &spec.NodeExpandVolumeRequest{VolumeId: c.id, VolumePath: c.target("a"), CapacityRange: size})
	}
	return err
}

func (c *claim) snapshot(name string) string {
	c.t.Helper()
	r, err := c.p.CreateSnapshot(c.t.Context(), &spec.CreateSnapshotRequest{SourceVolumeId: c.id, Name: name})
	must(c.t, err)
	return r.Snapshot.SnapshotId
}

func wantCode(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(fmt.Sprint(err), text) {
		t.Fatalf("got %v, want %v with %q", err, code, text)
	}
}
