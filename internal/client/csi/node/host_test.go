//go:build linux

package node

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const sampleMounts = `30 24 0:26 / /sys/fs/cgroup/unified rw shared:4 - cgroup2 cgroup2 rw,nsdelegate
31 24 0:27 /kind /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
32 24 0:28 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
33 24 0:29 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
40 24 7:3 / /a\040b rw - ext4 /dev/loop3 rw
41 40 0:50 / /a\040b rw - fuse.atoll kubernetes/pvc-1 rw
42 24 0:51 / /empty rw - tmpfs  rw
`

func sampleTable(t testing.TB) mountTable {
	list, err := mountinfo.GetMountsFromReader(strings.NewReader(sampleMounts), nil)
	if err != nil {
		t.Fatal(err)
	}
	return newMountTable(list)
}

func TestDataDirectoryIsBelowDisk(t *testing.T) {
	for root, want := range map[string]bool{
		"/atoll-server-0": true, "/atoll/atoll-server-0": true,
		"/mnt/ssd/atoll/atoll-server-0": false, "/@/mnt/ssd/atoll/atoll-server-0": false,
	} {
		if got := (&mount{root: root}).isBelowDisk("/mnt/ssd/atoll/"); got != want {
			t.Errorf("a mount of %s: %v", root, got)
		}
	}
}

func TestMountTable(t *testing.T) {
	mounts := sampleTable(t)
	shared, device := &volume{Kind: "fs", Name: "kubernetes/pvc-1"}, &volume{Kind: "volume", DeviceID: unix.Mkdev(7, 3)}
	if top := mounts.at("/a b"); !shared.isOn(top) || device.isOn(top) || !device.isOn(&mounts[4]) {
		t.Errorf("the mounts are %+v", mounts[4:])
	}
	if mounts.at("/a") != nil || mounts.at("/empty") == nil {
		t.Error("a path is mistaken")
	}
}

func TestCgroupsToJoin(t *testing.T) {
	const host = "4:memory:/init\n3:pids:/same\n2:cpu,cpuacct:/kind/init\n1:name=systemd:/\n0::/init.scope\n"
	const pod = "4:memory:/pod\n3:pids:/same\n2:cpu,cpuacct:/kind/pod\n1:name=systemd:/pod\n0::/pod\n"
	want := []string{"/sys/fs/cgroup/cpu,cpuacct/init", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified/init.scope"}
	if got := cgroupsToJoin(host, pod, sampleTable(t)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHelpersAskThePodsNameServers(t *testing.T) {
	if got := nameServers("search a.svc\nnameserver 10.96.0.10\n# nameserver x\nnameserver fd00::a"); !slices.Equal(got, []string{"10.96.0.10:53", "[fd00::a]:53"}) {
		t.Errorf("the name servers are %q", got)
	}
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { _, _ = resolverAt([]string{server.LocalAddr().String()}).LookupHost(ctx, "atoll.test.") }()
	query := make([]byte, 512)
	if n, _, err := server.ReadFrom(query); err != nil || !bytes.Contains(query[:n], []byte("\x05atoll\x04test")) {
		t.Errorf("the query is %q: %v", query[:n], err)
	}
}

// A plugin must understand the records that earlier releases have left.
func TestRecordOfFormat1(t *testing.T) {
	const id = "00000000000000a1"
	const record = `{"format":1,"id":"` + id + `","name":"kubernetes/pvc-1","kind":"volume","staging":"/s",` +
		`"access":{"fsType":"xfs","flags":["noatime"]},"ready":true,"device":"/dev/loop3","deviceID":1795,"attachment":"ab",` +
		`"targets":{"/t":{"block":true,"readOnly":true}}}`
	s := &Service{o: Options{StateDir: t.TempDir()}}
	path := filepath.Join(s.volumeDir(id), recordFile)
	if err := errors.Join(os.MkdirAll(s.volumeDir(id), 0o700), os.WriteFile(path, []byte(record), 0o600)); err != nil {
		t.Fatal(err)
	}
	v, err := s.load(id)
	if err != nil || v == nil {
		t.Fatalf("load: %v, %v", v, err)
	}
	if err := v.save(); err != nil {
		t.Fatal(err)
	}
	if saved, _ := os.ReadFile(path); string(saved) != record {
		t.Errorf("saved again, it is %s", saved)
	}
	if v, err := s.load("../volumes/" + id); v != nil || err != nil {
		t.Errorf("a path is taken for an ID: %v, %v", v, err)
	}
}

func TestHelperErrorKeepsItsKind(t *testing.T) {
	err := helperError("time=1 msg=paused\n"+`{"error":{"code":"`+api.KindName(atoll.ErrBusy)+`","message":"volume is attached"}}`+"\n", nil)
	if !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("got %v", err)
	}
	if err := helperError("", errors.New("killed")); !errors.Is(err, atoll.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

func FuzzCgroupsToJoin(f *testing.F) {
	mounts := sampleTable(f)
	f.Add("0::/a\n")
	f.Fuzz(func(_ *testing.T, cgroups string) { cgroupsToJoin(cgroups, "", mounts) })
}
