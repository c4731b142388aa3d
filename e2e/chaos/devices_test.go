package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const plainVolume = "plain"

// deviceDrill is a cluster whose clients must never see an error.
type deviceDrill struct {
	*Cluster
	t       *testing.T
	volumes []string
	steps   []*atomic.Int64 // steps counts each client's completed steps.
	plainAt *Server         // plainAt is the gateway of the plain client.
}

// repeatRounds runs one round, or more until the time in CHAOS_DEVICES has passed.
func repeatRounds(t *testing.T, round func()) {
	limit, err := time.ParseDuration(cmp.Or(os.Getenv("CHAOS_DEVICES"), "0s"))
	must(t, err)
	end := time.Now().Add(limit)
	round()
	for time.Now().Before(end) {
		round()
	}
}

// Ext4, XFS and a plain NBD client see no error through moves, restarts and kills.
func TestDevices(t *testing.T) {
	tiertest.Extended(t)
	if !inWorld(t, "fio", "mkfs.ext4", "e2fsck", "mkfs.xfs", "xfs_repair") {
		return
	}
	d := &deviceDrill{Cluster: newCluster(t, 4, 3), t: t, volumes: []string{"ext4", "xfs", plainVolume}}
	d.plainAt = d.Servers[3]
	for _, s := range d.Others(d.plainAt) { // These servers use the cluster's own certificates, and access keys.
		s.Args = s.Args[:slices.Index(s.Args, d.keys.serverFlags()[0])]
		must(t, s.Stop())
		d.start(s)
	}
	for _, name := range d.volumes {
		// The plain client's unflushed writes stay in the cache, so that its gateway has to replay them.
		_, err := d.Servers[0].Atoll(t.Context(), "volume", "create", name, "512M", "--replicas", "3", "--cache", "volatile")
		must(t, err)
	}
	for _, kind := range d.volumes[:2] {
		t.Cleanup(func() { _, _ = d.remote("volume", "detach", kind, "--force") }) // A device remains only after a failure.
		d.mustRemote("volume", "attach", kind, "--mkfs", kind, "--mount", d.World.Path(kind))
	}

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	run := func(step func(n int64) error) {
		steps := new(atomic.Int64)
		d.steps = append(d.steps, steps)
		clients.Go(func() {
			for ; ctx.Err() == nil; steps.Add(1) {
				if err := step(steps.Load()); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for _, kind := range d.volumes[:2] {
		run(func(n int64) error { return d.fio(kind, n, false) })
	}
	run(d.plainClient())
	repeatRounds(t, d.round)
	stop()
	clients.Wait()
	for i, kind := range d.volumes[:2] {
		d.checkFileSystem(kind, d.steps[i].Load())
	}
	must(t, errors.Join(d.Check(t.Context(), d.Servers[0]), d.Stop(), d.Crashes()))
}

// start starts a server and removes its NBD socket, which another machine would not see.
func (d *deviceDrill) start(s *Server) {
	must(d.t, s.Start(d.t.Context()))
	must(d.t, os.Remove(filepath.Join(s.Data, "nbd.sock")))
}

// remote runs a command on the clients' host, against the first server.
func (d *deviceDrill) remote(args ...string) (string, error) {
	s := d.Servers[0]
	cmd := exec.Command(d.World.Program, append(args, "--server", "https://"+s.API(), "--token-file", filepath.Join(s.Data, "credential"))...)
	var out, errOut strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = s.Environ("ATOLL_RUNTIME_DIR="+d.World.Path("clients")), &out, &errOut
	err := d.Clients.Within(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("atoll %s: %w: %s", strings.Join(args, " "), err, errOut.String())
	}
	return strings.TrimSpace(out.String()), nil
}

func (d *deviceDrill) mustRemote(args ...string) string {
	d.t.Helper()
	out, err := d.remote(args...)
	must(d.t, err)
	return out
}

// fioFiles is how many files of 4 MiB fio overwrites in turn.
const fioFiles = 8

// fio makes pass n over a file and reads it back past the page cache. Every other pass never
// syncs, so only a replay keeps its writes. The pattern tells the passes apart.
func (d *deviceDrill) fio(kind string, n int64, verifyOnly bool) error {
	path := d.World.Path(kind, "file"+strconv.FormatInt(n%fioFiles, 10))
	args := []string{"--name=pass", "--filename=" + path, "--size=4M", "--bs=16k", "--rw=randwrite", "--direct=1", "--ioengine=libaio",
		"--iodepth=4", "--verify=pattern", fmt.Sprintf("--verify_pattern=0x1%07x%%o", n), "--verify_fatal=1", "--verify_state_save=0"}
	if verifyOnly {
		return d.Clients.Run("", "fio", append(args, "--verify_only")...)
	}
	if n%2 == 1 { // A new file gives the journal work.
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		args = append(args, "--fsync=32")
	}
	return d.Clients.Run("", "fio", append(args, "--rate_iops=,300")...)
}

// plainClient returns the steps of a client that never reconnects. Each checks a block and overwrites it.
func (d *deviceDrill) plainClient() func(n int64) error {
	const blocks = 64
	conn, err := d.dialVolume(d.t.Context(), d.plainAt, plainVolume)
	must(d.t, err)
	d.t.Cleanup(func() { _ = conn.Close() })
	return func(n int64) error {
		err := overwrite(d.t.Context(), conn, int(n%blocks), uint64(max(n+1-blocks, 0)), uint64(n+1))
		if err == nil && n%500 == 0 {
			err = conn.Flush(d.t.Context())
		}
		if err != nil {
			return fmt.Errorf("the plain client at step %d: %w", n, err)
		}
		return retry.Sleep(d.t.Context(), 5*time.Millisecond)
	}
}

func overwrite(ctx context.Context, conn *nbd.Client, block int, old, stamp uint64) error {
	p, off := make([]byte, blockBytes), int64(block)*blockBytes
	if err := conn.ReadAt(ctx, p, off); err != nil {
		return err
	}
	if got, err := readStamp(p, 1, block); err != nil || got != old {
		return wrongf("block %d has write %d, want %d: %v", block, got, old, err)
	}
	fillStamp(p, 1, block, stamp)
	return conn.WriteAt(ctx, p, off, false)
}

// round injects each fault once. The plain client's gateway is spared.
func (d *deviceDrill) round() {
	servers := d.Others(d.plainAt)
	primary := servers[rand.IntN(len(servers))]
	move := func() {
		for _, name := range d.volumes {
			_, err := primary.Atoll(d.t.Context(), "move", name, "--to", primary.API())
			must(d.t, err)
		}
	}
	d.through("a move to "+primary.Name, move)
	d.through("the primary's death", primary.Kill)
	d.start(primary)
	d.heal()
	move()
	for _, s := range servers {
		d.through("a restart of "+s.Name, func() {
			must(d.t, s.Stop())
			d.start(s)
		})
		d.heal()
	}
	move()
	other := d.Others(primary, d.plainAt)[0]
	d.through("the death of "+other.Name+", which is not the primary", other.Kill)
	d.start(other)
	d.heal()
}

func (d *deviceDrill) heal() {
	_, err := d.Healthy(d.t.Context(), healLimit)
	must(d.t, err)
}

// direct reads or writes a block of a file system past the page cache, without a sync.
func (d *deviceDrill) direct(kind string, call func(*os.File, []byte, int64) (int, error), block []byte) {
	f, err := os.OpenFile(d.World.Path(kind, "marker"), os.O_RDWR|os.O_CREATE|syscall.O_DIRECT, 0o600)
	must(d.t, err)
	_, err = call(f, block, 0)
	must(d.t, errors.Join(err, f.Close()))
}

// through runs a fault, and waits until every client has made a whole step after it. Whatever fio
// is doing, the fault finds an unflushed write in each file system.
func (d *deviceDrill) through(what string, fault func()) {
	begun, stamp, aligned := time.Now(), rand.Uint64(), host.Alloc(blockBytes)
	defer aligned.Release()
	fillStamp(aligned.Bytes(), 1, 0, stamp)
	for _, kind := range d.volumes[:2] {
		d.direct(kind, (*os.File).WriteAt, aligned.Bytes())
	}
	fault()
	for _, kind := range d.volumes[:2] {
		clear(aligned.Bytes())
		d.direct(kind, (*os.File).ReadAt, aligned.Bytes())
		if got, err := readStamp(aligned.Bytes(), 1, 0); err != nil || got != stamp {
			d.t.Errorf("%s has lost a write: read %d, want %d: %v", kind, got, stamp, err)
		}
	}
	for i, steps := range d.steps {
		goal := steps.Load() + 2
		_, err := rig.Eventually(d.t.Context(), servedLimit, d.volumes[i]+" goes on after "+what, func(context.Context) error {
			if steps.Load() < goal && !d.t.Failed() {
				return errNotYet
			}
			return nil
		})
		must(d.t, err)
	}
	if d.t.Failed() {
		d.t.Fatalf("after %s", what)
	}
	d.t.Logf("%s: no error after %v", what, time.Since(begun).Round(time.Millisecond))
}

// checkFileSystem verifies that a file system is clean after some passes of fio, and holds their data.
func (d *deviceDrill) checkFileSystem(kind string, passes int64) {
	log, err := os.ReadFile(d.World.Path("clients", "attach", kind+".log"))
	must(d.t, err)
	restored := strings.Count(string(log), "connection restored")
	d.t.Logf("%s: %d passes, %d reconnections, %d with a replay", kind, passes, restored, restored-strings.Count(string(log), "replayed=0"))
	d.mustRemote("volume", "detach", kind)
	device := d.mustRemote("volume", "attach", kind)
	check := map[string][]string{"ext4": {"e2fsck", "-fn", device}, "xfs": {"xfs_repair", "-n", device}}[kind]
	must(d.t, d.Clients.Run("", check[0], check[1:]...))
	d.mustRemote("volume", "detach", kind)
	d.mustRemote("volume", "attach", kind, "--mount", d.World.Path(kind))
	for n := max(passes-fioFiles, 0); n < passes; n++ {
		must(d.t, d.fio(kind, n, true))
	}
	d.mustRemote("volume", "detach", kind)
}
