package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// These credentials are those of the peers, which listen only on loopback or in the rig.
const (
	peerKey    = "GK0123456789abcdef01234567"
	peerSecret = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
)

// peerCommand prepares a peer's program, from PATH or from where scripts/packages.sh puts it. It sees nothing of the user's configuration.
func peerCommand(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	if cache, err := os.UserCacheDir(); err == nil && installed(program) != nil {
		program = filepath.Join(cache, "atoll", "tools", program, "bin", program)
	}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "AWS_EC2_METADATA_DISABLED=true", "RUST_LOG=warn"}
	return cmd
}

// peerPlace returns a directory, which the cleanups remove, and ports for a peer.
func (b *versionsBench) peerPlace(ctx context.Context, undo *cleanups, program string) (dir string, port int, err error) {
	if err := installed(peerCommand(ctx, "", program).Path); err != nil {
		return "", 0, err
	}
	if port, err = freePorts(); err == nil {
		dir, err = os.MkdirTemp(b.dir, program)
	}
	if err == nil {
		undo.add(func() error { return os.RemoveAll(dir) })
	}
	return dir, port, err
}

// startMinIO starts three servers with two drives each. MinIO keeps no replicas. Its most parity is three shards
// beside three of data, which survives the loss of any three drives, or of one server but not of two.
//
// MinIO always syncs the shards and xl.meta, but never a directory, so a power cut can undo the renames that
// commit an object. Its only remedy is MINIO_FS_OSYNC, with which each drive calls sync(2) after them.
func (b *versionsBench) startMinIO(ctx context.Context, undo *cleanups, osync string) (*objectStore, error) {
	dir, port, err := b.peerPlace(ctx, undo, "minio")
	if err != nil {
		return nil, err
	}
	var addrs, drives []string
	for i := range 3 {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port+i))
		drives = append(drives, fmt.Sprintf("http://%s%s/%da", addrs[i], dir, i), fmt.Sprintf("http://%s%s/%db", addrs[i], dir, i))
	}
	pids := make([]int, len(addrs))
	for i, addr := range addrs {
		if pids[i], err = undo.daemon(minioServer(ctx, dir, addr, drives, osync)); err != nil {
			return nil, err
		}
	}
	s, err := newObjectStore(ctx, "MinIO", addrs, pids, peerKey, peerSecret)
	// A server also takes writes while it has reached only four drives.
	for i := 0; i < len(addrs) && err == nil; i++ {
		err = untilOK(ctx, time.Minute, func(ctx context.Context) error {
			key := rand.Text()
			if err := s.put(ctx, int64(i), key, nil); err != nil {
				return err
			}
			if found, _ := fs.Glob(os.DirFS(dir), "*/"+s3Bucket+"/"+key); len(found) != len(drives) {
				return fmt.Errorf("MinIO writes to %d of %d drives", len(found), len(drives))
			}
			return nil
		})
	}
	return s, err
}

func minioServer(ctx context.Context, dir, addr string, drives []string, osync string) *exec.Cmd {
	cmd := peerCommand(ctx, dir, "minio", append([]string{"server", "--quiet", "--address", addr}, drives...)...)
	cmd.Env = append(cmd.Env, "MINIO_ROOT_USER="+peerKey, "MINIO_ROOT_PASSWORD="+peerSecret,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off",
		"MINIO_STORAGE_CLASS_STANDARD=EC:3", "MINIO_FS_OSYNC="+osync,
		"MINIO_CI_CD=on",            // This allows drives on the root file system.
		"_MINIO_SERVER_LOCAL="+addr, // In a container, a server does not otherwise take a loopback address for its own.
	)
	return cmd
}

// radosGWSettings make every pool wait for three replicas, and turn off the gateways' log of each request.
// The gateways create their small pools themselves. They ask for the secure mode by default, which needs authentication.
const radosGWSettings = `osd_pool_default_min_size = 3
osd_pool_default_pg_num = 4
ms_mon_client_mode = crc
debug_rgw = 0
rgw_enable_apis = s3
`

// startRadosGW starts three gateways on three OSDs. An OSD always syncs before it answers.
func (b *versionsBench) startRadosGW(ctx context.Context, undo *cleanups) (*objectStore, error) {
	if err := installed("radosgw", "radosgw-admin", "ceph", "ceph-mon", "ceph-osd", "monmaptool", "fio"); err != nil {
		return nil, err
	}
	c := &cephCluster{dir: filepath.Join(b.dir, "ceph"), settings: radosGWSettings}
	c.add(func() error { return os.RemoveAll(c.dir) })
	defer func() { *undo = append(*undo, c.cleanups...) }()
	if err := c.startDaemons(ctx, cephDiskSize(largeObjects*b.largeObjectSize())); err != nil {
		return nil, err
	}
	for _, step := range [][]string{
		{"ceph", "osd", "pool", "create", "default.rgw.buckets.data", "64", "64"},
		{"ceph", "osd", "pool", "create", "default.rgw.buckets.index", "16", "16"},
		{"radosgw-admin", "user", "create", "--uid=bench", "--display-name=bench", "--access-key=" + peerKey, "--secret-key=" + peerSecret},
	} {
		if err := c.run(ctx, step[0], step[1:]...); err != nil {
			return nil, err
		}
	}
	port, err := freePorts()
	if err != nil {
		return nil, err
	}
	var addrs []string
	for i := range 3 {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port+i))
		// Without tcp_nodelay, a small reply can wait for a delayed ACK.
		pid, err := c.daemon(c.command(ctx, "radosgw", "-f", "--rgw-data", c.dir, "--rgw-frontends", "beast tcp_nodelay=1 endpoint="+addrs[i]))
		if err != nil {
			return nil, err
		}
		c.pids = append(c.pids, pid)
	}
	return newObjectStore(ctx, "radosgw", addrs, c.pids, peerKey, peerSecret)
}

// startGarage starts three servers that keep three replicas and sync both data and metadata. Garage answers once two have them.
func (b *versionsBench) startGarage(ctx context.Context, undo *cleanups) (*objectStore, error) {
	dir, port, err := b.peerPlace(ctx, undo, "garage")
	if err != nil {
		return nil, err
	}
	garage := func(ctx context.Context, server int, args ...string) *exec.Cmd {
		return peerCommand(ctx, dir, "garage", append([]string{"-c", fmt.Sprint(server, ".toml")}, args...)...)
	}
	var addrs []string
	var steps [][]string
	pids := make([]int, 3)
	for i := range 3 {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port+i))
		config := fmt.Sprintf(`metadata_dir = "%[1]s/meta%[2]d"
data_dir = "%[1]s/data%[2]d"
replication_factor = 3
metadata_fsync = true
data_fsync = true
compression_level = "none"
block_size = "10M" # Its manual advises this for large files on a fast network.
rpc_bind_addr = "127.0.0.1:%[3]d"
rpc_public_addr = "127.0.0.1:%[3]d"
rpc_secret = %[4]q
[s3_api]
s3_region = %[5]q
api_bind_addr = %[6]q
`, dir, i, port+3+i, peerSecret, s3Region, addrs[i])
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i, ".toml")), []byte(config), 0o600); err != nil {
			return nil, err
		}
		if pids[i], err = undo.daemon(garage(ctx, i, "server")); err != nil {
			return nil, err
		}
		var node []byte
		err := untilOK(ctx, time.Minute, func(ctx context.Context) (err error) {
			node, err = capture(garage(ctx, i, "node", "id", "-q"))
			return err
		})
		if err != nil {
			return nil, err
		}
		id, _, _ := strings.Cut(string(node), "@")
		if i > 0 {
			steps = append(steps, []string{"node", "connect", strings.TrimSpace(string(node))})
		}
		steps = append(steps, []string{"layout", "assign", "-z", serverName(i), "-c", "100G", id})
	}
	steps = append(steps, []string{"layout", "apply", "--version", "1"}, []string{"key", "import", "--yes", peerKey, peerSecret}, []string{"key", "allow", "--create-bucket", peerKey})
	for _, step := range steps {
		err := untilOK(ctx, time.Minute, func(ctx context.Context) error {
			_, err := capture(garage(ctx, 0, step...))
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return newObjectStore(ctx, "Garage", addrs, pids, peerKey, peerSecret)
}
