package e2e_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7/pkg/signer"
)

// The one controller is killed and its disk lost; the servers with the data go on with a
// new one made of an old backup, by the commands that the manual names. On the way the
// commands that look at a cluster have something to show.
func TestLoseTheController(t *testing.T) {
	t.Parallel()
	c := &cluster{t: t}
	first := c.join("controller", "--log-level", "debug")
	nodes := c.join("node,gateway", "--log-level", "debug", "--s3", fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1)))
	c.join("node")
	nodes.create("disk1", "64M")
	meta := filepath.Join(nodes.dir, "atoll.meta")
	nodes.atoll("cluster", "backup", meta, "-q")
	if info, err := os.Stat(meta); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("backup: %v %v", info, err)
	}
	nodes.create("disk2", "64M")

	if out := nodes.atoll("controller", "ls"); !strings.Contains(out, "host1") || !strings.Contains(out, "leads") {
		t.Errorf("controllers:\n%s", out)
	}
	if out := nodes.atoll("top", "-n", "1", "--every", "200ms"); !strings.Contains(out, "VOLUME") || !strings.Contains(out, "host2") {
		t.Errorf("top:\n%s", out)
	}
	eventually(t, "the events tell of the volume", func() bool {
		return strings.Contains(nodes.atoll("events", "--since", "1h", "--kind", "call"), "create volume: disk2, by root")
	})
	secret := usedSecret(nodes)
	bundle := filepath.Join(nodes.dir, "support.tar.gz")
	nodes.atoll("support", bundle, "-q")
	text := unpacked(t, bundle)
	if !strings.Contains(text, "atoll_build_info") || strings.Contains(text, "disk2") {
		t.Errorf("the bundle has %d bytes, names it: %v", len(text), strings.Contains(text, "disk2"))
	}
	for what, text := range map[string]string{"the bundle": text, "the controller's log": first.log.String(), "the gateway's log": nodes.log.String()} {
		if strings.Contains(text, secret) {
			t.Errorf("%s has the secret of an access key", what)
		}
	}

	first.kill()
	if err := os.RemoveAll(first.data); err != nil {
		t.Fatal(err)
	}
	if r := first.try("cluster", "restore", meta, "--data", first.data); r.code != 0 {
		t.Fatalf("restore: %d %s", r.code, r.err)
	}
	first.start()
	c.healthy(first, 2)
	eventually(t, "both volumes open", func() bool {
		return nodes.try("volume", "info", "disk1").code == 0 && first.try("status").code == 0
	})
	nodes.create("disk3", "64M")
}

// usedSecret creates an access key, has one request with it accepted and one refused, and returns its secret.
func usedSecret(s *server) string {
	t := s.t
	t.Helper()
	var id, secret string
	if _, err := fmt.Sscanf(s.atoll("s3", "key", "create", "-q"), "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", &id, &secret); err != nil {
		t.Fatal(err)
	}
	for signedWith, want := range map[string]int{secret: http.StatusOK, "wrong": http.StatusForbidden} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.s3Addr()+"/", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Close = true
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		got, err := http.DefaultClient.Do(signer.SignV4(*r, id, signedWith, "", "us-east-1"))
		if err != nil {
			t.Fatal(err)
		}
		if got.Body.Close(); got.StatusCode != want {
			t.Fatalf("list the buckets: status %d, want %d", got.StatusCode, want)
		}
	}
	return secret
}

// unpacked is all that is in a bundle.
func unpacked(t *testing.T, path string) string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for r := tar.NewReader(z); ; {
		if _, err := r.Next(); errors.Is(err, io.EOF) {
			return all.String()
		} else if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(&all, r); err != nil {
			t.Fatal(err)
		}
	}
}
