package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// shareSide is what NFS-Ganesha, Samba and tgt serve: Atoll, or the file system of the same disk.
type shareSide struct {
	dir            string // The servers keep their state here.
	nfs, smb, disk string
	host           *namespace
}

// shareRow is a client's command that does an amount of work.
type shareRow struct {
	what, unit string
	amount     float64
	script     string // In this, $1 is a new name.
}

// shareRows has each write before the read of its data, which the page cache may serve on both sides.
// The commands run beside the files "large" and "small".
// They use NFS 3, because libnfs 4.0 fails to write a large file over NFS 4.
func shareRows(bytes int64, files int) []shareRow {
	const (
		smb   = "smbclient //127.0.0.1/bench -N -c "
		iscsi = "qemu-img bench -f raw -t none iscsi://127.0.0.1/iqn.2026-01.invalid:bench/1 "
	)
	mb, pieces := float64(bytes)/1e6, bytes>>20
	return []shareRow{
		{"NFS 3, write a large file", "MB/s", mb, `nfs-cp large "nfs://127.0.0.1/bench/$1"`},
		{"NFS 3, read it", "MB/s", mb, `nfs-cat "nfs://127.0.0.1/bench/$1" >/dev/null`},
		{"NFS 3, copy small files", "files/s", float64(files), `cd small; for f in *; do nfs-cp $f "nfs://127.0.0.1/bench/$1-$f"; done`},
		{"SMB, write a large file", "MB/s", mb, smb + `"put large $1"`},
		{"SMB, read it", "MB/s", mb, smb + `"get $1 /dev/null"`},
		{"SMB, copy small files", "files/s", float64(files), smb + `"mkdir $1-small; cd $1-small; lcd small; prompt; mput *"`},
		{"iSCSI, write 1M QD8", "MB/s", mb, fmt.Sprint(iscsi, "-w --pattern 7 -s 1M -d 8 -c ", pieces)},
		{"iSCSI, read 1M QD8", "MB/s", mb, fmt.Sprint(iscsi, "-s 1M -d 8 -c ", pieces)},
		{"iSCSI, write 4K QD1", "IOPS", float64(4 * pieces), fmt.Sprint(iscsi, "-w --pattern 7 -s 4k -S 256k -d 1 -c ", 4*pieces)},
	}
}

// shares measures each protocol on a server with three replicas, beside the same server on the disk's own file system.
// It reads deploy/shares, so it runs in the repository's top directory.
func (b *versionsBench) shares(ctx context.Context) (err error) {
	if err := installed("ganesha.nfsd", "rpcbind", "nfs-cp", "smbd", "smbclient", "tgtd", "qemu-img"); err != nil {
		return err
	}
	if os.Getuid() != 0 {
		return fmt.Errorf("%w: shares need root", errSkipped)
	}
	var undo cleanups
	defer undo.run(&err)
	top, err := os.MkdirTemp(b.dir, "shares")
	if err != nil {
		return err
	}
	undo.add(func() error { return os.RemoveAll(top) })
	bytes, files := max(256/b.scale, 1)<<20, int(max(500/b.scale, 1))
	sides, err := b.shareSides(ctx, &undo, top, bytes)
	if err == nil {
		err = makeShareSources(top, bytes, files)
	}
	if err != nil {
		return err
	}
	for round := range b.rounds {
		for _, row := range shareRows(bytes, files) {
			var rates [2]float64
			for i, side := range sides {
				began := time.Now()
				if err := side.run(ctx, top, row.script, fmt.Sprint("round", round)); err != nil {
					return fmt.Errorf("%s: %w", row.what, err)
				}
				rates[i] = row.amount / time.Since(began).Seconds()
			}
			b.table.add(row.what, row.unit, goal{}, rates[0], rates[1])
			b.table.add(row.what+", share", "%", goal{}, 100*rates[0]/rates[1])
		}
	}
	return nil
}

func makeShareSources(dir string, bytes int64, files int) error {
	write := func(name string, size int64) error {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		_, err = io.CopyN(f, rand.Reader, size)
		return errors.Join(err, f.Sync(), f.Close())
	}
	err := errors.Join(write("large", bytes), os.Mkdir(filepath.Join(dir, "small"), 0o755))
	for i := 0; i < files && err == nil; i++ {
		err = write(fmt.Sprint("small/", i), 4096)
	}
	return err
}

// shareSides starts the servers of both sides. Atoll's is the first.
func (b *versionsBench) shareSides(ctx context.Context, undo *cleanups, top string, bytes int64) (sides [2]*shareSide, err error) {
	for i, name := range []string{"atoll", "bare"} {
		dir := filepath.Join(top, name)
		sides[i] = &shareSide{dir: dir, nfs: dir + "/nfs", smb: dir + "/smb", disk: dir + "/disk"}
		if err := errors.Join(os.MkdirAll(sides[i].nfs, 0o755), os.Mkdir(sides[i].smb, 0o755)); err != nil {
			return sides, err
		}
	}
	c, err := b.cluster(ctx, "shares")
	if err != nil {
		return sides, err
	}
	undo.add(c.remove)
	own := sides[0]
	for _, m := range [][3]string{{"nfs", own.nfs, "nfs_export"}, {"smb", own.smb, "gmt_versions"}} {
		if err := errors.Join(c.run(ctx, "fs", "create", m[0]), c.run(ctx, "mount", m[0], m[1], "--flags", m[2])); err != nil {
			return sides, err
		}
		undo.add(func() error { return c.run(context.WithoutCancel(ctx), "umount", "--force", m[1]) })
	}
	atoll := func(args ...string) *exec.Cmd {
		cmd := exec.Command(c.bin, append([]string{"--quiet", "--server", c.api(), "volume"}, args...)...)
		cmd.Env = append(os.Environ(), "ATOLL_RUNTIME_DIR="+own.dir)
		return cmd
	}
	_, err = capture(atoll("create", "disk", fmt.Sprint(bytes>>20, "M")))
	device, attachErr := capture(atoll("attach", "disk"))
	if err := errors.Join(err, attachErr); err != nil {
		return sides, err
	}
	undo.add(func() error { _, err := capture(atoll("detach", "--force", "disk")); return err })
	own.disk = strings.TrimSpace(string(device))
	// The file is written once, so that the bare side allocates nothing later.
	if err := os.WriteFile(sides[1].disk, make([]byte, bytes), 0o600); err != nil {
		return sides, err
	}
	return sides, errors.Join(own.start(ctx, undo), sides[1].start(ctx, undo))
}

// start runs the three servers as deploy/shares does, in a network namespace. Samba admits guests, since it has no users.
func (s *shareSide) start(ctx context.Context, undo *cleanups) (err error) {
	if s.host, err = newNamespace(netip.MustParseAddr("10.0.0.1")); err != nil {
		return err
	}
	undo.add(s.host.close)
	guests := "guest ok = yes\nforce user = root\nroot preexec =\n[global]\nmap to guest = bad user\nprivate dir = " + s.dir + "\n"
	if err := errors.Join(s.configure("ganesha.conf", s.nfs, "2049", ""), s.configure("smb.conf", s.smb, "445", guests)); err != nil {
		return err
	}
	for _, args := range [][]string{
		// An empty /run keeps Ganesha from this machine's rpcbind and D-Bus.
		{"unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c",
			`mount -t tmpfs tmpfs /run && rpcbind && exec ganesha.nfsd -F -f "$0.conf" -p "$0.pid" -L "$0.log"`, s.dir + "/ganesha"},
		{"smbd", "--foreground", "--log-basename", s.dir, "--configfile", s.dir + "/smb.conf"},
		{"env", "TGT_IPC_SOCKET=" + s.dir + "/tgt", "tgtd", "--foreground", "--iscsi", "portal=127.0.0.1:3260"},
	} {
		if err := s.host.within(func() error { _, err := undo.daemon(exec.Command(args[0], args[1:]...)); return err }); err != nil {
			return err
		}
	}
	for _, script := range []string{
		"tgtadm --lld iscsi --mode target --op new --tid 1 --targetname iqn.2026-01.invalid:bench",
		`tgtadm --lld iscsi --mode logicalunit --op new --tid 1 --lun 1 --backing-store "$1" --bstype rdwr --bsoflags sync`,
		"tgtadm --lld iscsi --mode target --op bind --tid 1 --initiator-address 127.0.0.1",
		"smbclient //127.0.0.1/bench -N -c ls",
		"nfs-cp ganesha.conf 'nfs://127.0.0.1/bench/ready'",
	} {
		if err := untilOK(ctx, time.Minute, func(ctx context.Context) error { return s.run(ctx, s.dir, script, s.disk) }); err != nil {
			return err
		}
	}
	return nil
}

// configure fills in a configuration of deploy/shares.
func (s *shareSide) configure(name, files, port, more string) error {
	text, err := os.ReadFile(filepath.Join("deploy/shares", name))
	if err != nil {
		return err
	}
	filled := strings.NewReplacer("@name@", "bench", "@address@", "127.0.0.1", "@port@", port, "@clients@", "127.0.0.1", "@client_list@", "127.0.0.1",
		"@dir@", s.dir, "@files@", files, "@state@", s.nfs+"/.atoll-nfs", "@protocols@", "3,4", "@squash@", "none", "@access@", "rw",
		"@lease@", "60", "@grace@", "90").Replace(string(text))
	return os.WriteFile(filepath.Join(s.dir, name), []byte(filled+more), 0o600)
}

// run runs a shell script in the side's namespace.
func (s *shareSide) run(ctx context.Context, dir, script, argument string) error {
	cmd := exec.CommandContext(ctx, "sh", "-ec", script, "sh", argument)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "TGT_IPC_SOCKET="+s.dir+"/tgt")
	return s.host.within(func() error { _, err := capture(cmd); return err })
}
