package s3_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestRealClients(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	c := startCluster(t)
	run := c.clientRunner(t)
	t.Run("restic", func(t *testing.T) {
		restored := t.TempDir()
		run(t, "restic", "init")
		run(t, "restic", "backup", ".")
		run(t, "restic", "restore", "latest", "--verify", "--target", restored)
		run(t, "diff", "-r", ".", restored)
	})
	t.Run("remote", c.asRemote)
}

// rclone copies, moves and compares a tree, and uploads under a public prefix.
func TestRclone(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	c := startCluster(t)
	run := c.clientRunner(t)
	run(t, "rclone", "sync", ".", ":s3:rclone/first")
	run(t, "rclone", "move", ":s3:rclone/first", ":s3:rclone/second")
	run(t, "rclone", "check", "--download", ".", ":s3:rclone/second")
	run(t, "rclone", "purge", ":s3:rclone")

	site := c.bucket(t, "site")
	site.want(204, "PUT", "?policy", publicPolicy("site/public/*"))
	run(t, "rclone", "copy", "--s3-acl=private", ".", ":s3:site/public") // Release 1.60 sends that ACL by default.
}

// clientRunner writes a tree of files, and returns a function that runs a client there as alice.
func (c *cluster) clientRunner(t *testing.T) func(t *testing.T, program string, args ...string) {
	tree := t.TempDir()
	random := rand.NewChaCha8([32]byte{})
	for name, size := range map[string]int{"empty": 0, "a b/ü+%.txt": 100, "a.b/c": 70_000, "large": 11 << 20} {
		content := make([]byte, size)
		_, _ = random.Read(content)
		noError(t, os.MkdirAll(filepath.Dir(filepath.Join(tree, name)), 0o755))
		noError(t, os.WriteFile(filepath.Join(tree, name), content, 0o644))
	}
	endpoint := "http://" + c.alice.addr
	return func(t *testing.T, program string, args ...string) {
		t.Helper()
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir = tree
		cmd.Env = []string{
			"HOME=" + t.TempDir(), "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=" + c.alice.id, "AWS_SECRET_ACCESS_KEY=" + c.alice.secret,
			"RCLONE_S3_PROVIDER=Other", "RCLONE_S3_ENDPOINT=" + endpoint, "RCLONE_S3_ACCESS_KEY_ID=" + c.alice.id, "RCLONE_S3_SECRET_ACCESS_KEY=" + c.alice.secret,
			"RCLONE_S3_UPLOAD_CUTOFF=5M", "RCLONE_RETRIES=1", "RESTIC_PASSWORD=secret", "RESTIC_REPOSITORY=s3:" + endpoint + "/restic",
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s %q: %v\n%s", program, args, err, out)
		}
	}
}

// asRemote has another cluster keep a copy in a bucket, and restore it.
func (c *cluster) asRemote(t *testing.T) {
	t.Helper()
	b, other, ok := c.bucket(t, "store"), servertest.New(t, "--disk", clienttest.Dir(t), "--redis", "none"), clienttest.Succeeds(t)
	root, credentials := clienttest.API(t, other), filepath.Join(t.TempDir(), "credentials")
	noError(t, os.WriteFile(credentials, fmt.Appendf(nil, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", b.id, b.secret), 0o600))
	ok(root.Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{
		Name: "atoll", Address: "http://" + b.addr + "/store/copies", CredentialsFile: credentials, Unencrypted: true,
	}}))
	await := awaitTask(t, root)
	clienttest.CreateVolume(t, other, "disk", "writethrough")
	disk := clienttest.OpenVolume(t, other, "disk")
	clienttest.Put(t, disk, 0, 1<<20, 7)
	clienttest.Release(other, disk)
	await(root.Remotes.CopyToRemote(t.Context(), &atollv1.CopyToRemoteRequest{Remote: "atoll", Media: []string{"disk"}}))
	await(root.Remotes.RestoreFromRemote(t.Context(), &atollv1.RestoreFromRemoteRequest{Remote: "atoll", Copies: []string{"disk"}, NewName: "back"}))
	back := clienttest.OpenVolume(t, other, "back")
	defer clienttest.Release(other, back)
	wantEqual(t, "the restored byte", clienttest.ByteAt(t, back, 4096), 7)
}
