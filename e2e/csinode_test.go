package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// twoNodes are Kubernetes nodes that use one server, with a credential that is limited to a directory.
type twoNodes struct {
	server *server
	a, b   *plugin
}

// TestCSINode runs the CSI driver's node service on real devices and mounts.
func TestCSINode(t *testing.T) {
	needRoot(t)
	need(t, "mkfs.ext4", "mkfs.xfs", "e2fsck", "resize2fs")
	if !isolated(t) {
		return
	}
	must(t, errors.Join(unix.Mount("run", "/run", "tmpfs", 0, "mode=755"), os.MkdirAll("/run/systemd/system", 0o755))) // The nodes seem to run systemd.
	s := startServer(t)
	for _, args := range [][]string{{"kubernetes", "--directory", "kubernetes"}, {"alice"}} {
		if r := command(t, s.env, "secret\n", atollPath, slices.Concat([]string{"user", "add", "--server", s.socket()}, args)...); r.code != 0 {
			t.Fatal(r.err)
		}
	}
	n := twoNodes{s, newPlugin(t, s, "a"), newPlugin(t, s, "b")}
	t.Run("RestartsDisturbNoPod", n.restartsDisturbNoPod)
	t.Run("DataIsNeverFormatted", n.dataIsNeverFormatted)
	t.Run("InterruptedFormatLosesNoData", n.interruptedFormatLosesNoData)
	t.Run("PublishNeedsThisVolumeStaged", n.publishNeedsThisVolumeStaged)
	t.Run("LostNodeIsFenced", n.lostNodeIsFenced)
	t.Run("DeadMountsAreRemoved", n.deadMountsAreRemoved)
	t.Run("FailedFileSystemIsMountedAgain", n.failedFileSystemIsMountedAgain)
	t.Run("StuckStageIsEnded", n.stuckStageIsEnded)
	t.Run("StatisticsDoNotPileUp", n.statisticsDoNotPileUp)
	t.Run("XFSCloneMountsBesideOrigin", n.xfsCloneMountsBesideOrigin)
	t.Run("RestoreFillsLargerClaim", n.restoreFillsLargerClaim)
	t.Run("SnapshotHasPageCache", n.snapshotHasPageCache)
	t.Run("OwnersLast", n.ownersLast)
	t.Run("ReadOnlyAndFlags", n.readOnlyAndFlags)
	t.Run("MountsEndBeforeTheNetwork", n.mountsEndBeforeTheNetwork)
	t.Run("NoexecStateIsRefused", n.noexecStateIsRefused)
	t.Run("PlainUserCannotMountForANode", n.plainUserCannotMountForANode)
	t.Run("DeleteAtAnotherServer", n.deleteAtAnotherServer)
	t.Run("NewPasswordEndsPlugin", n.newPasswordEndsPlugin)
}

// put writes at the start of a file or device, and syncs.
func put(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close())
}

// wantText checks the start of a file or device.
func wantText(t *testing.T, path, want string) {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(f, got); err != nil || string(got) != want {
		t.Fatalf("%s holds %q (%v), want %q", path, got, err, want)
	}
}

func (n twoNodes) restartsDisturbNoPod(t *testing.T) {
	claims := []*claim{n.a.claim(t, "kept-ext4", "ext4", 16, ""), n.a.claim(t, "kept-block", "block", 16, ""), n.a.claim(t, "kept-fs", "shared", 16, "")}
	paths := []string{claims[0].use() + "/f", claims[1].use(), claims[2].use() + "/f"}
	// A shell holds the files open. If this process did, each child would close them at its start, and that blocks on a
	// paused mount.
	const script = `exec 3<>"$0" 4<>"$1" 5<>"$2"
while read -r text; do for fd in 3 4 5; do printf %s "$text" >&$fd; done; sync "$0" "$1" "$2"; echo; done`
	pod := exec.Command("sh", append([]string{"-ec", script}, paths...)...)
	pod.Stderr = os.Stderr
	input, inErr := pod.StdinPipe()
	output, outErr := pod.StdoutPipe()
	must(t, errors.Join(inErr, outErr, pod.Start()))
	defer input.Close()
	var all string
	begin := func(text string) {
		all += text
		_, err := fmt.Fprintln(input, text)
		must(t, err)
	}
	finish := func() {
		if _, err := output.Read(make([]byte, 1)); err != nil {
			t.Fatalf("the pod has failed to write %q", all)
		}
	}
	write := func(text string) {
		begin(text)
		finish()
	}
	write("first,")
	n.a.kill(t)
	write("without a plugin,")

	n.a.program = n.a.dir + "/upgraded" // The new binary has another path and other contents.
	run(t, "sh", "-ec", `cp "$0" "$1"; echo >>"$1"`, atollPath, n.a.program)
	n.a.start(t)
	run(t, "cmp", n.a.program, n.a.dir+"/state/atoll")
	for _, c := range claims {
		helper := running(c.state())
		if c.use(); !slices.Equal(running(c.state()), helper) {
			t.Errorf("the new plugin has replaced the helper of %s", c.name)
		}
	}
	write("after an upgrade,")

	n.server.stop()
	begin("during a server's restart")
	n.server.start()
	finish()
	must(t, errors.Join(input.Close(), pod.Wait()))
	claims[0].snapshot("after-upgrade") // The new plugin freezes what the old one staged.
	for i, c := range claims {
		c.remove()
		c.use()
		wantText(t, paths[i], all)
	}
}

func (n twoNodes) dataIsNeverFormatted(t *testing.T) {
	raw := n.a.claim(t, "raw", "block", 16, "")
	far := strings.Repeat("\x00", 1<<20) + "data" // The data lies beyond any signature.
	must(t, put(raw.use(), far))
	raw.remove()
	wantCode(t, raw.on(n.a, "ext4").stage(t.Context()), codes.FailedPrecondition, "has data at byte 1048576")
	wantText(t, raw.use(), far)

	// A file system has lost its superblock, and a fenced node's request to record a format arrives late.
	damaged := n.a.claim(t, "damaged", "ext4", 16, "")
	damaged.use()
	damaged.remove()
	wantCode(t, damaged.on(n.a, "xfs").stage(t.Context()), codes.FailedPrecondition, "holds ext4, not xfs")
	device := damaged.on(n.a, "block")
	must(t, put(device.use(), strings.Repeat("\x00", 4096)))
	device.remove()
	late := &atollv1.SetPropertiesRequest{Path: damaged.name, Properties: map[string]string{"csi.formatting": "again"}}
	_, err := n.client(t, "kubernetes").Names.SetProperties(t.Context(), late)
	must(t, err)
	wantCode(t, damaged.stage(t.Context()), codes.FailedPrecondition, "has data at byte")
}

// Somebody writes to a volume between an interrupted format and its repetition.
func (n twoNodes) interruptedFormatLosesNoData(t *testing.T) {
	interrupted := func(name string, off int64) *claim {
		c := n.a.claim(t, name, "ext4", 16, "")
		note := &atollv1.SetPropertiesRequest{Path: c.name, Properties: map[string]string{"csi.formatting": "true"}}
		_, err := n.client(t, "kubernetes").Names.SetProperties(t.Context(), note)
		must(t, err)
		n.server.writeVolume(c.name, off, []byte(strings.Repeat("data", 1024)))
		return c
	}
	wantCode(t, interrupted("foreign", 0).stage(t.Context()), codes.FailedPrecondition, "has data at byte 0")

	c := interrupted("doubtful", 64<<10)
	before := n.server.volumeSum(c.name)
	must(t, put(c.use()+"/f", "formatted"))
	if n.server.volumeSum(c.name+"@last") != before {
		t.Error("no version has what was formatted over")
	}

	again := interrupted("again", 64<<10)
	n.server.atoll("snapshot", again.name, "--name", "before-format-"+time.Now().UTC().Format(time.DateOnly))
	must(t, put(again.use()+"/f", "formatted"))
}

// Only a medium's primary knows who uses it.
func (n twoNodes) deleteAtAnotherServer(t *testing.T) {
	controller := newPlugin(t, (&cluster{t: t, all: []*server{n.server}}).join("gateway"), "controller")
	for _, kind := range []string{"block", "shared"} {
		for _, snapshots := range []bool{false, true} {
			c := n.a.claim(t, fmt.Sprint("deleted-", kind, "-", snapshots), kind, 16, "")
			n.server.atoll("move", c.name, "--to", n.server.api())
			file, snapshot := c.use()+map[string]string{"shared": "/f"}[kind], ""
			if snapshots {
				snapshot = c.snapshot(fmt.Sprint("of-deleted-", kind))
			}
			remove := func() error {
				_, err := controller.DeleteVolume(t.Context(), &spec.DeleteVolumeRequest{VolumeId: c.id})
				return err
			}
			wantCode(t, remove(), codes.FailedPrecondition, "")
			must(t, put(file, "still in use"))
			c.remove()
			eventually(t, "the primary has seen its client leave", func() bool { return remove() == nil })
			if snapshots {
				_, err := controller.DeleteSnapshot(t.Context(), &spec.DeleteSnapshotRequest{SnapshotId: snapshot})
				must(t, err)
			}
		}
	}
	if left := n.server.atoll("ls", "-q", "kubernetes") + n.server.atoll("trash", "ls", "-q"); strings.Contains(left, "deleted-") {
		t.Errorf("left: %s", left)
	}
}

// The plugin's restart gives the helpers the new password. An idle plugin leaves none on the node.
func (n twoNodes) newPasswordEndsPlugin(t *testing.T) {
	copied := n.b.dir + "/state/atoll_password_file"
	wantText(t, copied, "secret")
	must(t, os.WriteFile(n.b.dir+"/password", []byte("changed"), 0o600))
	eventually(t, "the plugin ends", func() bool { return strings.Contains(n.b.log.tail(5), "has changed") })
	if _, err := os.Stat(copied); n.b.cmd.Wait() == nil || err == nil {
		t.Errorf("it ends with %v, and the copy of its password: %v", n.b.cmd.ProcessState, err)
	}
	n.b.start(t)
	wantText(t, copied, "changed")
}

func (n twoNodes) client(t *testing.T, user string) *api.Client {
	c, err := api.NewClient(n.server.api(), api.Credential{User: user, Password: "secret"}, nil)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

func (n twoNodes) publishNeedsThisVolumeStaged(t *testing.T) {
	c := n.a.claim(t, "rebooted", "ext4", 16, "")
	must(t, os.Mkdir(c.staging(), 0o755))
	wantCode(t, c.publish("a", false), codes.FailedPrecondition, "is not staged")
	must(t, put(c.use()+"/f", "before"))

	must(t, unix.Unmount(c.staging(), 0))
	wantCode(t, c.publish("b", false), codes.FailedPrecondition, "is in use at")

	// A reboot leaves neither mounts nor helpers.
	must(t, unix.Unmount(c.target("a"), 0))
	c.signalHelper(syscall.SIGKILL)
	must(t, unix.Mount("other", c.staging(), "tmpfs", 0, ""))
	wantCode(t, c.publish("a", false), codes.AlreadyExists, "other is mounted at the staging path")
	must(t, unix.Unmount(c.staging(), 0))
	must(t, c.publish("a", false))
	wantText(t, c.target("a")+"/f", "before")
}

func (n twoNodes) lostNodeIsFenced(t *testing.T) {
	first := n.a.claim(t, "moved", "block", 16, "")
	second := first.on(n.b, "block")
	must(t, put(first.use(), "from a"))
	wantCode(t, second.stage(t.Context()), codes.FailedPrecondition, "in use on node a")
	must(t, put(first.target("a"), "still a"))

	first.signalHelper(syscall.SIGSTOP) // This keeps the helper from reconnecting.
	n.server.stop()
	n.server.start()
	wantText(t, second.use(), "still a")
	must(t, put(second.target("a"), "from b now"))
	first.signalHelper(syscall.SIGCONT)
	if put(first.target("a"), "a is back!") == nil {
		t.Error("the lost node can write")
	}
	if a, b := first.health("a"), second.health("a"); a != "Fenced" || b != "" {
		t.Errorf("the health is %q on a and %q on b", a, b)
	}
	wantCode(t, first.publish("b", false), codes.FailedPrecondition, "in use on node b")
	first.remove()
	second.remove()
	wantText(t, first.use(), "from b now")
}

func (n twoNodes) deadMountsAreRemoved(t *testing.T) {
	for _, kind := range []string{"shared", "ext4"} {
		c := n.a.claim(t, "dead-"+kind, kind, 16, "")
		must(t, put(c.use()+"/f", "synced"))
		held, err := unix.Open(c.target("a"), unix.O_PATH|unix.O_CLOEXEC, 0)
		must(t, err)
		defer unix.Close(held)
		c.signalHelper(syscall.SIGKILL)
		if put(c.target("a")+"/f", "lost") == nil || c.health("a") != "HelperDied" {
			t.Errorf("%s works without its helper, or is reported as %q", kind, c.health("a"))
		}
		must(t, c.publish("b", false))
		wantText(t, c.target("b")+"/f", "synced")
		if a, b := c.health("a"), c.health("b"); a != "StaleMount" || b != "" {
			t.Errorf("the health of %s is %q in the old pod and %q in the new one", kind, a, b)
		}
		c.signalHelper(syscall.SIGKILL)
		c.remove()
		must(t, errors.Join(c.unpublish(c.target("a")), c.unstage()))
	}
}

func (n twoNodes) failedFileSystemIsMountedAgain(t *testing.T) {
	c := n.a.claim(t, "failed", "xfs", 320, "")
	must(t, put(c.use()+"/f", "synced"))
	root, err := unix.Open(c.target("a"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	must(t, err)
	const shutDown, withoutFlush = 0x8004587d, 2 // XFS_IOC_GOINGDOWN shuts the file system down, as an I/O error does.
	must(t, errors.Join(unix.IoctlSetPointerInt(root, shutDown, withoutFlush), unix.Close(root)))
	wantCode(t, c.publish("b", false), codes.FailedPrecondition, "no working mount")
	must(t, errors.Join(c.unpublish(c.target("a")), c.publish("b", false)))
	wantText(t, c.target("b")+"/f", "synced")
}

// A stage hangs in the kernel, in the middle of the first format.
func (n twoNodes) stuckStageIsEnded(t *testing.T) {
	c, mkfs := n.a.claim(t, "stuck", "ext4", 16, ""), n.a.dir+"/bin/mkfs.ext4"
	script := `#!/bin/sh
for device; do :; done
echo half | dd of=$device bs=4096 seek=1 conv=fsync
touch $0.started
until [ -e $0.go ]; do sleep 0.05; done
exec dd if=$0 of=$device conv=fsync`
	run(t, "sh", "-ec", `echo "$1" >"$0"; chmod +x "$0"`, mkfs, script)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stuck := make(chan error, 1)
	go func() { stuck <- c.stage(ctx) }()
	eventually(t, "mkfs has begun", func() bool { _, err := os.Stat(mkfs + ".started"); return err == nil })
	c.signalHelper(syscall.SIGSTOP)
	must(t, os.WriteFile(mkfs+".go", nil, 0o600))
	eventually(t, "mkfs writes", func() bool { return len(running("if="+mkfs)) > 0 })
	wantCode(t, c.stage(t.Context()), codes.Aborted, "another call")
	wantCode(t, c.unstage(), codes.Aborted, "another call")

	must(t, os.Remove(mkfs))
	cancel()
	wantCode(t, <-stuck, codes.Canceled, "")
	eventually(t, "the volume is free", func() bool { return status.Code(c.stage(t.Context())) != codes.Aborted })
	if left := running(mkfs); len(left) > 0 {
		t.Errorf("mkfs still runs as %v", left)
	}
	must(t, put(c.use()+"/f", "formatted"))
}

func (n twoNodes) statisticsDoNotPileUp(t *testing.T) {
	c := n.a.claim(t, "hung", "shared", 16, "")
	c.use()
	must(t, c.publish("b", false))
	c.wantMebibytes(16, 16)
	c.signalHelper(syscall.SIGSTOP)
	defer c.signalHelper(syscall.SIGCONT)
	probes := func() (count int) {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", n.a.cmd.Process.Pid))
		for _, thread := range threads {
			if call, _ := os.ReadFile(thread); strings.HasPrefix(string(call), fmt.Sprint(unix.SYS_STATFS, " ")) {
				count++
			}
		}
		return count
	}
	eventually(t, "a probe hangs", func() bool {
		for range 5 {
			_, err := c.size(20 * time.Millisecond)
			wantCode(t, err, codes.DeadlineExceeded, "")
		}
		return probes() > 0
	})
	if count := probes(); count > 1 {
		t.Errorf("%d probes hang", count)
	}
	must(t, c.unpublish(c.target("b")))
}

func (n twoNodes) xfsCloneMountsBesideOrigin(t *testing.T) {
	origin := n.a.claim(t, "xfs", "xfs", 320, "")
	must(t, put(origin.use()+"/f", "origin"))
	clone := n.a.claim(t, "xfs-clone", "xfs", 400, origin.snapshot("xfs-snapshot"))
	wantText(t, clone.use()+"/f", "origin")
	clone.wantMebibytes(321, 400)
	must(t, clone.expand(640))
	clone.wantMebibytes(500, 640)
}

func (n twoNodes) restoreFillsLargerClaim(t *testing.T) {
	small := n.a.claim(t, "small", "ext4", 16, "")
	must(t, put(small.use()+"/f", "small"))
	large := n.a.claim(t, "large", "ext4", 64, small.snapshot("small-snapshot"))
	wantText(t, large.use()+"/f", "small")
	large.wantMebibytes(48, 64)
	if err := large.expand(128); err != nil {
		wantCode(t, err, codes.FailedPrecondition, "without CAP_SYS_RESOURCE")
		large.remove()
		large.use()
	}
	large.wantMebibytes(100, 128)
}

func (n twoNodes) snapshotHasPageCache(t *testing.T) {
	c := n.a.claim(t, "cached", "ext4", 16, "")
	must(t, os.WriteFile(c.use()+"/f", []byte("not synced"), 0o644))
	restored := n.b.claim(t, "cached-restored", "ext4", 16, c.on(n.b, "ext4").snapshot("cached-snapshot"))
	wantText(t, restored.use()+"/f", "not synced")

	// The controller asks for a freeze, and both it and the plugin die.
	_, err := n.client(t, "kubernetes").Volumes.FreezeVolume(t.Context(), &atollv1.FreezeVolumeRequest{Name: c.name, Id: "abandoned"})
	must(t, err)
	n.a.kill(t)
	defer n.a.start(t)
	run(t, "timeout", "120", "touch", c.target("a")+"/thawed")
}

// kubelet applies an fsGroup to every file unless the root has it already, so the root must keep it.
func (n twoNodes) ownersLast(t *testing.T) {
	asUser := func(script string) error {
		cmd := exec.Command("sh", "-ec", script)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000, Gid: 1000, Groups: []uint32{2000}}}
		return cmd.Run()
	}
	for _, kind := range []string{"ext4", "shared"} {
		c := n.a.claim(t, "group-"+kind, kind, 16, "")
		root := c.use()
		if err := asUser("touch " + root + "/f; rm " + root + "/f"); (err == nil) != (kind == "shared") {
			t.Errorf("a user writes to a new %s: %v", kind, err)
		}
		must(t, errors.Join(os.Chown(root, -1, 2000), unix.Chmod(root, 0o2770), asUser("umask 22; touch "+root+"/f")))
		if kind != "shared" {
			c.remove()
		}
		root = c.on(n.b, kind).use()
		if got := run(t, "stat", "--printf", "%u:%g %a;", root, root+"/f"); got != "0:2000 2770;1000:2000 644;" {
			t.Errorf("on the other node, %s has %s", kind, got)
		}
	}
}

func (n twoNodes) readOnlyAndFlags(t *testing.T) {
	for kind, file := range map[string]string{"ext4": "/f", "shared": "/f", "block": ""} {
		created := n.a.claim(t, "flags-"+kind, kind, 16, "")
		if kind != "block" {
			wantCode(t, created.on(n.a, kind, "nonsense").stage(t.Context()), codes.InvalidArgument, "nonsense")
		}
		c := created.on(n.a, kind, "noexec,noatime")
		must(t, put(c.use()+file, "written"))
		must(t, errors.Join(c.publish("reader", true), c.publish("reader", true)))
		wantCode(t, c.publish("reader", false), codes.AlreadyExists, "in another way")
		wantCode(t, c.unstage(), codes.FailedPrecondition, "still published")
		wantText(t, c.target("reader")+file, "written")
		if put(c.target("reader")+file, "changed") == nil {
			t.Errorf("a reader can write to %s", kind)
		}
		if kind == "block" {
			must(t, c.expand(32))
			c.wantMebibytes(32, 32)
			continue
		}
		wantCode(t, created.stage(t.Context()), codes.AlreadyExists, "another capability")
		mounts := mountsHere(t)
		m := mounts[slices.IndexFunc(mounts, func(m mountLine) bool { return m.dir == c.target("reader") })]
		if !strings.HasPrefix(m.options, "ro,nosuid,nodev,noexec,noatime") {
			t.Errorf("%s is mounted with %s", kind, m.options)
		}
	}
}

// findmnt reads the mount table with the library that systemd uses.
func (n twoNodes) mountsEndBeforeTheNetwork(t *testing.T) {
	const foreign = "SRC=nas:/a TARGET=/mnt/a ROOT=/ OPTS=_netdev\n"
	must(t, errors.Join(os.MkdirAll("/run/mount", 0o755), os.WriteFile("/run/mount/utab", []byte(foreign), 0o644)))
	for _, kind := range []string{"ext4", "shared"} {
		c := n.a.claim(t, "net-"+kind, kind, 16, "").on(n.a, kind, "_netdev")
		target := c.use()
		marked := strings.Fields(command(t, nil, "", "findmnt", "--mtab", "--raw", "-no", "TARGET", "-O", "_netdev").out)
		if len(marked) != 2 || !slices.Contains(marked, target) {
			t.Errorf("%s: these mounts have _netdev: %q", kind, marked)
		}
		c.remove()
	}
	if left, err := os.ReadFile("/run/mount/utab"); string(left) != foreign {
		t.Errorf("utab has %q (%v)", left, err)
	}
}

func (n twoNodes) noexecStateIsRefused(t *testing.T) {
	dir := tempDir(t)
	must(t, unix.Mount("var", dir, "tmpfs", unix.MS_NOEXEC, ""))
	defer unix.Unmount(dir, unix.MNT_DETACH)
	r := command(t, n.server.env, "", atollPath, "csi", "--endpoint", dir+"/csi.sock", "--node-id", "c", "--state-dir", dir+"/state",
		"--server", n.a.server, "--user", "kubernetes", "--password-file", n.a.dir+"/password")
	if r.code != 2 || !strings.Contains(r.err, "noexec") || !strings.Contains(r.err, "driver.stateDir") {
		t.Errorf("exit code %d: %s", r.code, r.err)
	}
}

func (n twoNodes) plainUserCannotMountForANode(t *testing.T) {
	n.server.atoll("fs", "create", "photos", "--owner", "alice")
	for _, user := range []string{"alice", "kubernetes"} {
		if _, err := n.client(t, user).Switch(t.Context(), files.Address("photos", ""), files.NodeMountProtocol); !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("%s mounts alice's file system for a node: %v", user, err)
		}
	}
}
