package guest_test

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The plugin for Proxmox VE works through the real PVE::Storage. The parts repeat the order of qemu-server's calls.
func TestProxmox(t *testing.T) {
	tiertest.Extended(t)
	sources := os.Getenv("ATOLL_PROXMOX")
	if sources == "" {
		tiertest.Separate(t, "make suites-proxmox")
	}
	if theLab.skip != "" {
		t.Fatal(theLab.skip)
	}
	l := needLab(t)
	t.Run("hosts", func(t *testing.T) {
		first, second, third := startCluster(t, l)
		c := newPVECluster(t, l, sources, first, second, third)
		c.part("storage", pveStorage)
		c.part("names", pveWrongNames)
		c.part("snapshots", pveSnapshots)
		c.part("templates", pveTemplates)
		c.part("streams", pveStreams)
		c.part("dead host", pveDeadHost)
		c.part("guest", pveGuest)
	})
	t.Run("full cluster", func(t *testing.T) { pveFullCluster(t, l, sources) })
	t.Run("forty disks", func(t *testing.T) { fortyDisks(t, l) })
}

func same[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

func deviceBytes(t *testing.T, path string) int64 {
	t.Helper()
	f, err := os.Open(path)
	check(t, err)
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	check(t, err)
	return size
}

// disks lists a guest's disks.
func (h *pveHost) disks(vmid int) string {
	var list []struct{ Volid string }
	check(h.c.t, json.Unmarshal([]byte(h.call("volume_list", "vms", vmid)), &list))
	return fmt.Sprint(list)
}

func pveStorage(t *testing.T, c *pveCluster) {
	one, two := c.hosts[0], c.hosts[1]
	var info map[string]struct{ Shared, Active, Total, Avail, Used int64 }
	check(t, json.Unmarshal([]byte(two.call("storage_info", "images")), &info))
	if s := info["vms"]; s.Shared != 1 || s.Active != 1 || s.Avail <= 0 || s.Avail+s.Used != s.Total {
		t.Fatalf("the storage is %+v", s)
	}
	same(t, "disks of a new storage", one.disks(100), "[]")

	disk, efi, odd := one.alloc(100, 8<<20), one.alloc(100, 528), one.alloc(100, 1024.5)
	for volid, want := range map[string]string{disk: "8589934592", efi: "540672", odd: "1052672"} {
		same(t, "size of "+volid, two.call("volume_size_info", volid), want)
	}
	same(t, "space of a new disk", one.server.mapped("pve/vm-100-disk-0"), 0)
	for _, name := range []string{"vm-101-cloudinit", "vm-101-state-Before_it-1", "vm-101-fleece-0"} {
		same(t, "a named disk", one.call("vdisk_alloc", "vms", 101, "raw", name, 4096), "vms:"+name)
	}
	same(t, "disks", two.disks(100), "[{vms:vm-100-disk-0} {vms:vm-100-disk-1} {vms:vm-100-disk-2}]")

	one.write(efi, "first")
	path := one.activate(efi, nil)
	same(t, "mapped path", one.outside(one.call("map_volume", efi)), path)
	one.call("volume_resize", efi, 1<<20+1, 1)
	same(t, "size of the grown device", deviceBytes(t, path), 1<<20+4096)

	user, err := os.Open(path)
	check(t, err)
	defer user.Close()
	one.refuses(fmt.Sprint("still in use on this host, by process ", os.Getpid()), "deactivate_volumes", []string{efi})
	user.Close()

	// A device that was left attached shows what another host has written since.
	one.expect(efi, nil, "first")
	two.write(efi, "later")
	one.expect(efi, nil, "later")
	two.deactivate(efi)
	two.deactivate(efi)

	// Another host sees a copy that was written without a flush, as qemu-img does.
	check(t, os.WriteFile(one.activate(odd, nil), []byte("copy"), 0))
	one.call("volume_size_info", odd)
	two.expect(odd, nil, "copy")

	// A detachment by hand takes the link with it, and the plugin attaches the disk again.
	link := one.activate(odd, nil)
	one.call("run", "atoll", "volume", "detach", "pve/vm-100-disk-2")
	if _, err := os.Lstat(link); !os.IsNotExist(err) {
		t.Fatalf("the link has outlived its device: %v", err)
	}
	one.expect(odd, nil, "copy")

	// A host gives up the idle disk of a guest that has moved away.
	left := one.alloc(103, 1024)
	one.activate(left, nil)
	check(t, os.Chtimes(one.run+"/atoll-proxmox/records/pve/vm-103-disk-0", time.Time{}, time.Now().Add(-time.Hour)))
	one.call("storage_info", "images")
	two.call("vdisk_free", left)

	moved := one.call("rename_volume", efi, 102)
	same(t, "moved disk", moved, "vms:vm-102-disk-0")
	one.expect(moved, nil, "later")
	one.call("vdisk_free", moved)
	same(t, "disks after the removal", two.disks(102), "[]")
	if trash := one.server.atoll("trash", "ls"); !strings.Contains(trash, "pve/vm-102-disk-0") {
		t.Fatalf("the trash lacks the disk:\n%s", trash)
	}
}

func pveWrongNames(t *testing.T, c *pveCluster) {
	h := c.hosts[0]
	disk := h.alloc(200, 1024)
	h.refuses("not a valid directory", "add", map[string]string{"type": "atoll", "storage": "bad", "directory": "../x"})
	h.refuses("not a valid name for a disk", "vdisk_free", "vms:../other/vm-200-disk-0")
	h.refuses("must begin with vm-200-", "vdisk_alloc", "vms", 200, "raw", "vm-201-disk-0", 1024)
	h.refuses("format raw", "vdisk_alloc", "vms", 200, "qcow2", nil, 1024)
	h.refuses("already exists", "vdisk_alloc", "vms", 200, "raw", "vm-200-disk-0", 1024)
	h.refuses("does not exist", "activate_volumes", []string{"vms:vm-200-disk-7"})
	h.refuses("does not exist", "vdisk_free", "vms:vm-200-disk-7")
	h.refuses("does not exist", "volume_snapshot_rollback", disk, "never")
	h.refuses("has no version", "activate_volumes", []string{disk}, "never")
	h.refuses("not a valid name for a snapshot", "volume_snapshot", disk, "a:/b")
}

func pveSnapshots(t *testing.T, c *pveCluster) {
	one, two := c.hosts[0], c.hosts[1]
	disk := one.alloc(300, 1024)
	for _, name := range []string{"last", "release"} { // Atoll reserves both names.
		one.write(disk, name)
		one.call("volume_snapshot", disk, name)
	}
	one.call("volume_resize", disk, 2<<20, 0)
	for _, name := range []string{"last", "release", "last"} {
		one.call("volume_snapshot_rollback", disk, name)
		one.expect(disk, nil, name)
	}
	same(t, "size after the rollback", deviceBytes(t, one.activate(disk, nil)), 1<<20)
	var listed struct{ Versions []struct{ Name string } }
	check(t, json.Unmarshal([]byte(one.server.atoll("versions", "pve/vm-300-disk-0", "-o", "json")), &listed))
	same(t, "versions", fmt.Sprint(listed.Versions), "[{pve-last} {pve-release}]")

	// The second host still has the old snapshot attached when its name is used again.
	two.expect(disk, "last", "last")
	clone := one.call("vdisk_clone", disk, 301, "last")
	one.call("volume_snapshot_delete", disk, "last")
	one.call("volume_snapshot_delete", disk, "last")
	one.write(disk, "anew")
	one.call("volume_snapshot", disk, "last")
	two.expect(disk, "last", "anew")
	two.call("deactivate_volumes", []string{disk}, "last")

	one.expect(disk, "release", "release")
	one.call("vdisk_free", disk)
	one.expect(clone, nil, "last")
	one.call("vdisk_free", clone)
	left, _ := filepath.Glob(one.run + "/atoll/attach/*vm-30*.json") // The pattern is well formed.
	same(t, "devices of removed disks", fmt.Sprint(left), "[]")
}

func pveTemplates(t *testing.T, c *pveCluster) {
	one, two := c.hosts[0], c.hosts[1]
	disk := one.alloc(400, 1024)
	one.write(disk, "template")
	one.refuses("needs a template", "vdisk_clone", disk, 401)
	base := one.call("vdisk_create_base", disk)
	same(t, "template", base, "vms:base-400-disk-0")
	clone, sibling := two.call("vdisk_clone", base, 401), two.call("vdisk_clone", base, 401)
	two.write(clone, "changed!")
	two.expect(base, nil, "template")
	if err := os.WriteFile(two.activate(base, nil), []byte("x"), 0); err == nil {
		t.Fatal("the template is writable")
	}
	one.call("vdisk_free", base)
	two.deactivate(base)
	two.expect(sibling, nil, "template")
	two.expect(clone, nil, "changed!")
	two.call("vdisk_free", clone)
	two.call("vdisk_free", sibling)
}

// rawStream writes a file in the format raw+size.
func rawStream(t *testing.T, size int, data []byte) string {
	file := filepath.Join(t.TempDir(), "stream")
	check(t, os.WriteFile(file, append(binary.LittleEndian.AppendUint64(nil, uint64(size)), data...), 0o600))
	return file
}

func pveStreams(t *testing.T, c *pveCluster) {
	h := c.hosts[2]
	image := append(make([]byte, 4<<20), bytes.Repeat([]byte("data"), 384)...) // Its size is no multiple of 4 KiB.
	stream := rawStream(t, len(image), image)
	importAs := func(file, volid string, rename int) []any {
		return []any{"volume_import", file, volid, "raw+size", nil, nil, 0, rename}
	}
	same(t, "formats", h.call("volume_transfer_formats", "local:500/vm-500-disk-0.raw", "vms:vm-500-disk-0", nil, nil, 0), "raw+size")
	disk := h.call(importAs(stream, "vms:vm-500-disk-0", 0)...)
	same(t, "space of the import", h.server.mapped("pve/vm-500-disk-0"), 4096)
	h.refuses("already exists", importAs(stream, disk, 0)...)
	same(t, "second import", h.call(importAs(stream, disk, 1)...), "vms:vm-500-disk-1")
	h.refuses("ends early", importAs(rawStream(t, len(image)+1, image), "vms:vm-501-disk-0", 0)...)
	same(t, "disks after a failed import", h.disks(501), "[]")

	base := h.call(importAs(stream, "vms:base-502-disk-3", 0)...)
	same(t, "imported template", base, "vms:base-502-disk-3")
	exported := filepath.Join(t.TempDir(), "out")
	h.call("volume_export", exported, h.call("vdisk_clone", base, 503), "raw+size", nil, nil, 0)
	got, err := os.ReadFile(exported)
	check(t, err)
	want, err := os.ReadFile(rawStream(t, 4<<20+4096, append(image, make([]byte, 4096-1536)...)))
	check(t, err)
	same(t, "the export equals the padded image", bytes.Equal(got, want), true)
	c.hosts[0].call("vdisk_free", "vms:vm-503-disk-0") // The export has left no device.
}

func pveDeadHost(t *testing.T, c *pveCluster) {
	one, two, three := c.hosts[0], c.hosts[1], c.hosts[2]
	removed, rolledBack, recovered := one.alloc(600, 1024), one.alloc(601, 1024), one.alloc(602, 1024)
	three.write(rolledBack, "old")
	three.call("volume_snapshot", rolledBack, "before")
	for _, disk := range []string{removed, rolledBack, recovered} {
		three.write(disk, "new")
	}
	one.refuses("attached on pve3, which is online", "vdisk_free", removed)
	one.refuses("attached on pve3, which is online", "volume_rollback_is_possible", rolledBack, "before")

	// A host that was only cut off gets a new device for a disk that was fenced meanwhile.
	three.setOnline(0)
	two.setOnline(0)
	one.refuses("without quorum", "volume_snapshot_rollback", rolledBack, "before")
	two.setOnline(1)
	one.call("volume_snapshot_rollback", rolledBack, "before")
	three.setOnline(1)
	three.try("activate_volumes", []string{rolledBack})
	three.expect(rolledBack, nil, "old")

	three.powerOff()
	three.server.kill()
	one.call("vdisk_free", removed)
	one.expect(recovered, nil, "new") // This is what HA does.
	three.powerOn()
	three.refuses("this host's server does not answer", "activate_storage", "vms")

	// After its reboot, the host clears its own records.
	three.server.start()
	await(t, "the cluster is healthy", one.server.healthy)
	one.refuses("attached on pve3, which is online", "volume_rollback_is_possible", rolledBack, "before")
	three.call("activate_storage", "vms")
	one.call("vdisk_free", rolledBack)
	one.call("vdisk_free", recovered)
}

// pveFullCluster moves an unused disk to a cluster that fills up meanwhile. Its source may go only when the copy is stored.
func pveFullCluster(t *testing.T, l *lab, sources string) {
	s := newServer(t, l)
	s.args = []string{"--disk-limit", "128M", "--spare", "0", "--redis", "none"}
	s.start()
	h := newPVECluster(t, l, sources, s).hosts[0]
	image := make([]byte, 64<<20)
	rand.Read(image)
	source := filepath.Join(t.TempDir(), "source")
	check(t, os.WriteFile(source, image, 0o600))
	s.atoll("volume", "import", source, "ballast")
	s.atoll("volume", "import", rawStream(t, 0, image[:16<<20]), "more")
	hasSource := func() bool { _, err := os.Stat(source); return err == nil }
	isFull := func() bool { return strings.Contains(h.call("storage_info", "images"), `"avail":0,`) }
	remove := func(volid string) {
		same(t, "error of the removal", h.try("vdisk_free", volid).Error, "") // It warns of the writes that did not fit.
		s.atoll("trash", "purge", "--all", "--yes")
		await(t, "there is space", func() bool { return !isFull() })
	}

	late := h.awaitTask(h.call("move_unused", source, 100, 3), "")
	same(t, "a late copy has left its source", hasSource(), true)
	same(t, "a late copy ends with "+late.Status, strings.Contains(late.Status, "still wait after up to 3 seconds"), true)
	await(t, "no space is left", isFull)
	h.refuses("the cluster is full", "vdisk_alloc", "vms", 101, "raw", nil, 1024)
	h.call("set_flush_seconds", 1)
	h.refuses("a quota is full", "volume_snapshot", "vms:vm-100-disk-0", "never")
	h.refuses("a quota is full", "deactivate_volumes", []string{"vms:vm-100-disk-0"})
	same(t, "size of a waiting disk", h.call("volume_size_info", "vms:vm-100-disk-0"), fmt.Sprint(len(image)))
	h.call("set_flush_seconds", 40)
	remove("vms:vm-100-disk-0")

	stopped := h.call("move_unused", source, 102, 600)
	check(t, syscall.Kill(-h.awaitTask(stopped, "Atoll: storing").PID, syscall.SIGTERM))
	h.awaitTask(stopped, "")
	same(t, "a stopped task has left its source", hasSource(), true)
	remove("vms:vm-102-disk-0")

	patient := h.call("move_unused", source, 103, 600)
	h.awaitTask(patient, "Atoll: storing")
	await(t, "the copy waits for space", func() bool { return h.waitsForSpace("vm-103-disk-0") || !hasSource() })
	same(t, "a waiting copy has left its source", hasSource(), true)
	s.atoll("rm", "ballast", "more", "--now", "--yes")
	same(t, "end of the move", h.awaitTask(patient, "").Status, "OK")
	same(t, "a stored copy has left its source", hasSource(), false)
	got, err := s.command("volume", "export", "pve/vm-103-disk-0", "-", "--format", "raw").Output()
	check(t, err)
	same(t, "the copy equals its source", bytes.Equal(got, image), true)
}
