package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/cbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// addRemote makes a cluster of one server the remote "east".
func (s *server) addRemote(east *server) {
	s.t.Helper()
	s.atoll("remote", "add", "east", "atoll://"+east.api(), "--credentials-file", filepath.Join(east.data, "credential"))
}

func (s *server) sameVolume(other *server, name string) {
	s.t.Helper()
	if got, want := s.volumeSum(name), other.volumeSum(name); got != want {
		s.t.Fatalf("%s has %s, want %s", name, got, want)
	}
}

// A snapshot that can never arrive is abandoned. Restoring metadata from before a promotion loses no write.
func TestMirrorRecovers(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, c := startServer(t, "--replicas", "1"), &cluster{t: t, nbd: true}
	controller := c.join("controller", "--replicas", "1")
	west := c.join("node,gateway", "--replicas", "1")
	east.create("disk", "64M")
	east.writeVolume("disk", 0, markedData(1, 1<<20))
	west.addRemote(east)
	west.atoll("mirror", "create", "shop", "east", "disk", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")

	west.atoll("quota", "disk", "4M")
	west.atoll("remote", "limit", "east", "2M") // A quota takes seconds to apply.
	east.writeVolume("disk", 1<<20, markedData(2, 63<<20))
	west.refuses(9, "--restart", "mirror", "sync", "shop")
	v := dial(t, east.uri("disk"))
	if err := v.Trim(t.Context(), 2<<20, 62<<20, true); err != nil {
		t.Fatal(err)
	}
	v.Close()
	west.refuses(9, "--restart", "mirror", "sync", "shop")
	west.atoll("remote", "limit", "east", "none")
	west.atoll("mirror", "sync", "shop", "--restart")
	west.sameVolume(east, "disk")
	west.atoll("quota", "disk", "none")

	meta := filepath.Join(west.dir, "atoll.meta")
	west.atoll("cluster", "backup", meta)
	east.writeVolume("disk", 0, markedData(3, 4096))
	west.atoll("mirror", "sync", "shop")
	west.atoll("mirror", "promote", "shop", "--force")
	for _, s := range []*server{east, west} {
		s.writeVolume("disk", 8192, markedData(4, 4096))
	}
	loseMetadata := func() {
		west.kill()
		controller.kill()
		if err := os.RemoveAll(controller.data); err != nil {
			t.Fatal(err)
		}
		controller.atoll("cluster", "restore", meta, "--data", controller.data)
		controller.start()
		west.start()
	}
	loseMetadata()
	eventually(t, "the promotion is repeated", func() bool { return west.try("mirror", "promote", "shop", "--force").code == 0 })
	west.sameVolume(east, "disk")

	// Restored metadata do not make a medium writable that was demoted again and may hold part of a transfer.
	west.atoll("mirror", "demote", "shop")
	meta += "2"
	west.atoll("cluster", "backup", meta)
	west.atoll("mirror", "promote", "shop", "--force")
	west.atoll("mirror", "demote", "shop")
	loseMetadata()
	eventually(t, "the volume is read-only", func() bool {
		r := west.try("volume", "resize", "disk", "128M")
		if r.code == 0 {
			t.Fatal("the volume is writable")
		}
		return strings.Contains(r.err, "is a mirror")
	})
}

func (s *server) encryptionOf(name string) string {
	s.t.Helper()
	var out struct{ Encryption string }
	s.ask(&out, "encryption", "encrypt", name)
	return out.Encryption
}

// Both sides of a mirror get rid of their plaintext, and a new one makes no plaintext unasked.
func TestMirrorEncryption(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	media := []string{"disk", "files", "db0", "shrunk"}
	addKey := func(s *site) {
		key := filepath.Join(s.dir, "cluster.key")
		s.atoll("encryption", "keygen", key)
		s.stop()
		s.args = append(s.args, "--key-file", key)
		s.start()
	}
	east.create("disk", "32M")
	east.atoll("fs", "create", "files")
	state := east.change(siteState{disk: make([]byte, siteDiskBytes)}, "first", 0, 8<<20)
	east.create("shrunk", "2G")
	east.writeVolume("shrunk", 3<<29, []byte("leaves an empty node in the map"))
	west.addRemote(east.server)
	west.atoll(append([]string{"mirror", "create", "shop", "east", "--interval", "1h"}, media...)...)
	west.atoll("mirror", "sync", "shop")
	east.atoll("volume", "resize", "shrunk", "1M", "--shrink")
	west.atoll("mirror", "sync", "shop")

	addKey(east)
	east.create("secret", "1M")
	west.refuses("--unencrypted", "mirror", "create", "other", "east", "secret")
	west.atoll("mirror", "create", "other", "east", "secret", "--unencrypted")
	addKey(west)
	for _, s := range []*site{east, west} {
		sync := []string{"mirror", "sync", "shop"}
		if s == west {
			sync = append(sync, "--full")
		}
		for _, name := range media {
			r := s.try("encryption", "encrypt", name)
			if said := strings.Join(strings.Fields(r.err), " "); r.code != 0 || !strings.Contains(said, strings.Join(sync, " ")) {
				t.Errorf("encrypt %s: exit code %d, and no hint to %v:\n%s%s", name, r.code, sync, r.out, r.err)
			}
		}
		west.atoll(sync...)
		for _, name := range media {
			eventually(t, name+" is encrypted", func() bool { return s.encryptionOf(name) == "on" })
		}
		west.holds(state, "")
	}
	state = east.change(state, "second", 1<<20, 4096)
	west.atoll("mirror", "sync", "shop")
	var list struct {
		Mirrors []struct{ ReceivedBytes int64 }
	}
	if west.ask(&list, "mirror", "ls", "shop"); list.Mirrors[0].ReceivedBytes > 4<<20 {
		t.Errorf("the transfer after a full one has %d bytes", list.Mirrors[0].ReceivedBytes)
	}
	east.atoll("mirror", "demote", "shop")
	west.atoll("mirror", "sync", "shop")
	west.refuses("must be its source", "mirror", "sync", "shop", "--full")
	west.atoll("mirror", "promote", "shop")
	west.holds(state, "")
	west.atoll("check", "--read")
}

// Mounts, Curve and MiMei read a follower's snapshot, and cannot write to it.
func TestMirrorGateways(t *testing.T) {
	t.Parallel()
	needRoot(t)
	east, west := newSite(t), newSite(t)
	east.create("disk", "32M", "--owner", "curve")
	east.atoll("fs", "create", "files")
	state := east.change(siteState{disk: make([]byte, siteDiskBytes)}, "first", 0, 4096)
	west.addRemote(east.server)
	west.atoll("mirror", "create", "shop", "east", "disk", "files", "db0", "--interval", "1h")
	west.atoll("mirror", "sync", "shop")

	dir := filepath.Join(west.dir, "m")
	west.check(os.Mkdir(dir, 0o755))
	t.Cleanup(func() { west.try("umount", "--force", dir) })
	for _, how := range []string{"--client=false", "--client"} {
		west.atoll("mount", "files", dir, how)
		mounted := state.label
		state = east.change(state, "after "+how, 0, 4096)
		west.atoll("mirror", "sync", "shop")
		if got := run(t, "cat", dir+"/label"); got != mounted {
			t.Errorf("mount %s has %q, want %q", how, got, mounted)
		}
		if r := command(t, nil, "", "touch", dir+"/new"); !strings.Contains(r.err, "Read-only") {
			t.Errorf("a write to mount %s: %+v", how, r)
		}
		west.atoll("umount", dir)
	}

	conf := filepath.Join(west.dir, "client.conf")
	west.check(os.WriteFile(conf, []byte("mds.listen.addr="+west.api()+"\n"), 0o600))
	var curve cbd.CBDClient
	curve.Init(conf)
	defer curve.UnInit()
	fd, page := curve.Open("/disk", cbd.UserInfo{Owner: "curve"}), make([]byte, 4096)
	if curve.Read(fd, page, 0, 4096) < 0 || !bytes.Equal(page, state.disk[:4096]) || curve.Write(fd, page, 0, 4096) >= 0 {
		t.Errorf("Curve reads other data, or writes: %s", curve.LastError())
	}

	m, err := mimei.Dial(west.socket(), nil)
	west.check(err)
	defer m.Close()
	passport, err := mimei.As[string](m.GetVarByContext("", "context_ppt"))
	west.check(err)
	me, err := m.Login(passport)
	west.check(err)
	db, err := m.MMOpen(me.Sid, "db0", "cur")
	west.check(err)
	if n, err := m.Strlen(db, "label"); err != nil || n != int64(len(state.label)) {
		t.Errorf("MiMei finds %d bytes, want those of %q: %v", n, state.label, err)
	}
	if err := m.Set(db, "label", "x"); err == nil {
		t.Error("MiMei writes")
	}
	west.holds(state, "")
}
