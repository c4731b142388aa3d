package guest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A guest writes to ext4 on a volume that was made without options. The primary follows it to its server, which is
// killed. The guest then migrates to another server, and the primary is killed again. It sees no error and loses nothing.
func TestGuestOutlivesServers(t *testing.T) {
	tiertest.Extended(t)
	l := needLab(t)
	first, second, third := startCluster(t, l)
	first.create("disk", 512<<20)
	first.atoll("volume", "check", "disk")
	if host := first.primary("disk"); host != "host1" {
		t.Fatalf("the volume has opened at %q", host)
	}
	args := map[string]string{"task": "steady", "seed": strconv.FormatUint(tiertest.Seed(t), 10)}
	bootAt := func(s *server, qemu ...string) *vm {
		return l.boot(t, guestOptions{modules: append(diskModules, "ext4"), args: args, qemu: append(qemu,
			"-blockdev", "driver=nbd,node-name=disk,export=disk,discard=unmap,reconnect-delay=300,server.type=unix,server.path="+filepath.Join(s.data(), "nbd.sock"),
			"-device", "virtio-blk-pci,drive=disk",
			// Older versions of QEMU's emulator can miss pages that change during a migration, if the memory is a multiple of 256 KiB.
			"-m", "262152K",
		)})
	}
	monitor, incoming := filepath.Join(second.dir, "monitor"), filepath.Join(third.dir, "incoming")
	source := bootAt(second, "-monitor", "unix:"+monitor+",server=on,wait=off")
	source.progress()
	await(t, "the primary has followed the guest", func() bool { return first.primary("disk") == "host2" })
	source.progress()
	second.kill()
	second.start()
	source.progress()

	target := bootAt(third, "-incoming", "unix:"+incoming)
	await(t, "the target listens", func() bool { _, err := os.Stat(incoming); return err == nil })
	migrate(t, monitor, incoming)
	target.progress()
	source.kill()

	await(t, "the cluster is healthy", first.healthy)
	first.atoll("move", "disk", "--to", "host1")
	target.progress()
	first.kill()
	target.progress()

	if _, err := io.WriteString(target.keyboard, "\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := target.until("checked"); err != nil {
		t.Fatal(err)
	}
	if err := target.finish(); err != nil {
		t.Fatal(err)
	}
}

// startCluster starts three servers with one disk each.
func startCluster(t *testing.T, l *lab) (first, second, third *server) {
	var all [3]*server
	for i := range all {
		s := newServer(t, l)
		s.args = []string{"--host", fmt.Sprint("host", i+1), "--disk", filepath.Join(s.dir, "disk"), "--spare", "0", "--redis", "none", "--follow-after", "2s"}
		if i > 0 {
			s.args = append(s.args, "--join", all[0].api, "--token", strings.TrimSpace(all[0].atoll("token", "create", "-q")))
		}
		s.start()
		all[i] = s
	}
	await(t, "the cluster is healthy", all[0].healthy)
	return all[0], all[1], all[2]
}

func (s *server) healthy() bool {
	out, _ := s.command("status", "-o", "json").Output() // The command fails while the cluster is not healthy.
	var status struct{ Health string }
	return json.Unmarshal(out, &status) == nil && status.Health == "healthy"
}

// primary returns the host of a volume's primary.
func (s *server) primary(volume string) string {
	s.t.Helper()
	var v struct{ Server string }
	if err := json.Unmarshal([]byte(s.atoll("volume", "info", volume, "-o", "json")), &v); err != nil {
		s.t.Fatal(err)
	}
	return v.Server
}

// migrate has the QEMU with a monitor at one socket send its guest to another socket.
func migrate(t *testing.T, monitor, incoming string) {
	t.Helper()
	conn, err := net.Dial("unix", monitor)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if _, err := fmt.Fprintf(conn, "migrate_set_parameter max-bandwidth 1G\nmigrate -d unix:%s\n", incoming); err != nil {
		t.Fatal(err)
	}
}

// progress waits until the guest has synced another file, and returns while it has unflushed writes.
func (v *vm) progress() {
	v.t.Helper()
	for range len(v.lines) + 2 {
		if _, err := v.until("unflushed"); err != nil {
			v.t.Fatal(err)
		}
	}
}

func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	took, err := rig.Eventually(t.Context(), bootTimeout, what, func(context.Context) error {
		if !ok() {
			return errors.New("it is not so")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s after %.1f s", what, took.Seconds())
}
