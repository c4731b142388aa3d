package files_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMountedPathIsEncrypted(t *testing.T) {
	tiertest.Standard(t)
	needFUSE(t)
	cfg := testConfig(t, testDir(t), "--key-file", clienttest.WriteKeys(t, filepath.Join(testDir(t), "key"), "one"))
	s, ctx, ok := start(t, cfg, server.Options{}), t.Context(), succeeds(t)
	ok(s.Control().Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs"}))
	reply, err := client(t, s).Do(ctx, "PUT", "/fs/photos:/merger/f?parents", nil, strings.NewReader("x"), 1)
	noError(t, err)
	noError(t, reply.Body.Close())
	mount, list := &atollv1.MountRequest{Name: "photos", Path: "merger", Dir: testDir(t)}, filepath.Join(cfg.Data, "mounts.json")
	defer func() { ok(s.Control().Mounts.Unmount(ctx, &atollv1.UnmountRequest{Dir: mount.Dir, Force: true})) }()
	check := func(when string) {
		ok(s.Control().Mounts.Mount(ctx, mount)) // It waits for a mount that the server makes again.
		ok(os.Stat(filepath.Join(mount.Dir, "f")))
		if text, err := os.ReadFile(list); err != nil || strings.Contains(string(text), mount.Path) {
			t.Errorf("%s: %v, %s", when, err, text)
		}
	}
	check("new")

	mustStop(t, s)
	s = start(t, cfg, server.Options{})
	check("after a restart")

	mustStop(t, s)
	released, err := json.Marshal([]map[string]string{{"name": mount.Name, "path": mount.Path, "dir": mount.Dir}})
	noError(t, err)
	noError(t, os.WriteFile(list, released, 0o600))
	s = start(t, cfg, server.Options{})
	check("after an upgrade")
}
