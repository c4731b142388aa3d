package shares_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	target = "/iqn.2026-01.io.github.atollstore:disk1/1"
	units  = "atoll-nfs@photos atoll-smb@docs atoll-iscsi@disk1"

	otherMachines = "Serve other machines"
	failover      = "Survive the death of a machine"
)

// newShares returns a site whose first host has followed the beginning of each page.
func newShares(t *testing.T, servers int) *site {
	s := newSite(t, servers, 4-servers)
	s.hosts[0].run("atoll fs create photos && atoll fs create docs && atoll volume create disk1 256M")
	for _, page := range pages {
		s.follow(blocksOf(t, page, "")...)
	}
	return s
}

func (s *site) followAll(heading string) {
	for _, page := range pages {
		s.follow(blocksOf(s.t, page, heading)[0])
	}
}

// listensOn checks the sockets of all programs but Atoll.
func (h *host) listensOn(want ...string) {
	h.t.Helper()
	got := strings.Fields(h.run(`ss -Hltunp | awk '!/"atoll"/ { sub(/^\[::ffff:/, "", $5); sub(/]/, "", $5); print $5 }'`))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		h.t.Fatalf("host%d listens on %q, want %q", h.number, got, want)
	}
}

// says waits until each of the three units has a status.
func (h *host) says(status string) {
	h.t.Helper()
	for unit := range strings.FieldsSeq(units) {
		h.until("systemctl show --property StatusText "+unit, status)
	}
}

// clients are connected to the three shares. The NFS client holds a lock.
type clients struct {
	host       *host
	nfs        *nfsClient
	file       nfsFile
	smb, iscsi *session
	rounds     int
}

func connect(h *host, nfs, smb, iscsi string) *clients {
	c := &clients{host: h, nfs: newNFSClient(h, "first")}
	must(h.t, c.nfs.connect(nfs))
	must(h.t, c.nfs.reclaimComplete())
	c.file = c.nfs.open("log")
	must(h.t, c.nfs.lock(c.file))
	c.smb = h.startSession("smbclient //" + smb + "/docs -U alice --timeout 100")
	c.iscsi = h.startSession("qemu-io -f raw -t unsafe iscsi://" + iscsi + target) // It sends no flush.
	return c
}

// write has each client write once more.
func (c *clients) write() {
	c.host.t.Helper()
	c.rounds++
	c.smb.send("put /etc/hostname %d", c.rounds)
	c.iscsi.send("write -P %d %dM 64k", c.rounds, c.rounds)
	written := c.nfs.write(c.file, c.rounds-1, fmt.Sprint(c.rounds))
	if c.nfs.commit(c.file) != written {
		c.host.t.Fatal("Ganesha has restarted")
	}
	c.smb.expect("kb/s")
	c.iscsi.expect("wrote 65536/65536")
}

// check reads all rounds with new connections.
func (c *clients) check(smb, iscsi string) {
	c.host.t.Helper()
	if got, err := c.nfs.read(c.file); got != "123456789"[:c.rounds] {
		c.host.t.Fatalf("NFS has %q after %d writes: %v", got, c.rounds, err)
	}
	for i := 1; i <= c.rounds; i++ {
		c.host.run(fmt.Sprintf("smbclient //%s/docs -U alice -c 'get %d got' && cmp got /etc/hostname", smb, i))
		c.host.run(fmt.Sprintf("qemu-io -f raw -c 'read -P %d %dM 64k' iscsi://%s%s", i, i, iscsi, target))
	}
}

// checkLock has a second client ask for the first one's lock.
func (c *clients) checkLock(address string) {
	c.host.t.Helper()
	rival := newNFSClient(c.host, "rival")
	must(c.host.t, rival.connect(address))
	must(c.host.t, rival.reclaimComplete())
	if err := rival.lock(rival.open("log")); err != errDenied {
		c.host.t.Fatalf("a second client asks for the lock: %v, want %v", err, errDenied)
	}
	rival.disconnect()
}

// The pages work on a single server. The shares admit only whom they should, survive a restore and a reboot, and never serve
// the directory underneath.
func TestPages(t *testing.T) {
	tiertest.Extended(t)
	s := newShares(t, 1)
	server, stranger, client := s.hosts[0], s.hosts[2], s.hosts[3]
	server.run("smbclient -L //127.0.0.1 -U alice | grep docs")
	server.listensOn("127.0.0.1:2049", "127.0.0.1:3260", "127.0.0.1:445")
	server.fails("setpriv --reuid alice nfs-ls 'nfs://127.0.0.1/photos?version=4'", "NFS4ERR_NOENT") // Its port is not privileged.
	server.fails("nfs-cp /etc/hostname 'nfs://127.0.0.1/photos/a?version=4'", "NFS4ERR_ACCESS")
	server.fails("setpriv --reuid alice bash -c ': </dev/tcp/127.0.0.1/3260'", "Connection refused")
	checkRefusals(server)

	s.followAll(otherMachines)
	server.listensOn("10.0.0.1:2049", "10.0.0.1:3260", "10.0.0.1:445")
	for command, refusal := range map[string]string{
		"nfs-ls 'nfs://10.0.0.1/photos?version=4'": "NFS4ERR_NOENT",
		"smbclient //10.0.0.1/docs -U alice -c ls": "NT_STATUS_",
		"qemu-img info iscsi://10.0.0.1" + target:  "Target not found",
	} {
		stranger.fails(command, refusal)
		client.run(command)
	}
	client.run("listing=$(nfs-ls 'nfs://10.0.0.1/photos?version=4') && [[ $listing != *.atoll* ]]")
	checkSecondShare(server, client)
	checkACLs(server, client)
	checkPreviousVersions(server, client)
	checkRestore(server, client)

	s.follow(blocksOf(t, "nfs", "NFS 3")...)
	client.until("nfs-cp /etc/hostname nfs://10.0.0.1/photos/$RANDOM", "copied") // libnfs does not wait for the grace period.
	client.run("qemu-img convert -n -f raw -O raw /usr/bin/bash iscsi://10.0.0.1" + target)
	server.powerOff()
	server.boot()
	server.says("serving")
	client.until("nfs-cat nfs://10.0.0.1/photos/kept && echo =", "kept=")
	client.run("smbclient //10.0.0.1/docs -U alice -c 'get report got'")
	client.run("qemu-img convert -f raw -O raw iscsi://10.0.0.1" + target + " got && cmp -n 1000000 got /usr/bin/bash")

	s.follow(blocksOf(t, "iscsi", "Require a password")...)
	client.fails("qemu-img info iscsi://10.0.0.1"+target, "Authentication failure")
	client.fails("qemu-img info iscsi://alice%0123456789abcdef@10.0.0.1"+target, "Authentication failure")
	client.run("qemu-img info iscsi://alice%" + server.run(". /etc/atoll/iscsi-disk1.conf && echo $CHAP_SECRET") + "@10.0.0.1" + target)

	// The script is stopped, so that Samba outlives its mount.
	server.run("systemctl kill --kill-who=main --signal=STOP atoll-smb@docs && umount --lazy /run/atoll-shares/smb-docs/files")
	client.fails("smbclient //10.0.0.1/docs -U alice -c ls", "tree connect failed")
	server.run("systemctl kill --kill-who=main --signal=CONT atoll-smb@docs")
	client.until("smbclient //10.0.0.1/docs -U alice -c ls", "report")
}

// checkRefusals starts shares with a user's usual mistakes.
func checkRefusals(server *host) {
	for settings, cause := range map[string]string{
		"ADDRESS=10.0.0.1":                   "needs CLIENTS",
		"ADDRESS=0.0.0.0 CLIENTS=10.0.0.4":   "want one IPv4 address",
		"ADDRESS=10.0.0.1 'CLIENTS=*'":       "CLIENTS has *",
		"ADDRESS=10.0.0.1 CLIENTS=10.0.0.4/": "CLIENTS has 10.0.0.4/",
		"CLIENTS=10.0.0.4/24":                "want 10.0.0.4 alone",
		"SQUASH=no":                          "want root, none or all",
		"MEDIUM=missing":                     `"missing"`,
	} {
		server.fails("env "+settings+" bash /usr/share/atoll/shares/share.sh nfs mistake", cause)
	}
	server.fails("bash /usr/share/atoll/shares/share.sh smb Homes", "Samba reserves this name")
	server.fails("CHAP_SECRET=0123456789abcdef bash /usr/share/atoll/shares/share.sh iscsi mistake", "want both CHAP_USER")
	removal, err := os.ReadFile("../../deploy/packaging/preremove.sh")
	must(server.t, err)
	server.fails("set -- remove\n"+string(removal), "atoll-iscsi@disk1.service\natoll-nfs@photos.service\natoll-smb@docs.service\n")
}

// checkSecondShare starts another SMB share on the first one's port.
func checkSecondShare(server, client *host) {
	server.run("atoll fs create scans && cp /etc/atoll/smb-{docs,scans}.conf")
	server.fails("systemctl start atoll-smb@scans", "failed")
	server.until("journalctl --unit atoll-smb@scans", "another server listens on 10.0.0.1:445")
	server.until("systemctl show --property ActiveState atoll-smb@scans", "failed")
	server.listensOn("10.0.0.1:2049", "10.0.0.1:3260", "10.0.0.1:445")
	client.run("smbclient //10.0.0.1/docs -U alice -c ls")
}

// checkACLs has another mount give ACLs to what NFS clients have read before.
func checkACLs(server, client *host) {
	read := func(name string, uid int) string {
		return fmt.Sprintf("nfs-cat 'nfs://10.0.0.1/photos/%s?version=4&uid=%d&gid=3000'", name, uid)
	}
	server.run(`atoll mount photos /mnt && cd /mnt && mkdir -m 755 room && echo text | tee board memo room/plan &&
		chown 2001:3000 board memo && chmod 640 board && chmod 644 memo room/plan`)
	// The entries are for the owner, the user 2002, the group, the mask and others.
	for name, rights := range map[string][5]byte{"board": {6, 6, 0, 6, 0}, "memo": {6, 0, 4, 4, 4}, "room": {7, 0, 5, 5, 5}} {
		path, denied := name, 2002
		if name == "room" {
			path += "/plan"
		} else if name == "board" {
			denied = 2003
		}
		client.until(read(path, denied), "text")
		acl := binary.LittleEndian.AppendUint32(nil, 2)
		for i, tag := range []byte{1, 2, 4, 0x10, 0x20} {
			acl = binary.LittleEndian.AppendUint32(append(acl, tag, 0, rights[i], 0), 2002)
		}
		must(server.t, unix.Setxattr("/proc/"+server.pid()+"/root/mnt/"+name, "system.posix_acl_access", acl, 0))
		client.fails(read(path, denied), "NFS4ERR_ACCESS")
	}
	client.run(read("board", 2001))
	server.run("atoll umount /mnt")
}

func checkPreviousVersions(server, client *host) {
	smb := func(commands string) string {
		return client.run("smbclient //10.0.0.1/docs -U alice -c '" + commands + "'")
	}
	smb("put /etc/hostname report")
	server.run("atoll snapshot docs@monday")
	smb("put /etc/hosts report")
	client.until("smbclient //10.0.0.1/docs -U alice -c 'allinfo report'", "@GMT-")
	_, rest, _ := strings.Cut(smb("allinfo report"), "@GMT-")
	smb("get @GMT-" + strings.Fields(rest)[0] + "/report old; get report new")
	client.run("cmp old /etc/hostname && cmp new /etc/hosts")
}

// checkRestore has a restore give one inode number to two files.
func checkRestore(server, client *host) {
	t := server.t
	c := newNFSClient(client, "restored")
	create := func(name string) nfsFile {
		f := c.open(name)
		c.write(f, 0, name)
		c.commit(f)
		return f
	}
	restore := func() {
		id := "systemctl show --property InvocationID atoll-nfs@photos"
		before := server.run(id)
		server.run("atoll restore photos@monday")
		server.until(fmt.Sprintf("[ $(%s) != %s ] && systemctl show --property StatusText atoll-nfs@photos", id, before), "serving")
		must(t, c.connect("10.0.0.1"))
		must(t, c.reclaimComplete())
	}
	inode := func(name string) string { return server.run("stat -c %i /run/atoll-shares/nfs-photos/files/" + name) }
	must(t, c.connect("10.0.0.1"))
	must(t, c.reclaimComplete())
	kept := create("kept")
	server.run("atoll snapshot photos@monday")
	restore()
	lost, number := create("lost"), inode("lost")
	restore()
	create("other")
	if inode("other") != number {
		t.Fatalf("the inode numbers %s and %s differ, so this tests nothing", number, inode("other"))
	}
	if got, err := c.read(lost); err != errStale {
		t.Fatalf("the handle of a lost file gives %q, %v; want %v", got, err, errStale)
	}
	if got, err := c.read(kept); got != "kept" {
		t.Fatalf("the handle of a restored file gives %q, %v", got, err)
	}
	c.disconnect()
}

// Connected clients go on through a kill of the primary and a restart of the share's own server. Then the share's machine dies.
func TestFailover(t *testing.T) {
	tiertest.Extended(t)
	s := newShares(t, 3)
	first, second, third, client := s.hosts[0], s.hosts[1], s.hosts[2], s.hosts[3]
	s.followAll(failover)
	first.says("serving")
	second.says("standing by")
	second.listensOn()
	// From release 2.3 on, keepalived runs no check whose path has a symbolic link.
	first.run(`program=$(sed -n 's/^ *script "\([^ ]*\).*/\1/p' /run/atoll-shares/nfs-photos/keepalived.conf); [ $(realpath $program) = $program ]`)
	first.run("atoll fs create scans")
	first.fails("env $(cat /etc/atoll/nfs-photos.conf) bash /usr/share/atoll/shares/share.sh smb scans", "a floating address must be unused")
	c := connect(client, "10.0.0.10", "10.0.0.11", "10.0.0.12")
	c.write()

	movePrimaries(third)
	third.run("systemctl kill --kill-who=main --signal=KILL atoll")
	c.write()
	first.until("atoll status", "HEALTHY")
	first.run("systemctl stop atoll && systemd-run sh -c 'sleep 1; systemctl start atoll'")
	c.write()
	first.until("systemctl is-active atoll && atoll status", "HEALTHY")
	c.write()
	c.check("10.0.0.11", "10.0.0.12")
	second.says("standing by")

	// The snapshot makes SMB's files durable, since smbclient flushes nothing.
	first.run("atoll snapshot docs@flushed")
	identity, verifier := c.nfs.server, c.nfs.commit(c.file)
	first.powerOff()
	died := time.Now()
	s.follow(blocksOf(t, "iscsi", failover)[1])
	eventually(t, "connect to the second Ganesha", func() error { return c.nfs.connect("10.0.0.10") })
	t.Logf("NFS was back after %v", time.Since(died).Round(time.Second))
	must(t, c.nfs.reclaim(&c.file))
	must(t, c.nfs.reclaimComplete())
	if c.nfs.server != identity || c.nfs.commit(c.file) == verifier {
		t.Fatalf("the server %q has become %q, or its verifier does not tell clients to write again", identity, c.nfs.server)
	}
	second.says("serving")
	c.checkLock("10.0.0.10")
	t.Log("smbclient: ", c.smb.expect("NT_STATUS_")) // It probes an idle connection.
	c.smb = client.startSession("smbclient //10.0.0.11/docs -U alice")
	c.write()
	c.check("10.0.0.11", "10.0.0.12")
}

func movePrimaries(to *host) {
	for _, name := range []string{"photos", "docs", "disk1"} {
		to.run(fmt.Sprintf("atoll move %s --force --to host%d", name, to.number))
	}
}

// A machine that still reaches the clients, but not the cluster, leaves the share to another. Later a restart moves it back.
func TestCutOffMachine(t *testing.T) {
	requireSuites(t, "suites-shares")
	s := newSite(t, 3, 1)
	first, second := s.hosts[0], s.hosts[1]
	first.run("atoll fs create photos")
	s.follow(blocksOf(t, "nfs", failover)...)
	const status = "systemctl show --property StatusText atoll-nfs@photos"
	second.until(status, "standing by")
	c := &clients{host: s.hosts[3], nfs: newNFSClient(s.hosts[3], "first")}
	must(t, c.nfs.connect("10.0.0.10"))
	must(t, c.nfs.reclaimComplete())
	c.file = c.nfs.open("log")
	must(t, c.nfs.lock(c.file))
	c.nfs.write(c.file, 0, "kept")
	c.nfs.commit(c.file)
	movesTo := func(next, former *host) {
		next.until(status, "serving")
		if addresses := former.run("ip -o address"); strings.Contains(addresses, "10.0.0.10") {
			t.Fatalf("both machines have the address:\n%s", addresses)
		}
		eventually(t, "connect", func() error { return c.nfs.connect("10.0.0.10") })
		must(t, c.nfs.reclaim(&c.file))
		must(t, c.nfs.reclaimComplete())
		if got, err := c.nfs.read(c.file); got != "kept" {
			t.Fatalf("the file has %q, %v", got, err)
		}
	}
	first.run("ip route add blackhole 10.0.0.2/31")
	movesTo(second, first)
	first.run("ip route delete blackhole 10.0.0.2/31")
	first.until(status, "standing by")
	second.run("systemctl restart atoll-nfs@photos")
	movesTo(first, second)
	for _, h := range []*host{first, second} { // A client that came back from the same port would get no reset.
		if left := h.run("ss -Htn state fin-wait-1 src 10.0.0.10"); left != "" {
			t.Errorf("host%d has kept connections from before it lost the address:\n%s", h.number, left)
		}
	}
	c.checkLock("10.0.0.10")
}
