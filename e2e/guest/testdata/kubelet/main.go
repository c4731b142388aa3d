// Command kubelet makes the calls of Kubernetes to the CSI driver, in a guest that has the kernel's
// NBD driver, cgroup v2 and all capabilities. Its argument is the server. It reports like guestinit.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	socket   = "/run/csi.sock"
	state    = "/run/state"
	cgroup   = "/sys/fs/cgroup/plugin"
	patience = 4 * time.Minute
)

func check(err error) {
	if err != nil {
		fmt.Println("fail", strings.ReplaceAll(err.Error(), "\n", " | "))
		os.Exit(1)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect(ok bool, format string, args ...any) {
	if !ok {
		check(fmt.Errorf(format, args...))
	}
}

// eventually polls slowly, because the guest has one emulated processor.
func eventually(what string, done func() bool) {
	for end := time.Now().Add(patience); !done(); <-time.After(time.Second) {
		expect(time.Now().Before(end), "not within %v: %s", patience, what)
	}
}

// plugin is the driver as in a container: with a mount namespace and a cgroup of its own.
type plugin struct {
	spec.NodeClient
	spec.ControllerClient
	ctx context.Context
	cmd *exec.Cmd
}

func (p *plugin) start() {
	check(os.Mkdir(cgroup, 0o755))
	group := must(os.Open(cgroup))
	defer group.Close()
	p.cmd = exec.Command("/bin/atoll", "csi", "--endpoint", socket, "--node-id", "guest", "--state-dir", state, "--host-pid", "1",
		"--call-timeout", patience.String(), "--server", os.Args[1], "--user", "kubernetes")
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), "ATOLL_PASSWORD=secret"), os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS, UseCgroupFD: true, CgroupFD: int(group.Fd())}
	check(p.cmd.Start())
	eventually("the plugin answers", func() bool {
		conn := must(grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials())))
		p.NodeClient, p.ControllerClient = spec.NewNodeClient(conn), spec.NewControllerClient(conn)
		_, err := p.NodeGetInfo(p.ctx, &spec.NodeGetInfoRequest{})
		if err != nil {
			conn.Close()
		}
		return err == nil
	})
}

func (p *plugin) kill() {
	check(os.WriteFile(cgroup+"/cgroup.kill", []byte("1"), 0))
	_ = p.cmd.Wait()
	eventually("its cgroup is empty", func() bool { return unix.Rmdir(cgroup) == nil })
}

// claim is an ext4 volume that a pod uses.
type claim struct {
	*plugin
	id, staging, target string
}

var ext4 = &spec.VolumeCapability{
	AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{FsType: "ext4"}},
	AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER},
}

func (p *plugin) use(name string, mebibytes int64, source *spec.VolumeContentSource) *claim {
	created := must(p.CreateVolume(p.ctx, &spec.CreateVolumeRequest{
		Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: mebibytes << 20},
		VolumeCapabilities: []*spec.VolumeCapability{ext4}, VolumeContentSource: source,
	}))
	c := &claim{p, created.Volume.VolumeId, "/run/staging-" + name, "/run/pod-" + name}
	must(c.NodeStageVolume(c.ctx, &spec.NodeStageVolumeRequest{VolumeId: c.id, StagingTargetPath: c.staging, VolumeCapability: ext4}))
	c.publish()
	return c
}

func (c *claim) publish() {
	must(c.NodePublishVolume(c.ctx, &spec.NodePublishVolumeRequest{VolumeId: c.id, StagingTargetPath: c.staging, TargetPath: c.target, VolumeCapability: ext4}))
	const nbdMajor = 43
	expect(unix.Major(c.device()) == nbdMajor, "%s is on a device of major %d", c.target, unix.Major(c.device()))
}

func (c *claim) device() uint64 {
	var stat unix.Stat_t
	check(unix.Stat(c.target, &stat))
	return stat.Dev
}

func (c *claim) unpublish() {
	must(c.NodeUnpublishVolume(c.ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: c.id, TargetPath: c.target}))
}

func (c *claim) remove() {
	c.unpublish()
	must(c.NodeUnstageVolume(c.ctx, &spec.NodeUnstageVolumeRequest{VolumeId: c.id, StagingTargetPath: c.staging}))
}

func (c *claim) expectText(name, want string) {
	got := must(os.ReadFile(c.target + "/" + name))
	expect(string(got) == want, "%s/%s holds %q, want %q", c.target, name, got, want)
}

func (c *claim) expectMebibytes(size int64) {
	var stat unix.Statfs_t
	check(unix.Statfs(c.target, &stat))
	got := int64(stat.Blocks) * stat.Bsize >> 20
	expect(got > size*3/4 && got <= size, "%s has %d MiB, want about %d", c.target, got, size)
}

// helpers returns the processes that serve volumes whose IDs begin so.
func helpers(id string) (pids []int) {
	for _, path := range must(filepath.Glob("/proc/[0-9]*/cmdline")) {
		var pid int
		if args, _ := os.ReadFile(path); strings.Contains(string(args), state+"/volumes/"+id) {
			must(fmt.Sscanf(path, "/proc/%d/", &pid))
			pids = append(pids, pid)
		}
	}
	return pids
}

func main() {
	check(errors.Join(unix.Mount("cgroup2", "/sys/fs/cgroup", "cgroup2", 0, ""), unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, "")))
	p := &plugin{ctx: context.Background()}
	p.start()
	c := p.use("first", 64, nil)
	log := must(os.Create(c.target + "/log"))
	write := func(text string) {
		must(log.WriteString(text))
		check(log.Sync())
	}
	write("staged,")
	fmt.Println("step stage")

	p.kill()
	write("no plugin,")
	p.start()
	fmt.Println("step restart")

	size := &spec.CapacityRange{RequiredBytes: 256 << 20}
	must(p.ControllerExpandVolume(p.ctx, &spec.ControllerExpandVolumeRequest{VolumeId: c.id, CapacityRange: size}))
	must(p.NodeExpandVolume(p.ctx, &spec.NodeExpandVolumeRequest{VolumeId: c.id, VolumePath: c.target, CapacityRange: size}))
	c.expectMebibytes(256)
	write("expanded,")
	fmt.Println("step expand")

	check(os.WriteFile(c.target+"/cached", []byte("not synced"), 0o600))
	snapshot := must(p.CreateSnapshot(p.ctx, &spec.CreateSnapshotRequest{SourceVolumeId: c.id, Name: "frozen"})).Snapshot.SnapshotId
	write("thawed")
	check(log.Close())
	restored := p.use("restored", 512, &spec.VolumeContentSource{
		Type: &spec.VolumeContentSource_Snapshot{Snapshot: &spec.VolumeContentSource_SnapshotSource{SnapshotId: snapshot}},
	})
	restored.expectText("cached", "not synced")
	restored.expectText("log", "staged,no plugin,expanded,")
	restored.expectMebibytes(512)
	fmt.Println("step snapshot")

	killHelper := func() {
		check(unix.Kill(helpers(c.id)[0], unix.SIGKILL))
		eventually("the helper has died", func() bool {
			health := must(p.NodeGetVolumeHealth(p.ctx, &spec.NodeGetVolumeHealthRequest{VolumeId: c.id})).VolumeHealth.HealthStatuses
			return len(health) > 0 && health[0].Reason == "HelperDied"
		})
	}
	held, dead := must(os.Open(c.target)), c.device() // A container holds its mount in the same way.
	killHelper()
	c.unpublish()
	c.publish()
	expect(c.device() != dead, "a device is used again while a dead mount has it")
	check(held.Close())
	c.expectText("log", "staged,no plugin,expanded,thawed")
	killHelper()
	fmt.Println("step dead helper")

	c.remove()
	restored.remove()
	mounts := string(must(os.ReadFile("/proc/mounts")))
	expect(!strings.Contains(mounts, "/dev/nbd") && len(helpers("")) == 0, "left: helpers %v, mounts %s", helpers(""), mounts)
	eventually("no device is left", func() bool { return len(must(filepath.Glob("/sys/block/nbd*/pid"))) == 0 })
	for _, id := range []string{c.id, restored.id} {
		must(p.DeleteVolume(p.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))
	}
	must(p.DeleteSnapshot(p.ctx, &spec.DeleteSnapshotRequest{SnapshotId: snapshot}))
	p.kill()
}
