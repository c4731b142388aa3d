package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
	"uuid"

	"github.com/atollstore/atoll/e2e/rig"
)

// cephConfig is a cluster on loopback or in the rig, without authentication or a client cache.
const cephConfig = `[global]
fsid = %[1]s
mon_host = %[2]s
%[6]s
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
keyring = /dev/null
osd_pool_default_size = 3
osd_pool_default_pg_autoscale_mode = off
osd_crush_chooseleaf_type = 0
mon_data_avail_crit = 0
paxos_propose_interval = 0.05
run_dir = %[3]s
crash_dir = %[3]s
admin_socket =
pid_file =
log_file = %[3]s/$name.log
mon_cluster_log_file = %[3]s/cluster.log
%[5]s
[client]
log_file = /dev/null
rbd_cache = false
[mon]
mon_data = %[3]s/$name
[osd]
osd_data = %[3]s/$name
osd_objectstore = bluestore
bluestore_block_size = %[4]d
%[7]s
`

// These are Ceph's defaults for each kind of disk. Virtual disks call themselves rotational, whatever they are.
const (
	cephOnSSDs      = "bluestore_debug_enforce_settings = ssd\nosd_op_num_shards = 8\nosd_op_num_threads_per_shard = 2"
	cephOnHardDisks = "bluestore_debug_enforce_settings = hdd\nosd_op_num_shards = 5\nosd_op_num_threads_per_shard = 1"
)

// cephCluster is a monitor and three OSDs, each on a prewritten file.
type cephCluster struct {
	cleanups
	dir      string
	settings string        // settings has more lines for the section [global].
	disks    string        // disks is cephOnSSDs unless set.
	pids     []int         // pids has the monitor, and then the OSDs.
	hosts    []*rig.Server // If set, each has an OSD. The caller is within the first, which has the other daemons.
}

// cephDiskSize is the size of an OSD that holds the given number of bytes of images.
func cephDiskSize(images int64) int64 { return images + images/8 + gib }

// startCeph starts a cluster with filled images. If that fails, the others are measured without it.
func (r *comparison) startCeph(ctx context.Context) (measureFunc, error) {
	if err := installed("ceph", "ceph-mon", "ceph-osd", "monmaptool", "rbd"); err != nil {
		return nil, err
	}
	if _, err := capture(exec.CommandContext(ctx, "fio", "--enghelp=rbd")); err != nil {
		return nil, fmt.Errorf("%w: fio has no rbd engine", errSkipped)
	}
	c := &cephCluster{dir: filepath.Join(r.dir, "ceph")}
	c.add(func() error { return os.RemoveAll(c.dir) })
	volumes := r.volumes()
	err := c.start(ctx, cephDiskSize(r.size*int64(len(volumes))))
	for _, name := range volumes {
		if err == nil {
			err = c.run(ctx, "rbd", "create", name, "--size", fmt.Sprint(r.size/piece, "M"))
		}
		if err == nil {
			err = c.image(name, r.size).fill(ctx)
		}
	}
	if err != nil {
		c.cleanups.run(&err)
		return nil, fmt.Errorf("%w: %w", errSkipped, err)
	}
	r.cleanups, r.pids = append(r.cleanups, c.cleanups...), append(r.pids, c.pids...)
	return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
		return c.image(row.volume(), r.size).measure(ctx, row, during)
	}, nil
}

// start starts a cluster with a pool for images.
func (c *cephCluster) start(ctx context.Context, diskSize int64) error {
	if err := c.startDaemons(ctx, diskSize); err != nil {
		return err
	}
	if err := c.run(ctx, "ceph", "osd", "pool", "create", "rbd", "64", "64"); err != nil {
		return err
	}
	// Ceph would also take writes with two replicas, while the third OSD starts.
	if err := c.run(ctx, "ceph", "osd", "pool", "set", "rbd", "min_size", "3"); err != nil {
		return err
	}
	return c.run(ctx, "rbd", "pool", "init", "rbd")
}

func (c *cephCluster) startDaemons(ctx context.Context, diskSize int64) error {
	port, err := freePorts()
	if err != nil {
		return err
	}
	address, network := "127.0.0.1", "public_addr = 127.0.0.1\ncluster_addr = 127.0.0.1"
	if c.hosts != nil {
		address, network = c.hosts[0].Addr, "public_network = "+rig.Network
	}
	id, monitor, monitorMap := uuid.New().String(), fmt.Sprintf("[v2:%s:%d]", address, port), filepath.Join(c.dir, "monmap")
	err = errors.Join(os.MkdirAll(filepath.Join(c.dir, "mon.a"), 0o700),
		os.WriteFile(c.config(), fmt.Appendf(nil, cephConfig, id, monitor, c.dir, diskSize, c.settings, network, cmp.Or(c.disks, cephOnSSDs)), 0o600))
	if err != nil {
		return err
	}
	if err := c.run(ctx, "monmaptool", "--create", "--fsid", id, "--enable-all-features", "--addv", "a", monitor, monitorMap); err != nil {
		return err
	}
	if err := c.startDaemon(ctx, "ceph-mon", "a", "--monmap", monitorMap); err != nil {
		return err
	}
	for i := range 3 {
		if err := c.startOSD(ctx, i, diskSize); err != nil {
			return err
		}
	}
	return nil
}

func (c *cephCluster) startOSD(ctx context.Context, index int, size int64) error {
	number := strconv.Itoa(index)
	id, dir := uuid.New().String(), filepath.Join(c.dir, "osd."+number)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	block, onHost := filepath.Join(dir, "block"), func(start func() error) error { return start() }
	if c.hosts != nil {
		block, onHost = c.hosts[index].OnDisk("bluestore"), c.hosts[index].Within
		if err := os.Symlink(block, filepath.Join(dir, "block")); err != nil {
			return err
		}
	}
	if err := bareFile(block, size/piece*piece, "--zero_buffers", "--end_fsync=1").fill(ctx); err != nil {
		return err
	}
	if err := c.run(ctx, "ceph", "osd", "new", id, number); err != nil {
		return err
	}
	return onHost(func() error { return c.startDaemon(ctx, "ceph-osd", number, "--osd-uuid", id) })
}

// startDaemon formats a daemon's store and starts it.
func (c *cephCluster) startDaemon(ctx context.Context, program, id string, formatArgs ...string) error {
	if err := c.run(ctx, program, append([]string{"-i", id, "--mkfs"}, formatArgs...)...); err != nil {
		return err
	}
	pid, err := c.daemon(c.command(ctx, program, "-f", "-i", id))
	c.pids = append(c.pids, pid)
	return err
}

func (c *cephCluster) config() string { return filepath.Join(c.dir, "ceph.conf") }

// env keeps Ceph's programs away from any other cluster that the machine is set up for.
func (c *cephCluster) env() []string { return []string{"CEPH_CONF=" + c.config(), "CEPH_ARGS="} }

func (c *cephCluster) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), c.env()...)
	return cmd
}

func (c *cephCluster) run(ctx context.Context, program string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	_, err := capture(c.command(ctx, program, args...))
	return err
}

func (c *cephCluster) image(name string, size int64) fioDisk {
	return fioDisk{args: []string{"--ioengine=rbd", "--clientname=admin", "--pool=rbd", "--rbdname=" + name}, env: c.env(), size: size, pids: c.pids}
}
