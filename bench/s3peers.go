package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// These credentials are those of the peers, which listen on loopback only.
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
	cmd.Env = []string{
		"HOME=" + dir, "AWS_EC2_METADATA_DISABLED=true", "RUST_LOG=warn", "MINIO_ROOT_USER=" + peerKey, "MINIO_ROOT_PASSWORD=" + peerSecret,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off", "MINIO_CI_CD=on", "MINIO_API_REQUESTS_MAX=100",
	}
	return cmd
}

// peerPlace returns a directory and ports for a peer.
func (b *versionsBench) peerPlace(ctx context.Context, program string) (dir string, port int, err error) {
	if err := installed(peerCommand(ctx, "", program).Path); err != nil {
		return "", 0, err
	}
	if port, err = freePorts(); err == nil {
		dir, err = os.MkdirTemp(b.dir, program)
	}
	if err == nil {
		dir, err = filepath.Abs(dir)
	}
	return dir, port, err
}

// startMinIO starts one process with three drives, because in a container MinIO forms no cluster on loopback. It keeps
// no replicas: it stores two data shards and one of parity.
func (b *versionsBench) startMinIO(ctx context.Context, undo *cleanups) (*objectStore, error) {
	dir, port, err := b.peerPlace(ctx, "minio")
	if err != nil {
		return nil, err
	}
	addr := fmt.Sprint("127.0.0.1:", port)
	if _, err := undo.daemon(peerCommand(ctx, dir, "minio", "server", "--quiet", "--address", addr, dir+"/0", dir+"/1", dir+"/2")); err != nil {
		return nil, err
	}
	return newObjectStore(ctx, "MinIO", []string{addr}, peerKey, peerSecret)
}

// startGarage starts three servers that keep three replicas and sync both data and metadata.
func (b *versionsBench) startGarage(ctx context.Context, undo *cleanups) (*objectStore, error) {
	dir, port, err := b.peerPlace(ctx, "garage")
	if err != nil {
		return nil, err
	}
	garage := func(ctx context.Context, server int, args ...string) *exec.Cmd {
		return peerCommand(ctx, dir, "garage", append([]string{"-c", fmt.Sprint(server, ".toml")}, args...)...)
	}
	var addrs []string
	var steps [][]string
	for i := range 3 {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port+i))
		config := fmt.Sprintf(`metadata_dir = "%[1]s/meta%[2]d"
data_dir = "%[1]s/data%[2]d"
replication_factor = 3
metadata_fsync = true
data_fsync = true
compression_level = "none"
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
		if _, err := undo.daemon(garage(ctx, i, "server")); err != nil {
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
	return newObjectStore(ctx, "Garage", addrs, peerKey, peerSecret)
}
