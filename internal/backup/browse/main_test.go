package browse_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// newServer avoids the default Redis port, which another test may have.
func newServer(t *testing.T) *server.Server {
	t.Helper()
	return servertest.New(t, "--redis=127.0.0.1:0")
}

func addVault(t *testing.T, s *server.Server, dir string, readOnly bool) {
	t.Helper()
	remote := &atollv1.Remote{Name: "vault", Address: dir, Unencrypted: true, ReadOnly: readOnly}
	clienttest.Succeeds(t)(clienttest.API(t, s).Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: remote}))
}

func copyToVault(t *testing.T, s *server.Server, media ...string) {
	t.Helper()
	started, err := clienttest.API(t, s).Remotes.CopyToRemote(t.Context(), &atollv1.CopyToRemoteRequest{Remote: "vault", Media: media})
	clienttest.NoError(t, err)
	cat, deadline := s.Env().Catalog, time.After(10*time.Minute)
	for _, task := range started.Tasks {
		for changed := cat.Changed(); cat.State().RemoteJob(task.Id).Active(); changed = cat.Changed() {
			select {
			case <-changed:
			case <-deadline:
				t.Fatalf("the copy has not ended: %+v", cat.State().RemoteJob(task.Id))
			}
		}
		if failure := cat.State().RemoteJob(task.Id).Error; failure != "" {
			t.Fatal(failure)
		}
	}
}

// contents returns the incompressible contents of a file.
func contents(number, size int) []byte {
	p := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(number), byte(number >> 8), byte(number >> 16)}).Read(p)
	return p
}

// createFiles creates the file system "photos" with the files /THOUSAND/NUMBER.
func createFiles(t *testing.T, s *server.Server, count, size int) {
	t.Helper()
	clienttest.Succeeds(t)(s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs", Replicas: 1}))
	engine, release := clienttest.OpenEngine(t, s, catalog.KindFS, "photos")
	defer release()
	c := engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer c.Close()
	for first := 0; first < count; first += 1000 {
		dir, err := c.Make(fs.Root, fmt.Sprint(first/1000), fs.Make{Mode: syscall.S_IFDIR | 0o755})
		clienttest.NoError(t, err)
		for i := first; i < min(first+1000, count); i++ {
			file, err := c.Make(dir.Ino, fmt.Sprint(i), fs.Make{Mode: syscall.S_IFREG | 0o644})
			if err == nil {
				err = c.Write(t.Context(), file.Ino, contents(i, size), 0, false)
			}
			clienttest.NoError(t, err)
		}
	}
}

// get makes a request as the administrator of clienttest.CreateUsers.
func get(t *testing.T, s *server.Server, path string) (int, string) {
	t.Helper()
	return clienttest.Send(t, s, "carol", "GET", path, "")
}

func wantFile(t *testing.T, s *server.Server, path string, want []byte) {
	t.Helper()
	if status, got := get(t, s, path); got != string(want) {
		t.Errorf("%s: status %d, %.200q", path, status, got)
	}
}

// objects returns the files below a directory, and their total size.
func objects(dir string) (paths []string, size int64) {
	_ = filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			paths, size = append(paths, path), size+info.Size()
		}
		return nil
	})
	return paths, size
}
