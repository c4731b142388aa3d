package e2e_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// showsMirror waits until "mirror ls" shows a state, and "status" the same problem and no other about copies.
func (s *server) showsMirror(state string) {
	s.t.Helper()
	eventually(s.t, "the mirror is "+state, func() bool {
		var status struct {
			Health   string
			Problems []struct{ Code string }
		}
		s.ask(&status, "status")
		var codes string
		for _, p := range status.Problems {
			if strings.HasPrefix(p.Code, "mirror-") || strings.HasPrefix(p.Code, "copy-") {
				codes += p.Code
			}
		}
		agrees := state == "ok" && codes == "" || codes == "mirror-"+state && status.Health != "healthy"
		return agrees && strings.Contains(s.atoll("mirror", "ls"), "  "+state+"  ")
	})
}

// Both clusters show each conflict long before the next sync, though only one has a remote for the other.
func TestMirrorConflicts(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	bothShow := func(state string) {
		t.Helper()
		east.showsMirror(state)
		west.showsMirror(state)
	}
	east.create("disk", "1M")
	west.addRemote(east.server)
	west.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	bothShow("ok")
	east.atoll("mirror", "demote", "shop")
	bothShow("no-source")

	east.atoll("mirror", "promote", "shop", "--force")
	west.atoll("mirror", "promote", "shop", "--force")
	east.writeVolume("disk", 0, []byte("east"))
	west.writeVolume("disk", 0, []byte("west"))
	bothShow("split-brain")
	eventually(t, "an event", func() bool { return strings.Contains(east.atoll("events", "--kind", "health"), "writable both") })

	east.atoll("mirror", "demote", "shop")
	west.atoll("mirror", "demote", "shop")
	for _, verb := range []string{"resync", "sync", "promote"} {
		west.refuses("neither cluster is its source", "mirror", verb, "shop")
	}
	bothShow("diverged")

	east.atoll("mirror", "promote", "shop", "--force")
	bothShow("diverged")
	west.atoll("mirror", "resync", "shop")
	bothShow("ok")
	west.sameVolume(east.server, "disk")
}

// Clients of a demoted source are told that it is read-only, and its mounts are current after the switch back.
func TestMirrorClientsFollowTheRole(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	needRoot(t)
	east, west := newSite(t), newSite(t)
	east.create("disk", "32M")
	east.atoll("fs", "create", "files")
	state := east.change(siteState{disk: make([]byte, siteDiskBytes)}, "first", 0, 4096)
	east.atoll("snapshot", "files")
	west.addRemote(east.server)
	east.addRemote(west.server)
	west.atoll("mirror", "create", "shop", "east", "disk", "files", "db0", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")
	mount := func(s *site) (dirs []string) {
		for _, how := range []string{"--client=false", "--client"} {
			dir := filepath.Join(s.dir, "m"+how)
			s.check(os.Mkdir(dir, 0o755))
			s.atoll("mount", "files", dir, how)
			t.Cleanup(func() { s.try("umount", "--force", dir) })
			dirs = append(dirs, dir)
		}
		return dirs
	}
	writableWith := func(label string, dirs []string) {
		t.Helper()
		for _, dir := range dirs {
			eventually(t, dir+" is writable and current", func() bool {
				got, _ := os.ReadFile(dir + "/label")
				return string(got) == label && os.WriteFile(dir+"/new", nil, 0o644) == nil
			})
		}
	}
	eastDirs, westDirs := mount(east), mount(west)
	var open, versionDirs []*os.File
	for _, dir := range eastDirs {
		f, err := os.OpenFile(dir+"/label", os.O_RDWR|os.O_SYNC, 0)
		east.check(err)
		defer f.Close()
		versions, err := os.Open(dir + "/.versions")
		east.check(err)
		defer versions.Close()
		_, err = os.ReadFile(dir + "/.versions/1/label")
		east.check(err)
		open, versionDirs = append(open, f), append(versionDirs, versions)
	}
	writer := redis.NewClient(&redis.Options{Addr: east.redisAddr(), ReadTimeout: patience, MaxRetries: -1})
	defer writer.Close()
	refusal := make(chan error, 1)
	go func() {
		var err error
		for err == nil {
			begun := time.Now()
			err = writer.Incr(t.Context(), "n").Err()
			if redis.HasErrorPrefix(err, "TRYAGAIN") && time.Since(begun) >= 10*time.Second {
				err = nil // A command waits only that long for a demotion.
			}
		}
		refusal <- err
	}()

	east.atoll("mirror", "demote", "shop")
	if err := <-refusal; !redis.HasErrorPrefix(err, "READONLY") {
		t.Errorf("Redis answers %v", err)
	}
	for _, dir := range versionDirs { // A follower's mount has no versions. These calls may fail, but the mount goes on.
		_, _ = dir.Readdirnames(0)
		_, _ = os.ReadFile(dir.Name() + "/1/label")
		_ = syscall.Faccessat(int(dir.Fd()), "2", 0, 0)
		dir.Close()
	}
	for _, f := range open {
		got := make([]byte, len(state.label))
		if _, err := f.ReadAt(got, 0); err != nil || string(got) != state.label {
			t.Errorf("%s has %q: %v", f.Name(), got, err)
		}
		if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, syscall.EROFS) {
			t.Errorf("a write to %s: %v", f.Name(), err)
		}
		f.Close()
	}
	west.atoll("mirror", "promote", "shop")
	west.writable()
	state = west.change(state, "in the west", 0, 4096)
	writableWith(state.label, westDirs)
	west.atoll("mirror", "demote", "shop")
	east.atoll("mirror", "promote", "shop")
	writableWith(state.label, eastDirs)
	east.atoll("check", "--read")
}
