package guest_test

import (
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// pveVM is a guest on a Proxmox host.
type pveVM struct {
	*vm
	monitor net.Conn
	replies *json.Decoder
}

// startVM activates a disk, and starts QEMU with the options that Proxmox gets for it.
func (h *pveHost) startVM(volid string, args map[string]string, qemu ...string) *pveVM {
	t := h.c.t
	h.activate(volid, nil)
	var file map[string]any
	check(t, json.Unmarshal([]byte(h.call("qemu_blockdev_options", volid, "10.0", map[string]any{})), &file))
	same(t, "QEMU's driver", file["driver"], "host_device")
	file["filename"] = h.outside(file["filename"].(string))
	disk, err := json.Marshal(map[string]any{"driver": "raw", "node-name": "disk", "discard": "unmap", "cache": map[string]bool{"direct": true}, "file": file})
	check(t, err)
	socket := filepath.Join(h.server.dir, "qmp")
	check(t, os.RemoveAll(socket))
	v := &pveVM{vm: h.c.lab.boot(t, guestOptions{modules: append(diskModules, "ext4"), args: args, qemu: append(qemu,
		"-blockdev", string(disk), "-device", "virtio-blk-pci,drive=disk,werror=report,rerror=report", "-qmp", "unix:"+socket+",server=on,wait=off",
		"-m", "262152K", // TestGuestOutlivesServers says why.
	)})}
	await(t, "QEMU listens", func() bool { v.monitor, err = net.Dial("unix", socket); return err == nil })
	t.Cleanup(func() { v.monitor.Close() })
	v.replies = json.NewDecoder(v.monitor)
	v.qmp("qmp_capabilities", "{}")
	return v
}

// qmp runs a command of QEMU's monitor, and returns its result.
func (v *pveVM) qmp(command, args string) string {
	v.t.Helper()
	check(v.t, v.monitor.SetDeadline(time.Now().Add(bootTimeout)))
	check(v.t, json.NewEncoder(v.monitor).Encode(map[string]any{"execute": command, "arguments": json.RawMessage(args)}))
	for {
		var reply struct{ Return, Error json.RawMessage }
		check(v.t, v.replies.Decode(&reply))
		if reply.Error != nil {
			v.t.Fatalf("%s: %s", command, reply.Error)
		}
		if reply.Return != nil {
			return string(reply.Return)
		}
	}
}

func (v *pveVM) awaitMigration(status string) {
	await(v.t, "the migration is "+status, func() bool { return strings.Contains(v.qmp("query-migrate", "{}"), `"status": "`+status+`"`) })
}

// beginMigration starts the guest on another host, and sends its memory too slowly to finish.
func (v *pveVM) beginMigration(to *pveHost, volid string, args map[string]string) *pveVM {
	incoming := filepath.Join(to.server.dir, "incoming")
	check(v.t, os.RemoveAll(incoming))
	target := to.startVM(volid, args, "-incoming", "unix:"+incoming)
	v.qmp("migrate-set-parameters", `{"max-bandwidth": 100000}`)
	v.qmp("migrate", `{"uri": `+strconv.Quote("unix:"+incoming)+`}`)
	v.awaitMigration("active")
	return target
}

// pause stops the guest, and returns the number of the last file that it has synced.
func (v *pveVM) pause() string {
	v.progress()
	words, err := v.until("unflushed")
	v.qmp("stop", "{}")
	for err == nil && len(v.lines) > 0 {
		words, err = v.until("unflushed")
	}
	check(v.t, err)
	return words[1]
}

// pveGuest follows a guest that writes all the time, and fails at the first I/O error or lost write.
func pveGuest(t *testing.T, c *pveCluster) {
	one, two, three := c.hosts[0], c.hosts[1], c.hosts[2]
	seed := strconv.FormatUint(tiertest.Seed(t), 10)
	steady := map[string]string{"task": "steady", "seed": seed}
	disk := one.alloc(700, 512<<10)
	source := one.startVM(disk, steady)
	source.progress()

	one.killDaemon()
	one.startDaemon()
	source.progress()
	one.refuses("(qemu-system-x86)", "vdisk_free", disk)

	one.call("volume_resize", disk, 640<<20, 1)
	source.qmp("block_resize", `{"node-name": "disk", "size": `+strconv.Itoa(640<<20)+`}`)
	synced := source.pause()
	one.call("volume_snapshot", disk, "running")
	source.qmp("cont", "{}")

	// At its quota, the guest waits for space.
	one.server.atoll("quota", "pve/vm-700-disk-0", "1M")
	await(t, "the guest waits for space", func() bool { return one.waitsForSpace("vm-700-disk-0") })
	one.server.atoll("quota", "pve/vm-700-disk-0", "none")

	// With all servers gone, the guest can only wait.
	source.progress()
	restartServers(c)
	source.progress()

	source.beginMigration(two, disk, steady).kill()
	source.awaitMigration("failed")
	two.deactivate(disk)
	source.progress()

	await(t, "the cluster is healthy", one.server.healthy)
	target := source.beginMigration(two, disk, steady)
	primary := c.hosts[slices.Index([]string{"host1", "host2", "host3"}, one.server.primary("pve/vm-700-disk-0"))].server
	primary.kill()
	source.qmp("migrate-set-parameters", `{"max-bandwidth": 1000000000}`)
	source.awaitMigration("completed")
	target.progress()
	source.kill()
	primary.start()
	one.deactivate(disk)
	target.progress()

	_, err := io.WriteString(target.keyboard, "\n")
	check(t, err)
	sectors, err := target.until("sectors")
	check(t, err)
	same(t, "sectors that the guest sees", sectors[1], strconv.Itoa(640<<11))
	check(t, target.finish())
	two.deactivate(disk)

	// A linked clone of the rolled back disk has the files that were synced before the snapshot.
	await(t, "the cluster is healthy", one.server.healthy)
	one.call("storage_info", "images") // pvestatd does this every ten seconds.
	two.call("volume_snapshot_rollback", disk, "running")
	clone := three.call("vdisk_clone", two.call("vdisk_create_base", disk), 701)
	reader := three.startVM(clone, map[string]string{"task": "powercut", "fs": "ext4", "seed": seed, "last": synced})
	_, err = reader.until("checked")
	check(t, err)
	check(t, reader.finish())
	three.call("vdisk_free", clone)
}

// restartServers kills all servers, and starts them together, since none is ready without a quorum.
func restartServers(c *pveCluster) {
	for _, h := range c.hosts {
		h.server.kill()
	}
	var waits []func()
	for _, h := range c.hosts {
		waits = append(waits, h.server.launch())
	}
	for _, ready := range waits {
		ready()
	}
}

// fortyDisks runs "atoll volume attach" in a guest that has the kernel's NBD driver, but has not loaded it.
func fortyDisks(t *testing.T, l *lab) {
	s := newServer(t, l)
	s.start()
	for i := range 40 {
		s.create("disk"+strconv.Itoa(i), 1<<20)
	}
	files := map[string]string{"/bin/atoll": l.binary}
	for _, name := range []string{"modules.dep.bin", l.kernel.paths["nbd"]} {
		files[filepath.Join(l.kernel.dir, name)] = filepath.Join(l.kernel.dir, name)
	}
	v := l.boot(t, guestOptions{net: true, modules: []string{"virtio_pci", "virtio_net", "fuse", "loop"}, memory: 1536,
		extra: extraImage(t, files, "modprobe"),
		args: map[string]string{
			"task": "manydisks", "disks": "40", "net": "1", "server": inGuest(s.nbd), "api": inGuest(forwardTo(t, s.socket())),
			"apisocket": s.socket(), "nbdsocket": filepath.Join(s.data(), "nbd.sock")}})
	check(t, v.finish())
	for i := range 40 {
		name := "disk" + strconv.Itoa(i)
		got, err := s.command("volume", "export", name, "-", "--format", "raw").Output()
		check(t, err)
		same(t, "contents", strings.TrimRight(string(got), "\x00"), name)
	}
}
