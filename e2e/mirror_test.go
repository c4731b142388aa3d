package e2e_test

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// meteredLink forwards connections to a server's API, counts what that sends, and can be cut.
type meteredLink struct {
	addr  string
	sent  atomic.Int64
	limit atomic.Int64 // Connections break when sent reaches it.
}

const neverCut = 1 << 62

func newMeteredLink(t *testing.T, to string) *meteredLink {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	link := &meteredLink{addr: l.Addr().String()}
	link.limit.Store(neverCut)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go link.forward(client, to)
		}
	}()
	return link
}

func (l *meteredLink) forward(client net.Conn, to string) {
	defer client.Close()
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	buf := make([]byte, 64<<10)
	for {
		n, err := server.Read(buf)
		if err != nil || l.sent.Load() >= l.limit.Load() {
			return
		}
		l.sent.Add(int64(n))
		if _, err := client.Write(buf[:n]); err != nil {
			return
		}
	}
}

// site is a cluster of one server with the media disk, files and db0.
type site struct {
	*server
	link  *meteredLink
	redis *redis.Client
}

const siteDiskBytes = 32 << 20

func newSite(t *testing.T, flags ...string) *site {
	addr := fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1))
	s := &site{server: startServer(t, append([]string{"--redis", addr, "--replicas", "1"}, flags...)...)}
	s.link, s.redis = newMeteredLink(t, s.api()), redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: patience})
	t.Cleanup(func() { s.redis.Close() })
	return s
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// open opens a volume, and returns it with its client.
func (s *site) open(volume string) (_ *atoll.Volume, _ *atoll.Client, done func()) {
	s.t.Helper()
	c, err := atoll.Dial(s.t.Context(), atoll.Options{Server: s.socket()})
	s.check(err)
	v, err := c.Open(s.t.Context(), volume)
	s.check(err)
	return v, c, func() {
		s.check(v.Close())
		s.check(c.Close())
	}
}

// siteState is what the three media hold.
type siteState struct {
	label string // label is stored in the file and in the key "label".
	disk  []byte
}

// change writes a label to the file system and the database, and n random bytes to the volume.
func (s *site) change(from siteState, label string, off, n int) siteState {
	s.t.Helper()
	to := siteState{label, slices.Clone(from.disk)}
	var seed [32]byte
	copy(seed[:], label)
	rand.NewChaCha8(seed).Read(to.disk[off : off+n])
	v, c, done := s.open("disk")
	defer done()
	_, err := v.WriteAt(to.disk[off:off+n], int64(off))
	s.check(err)
	s.check(c.Files(s.t.Context(), "files").WriteFile("label", []byte(label), 0o644))
	s.check(s.redis.Set(s.t.Context(), "label", label, 0).Err())
	return to
}

// holds checks the media, or a version of each.
func (s *site) holds(want siteState, version string) {
	s.t.Helper()
	v, c, done := s.open("disk" + version)
	defer done()
	disk := make([]byte, v.Size())
	_, err := v.ReadAt(disk, 0)
	s.check(err)
	file, err := c.Files(s.t.Context(), "files"+version).ReadFile("label")
	s.check(err)
	if !bytes.Equal(disk, want.disk) || string(file) != want.label {
		s.t.Fatalf("want %q; the file has %q, and the volume is equal: %v", want.label, file, bytes.Equal(disk, want.disk))
	}
	if version == "" { // Connections switch to a new snapshot a moment later.
		eventually(s.t, "the database has "+want.label, func() bool { return s.redis.Get(s.t.Context(), "label").Val() == want.label })
		return
	}
	conn := s.redis.Conn()
	defer conn.Close()
	s.check(conn.Do(s.t.Context(), "SELECT", "db0"+version).Err())
	if got := conn.Get(s.t.Context(), "label").Val(); got != want.label {
		s.t.Fatalf("the database has %q, want %q", got, want.label)
	}
	s.check(conn.Do(s.t.Context(), "SELECT", "0").Err())
}

// refuses runs a command that must fail and say a text.
func (s *site) refuses(text string, args ...string) {
	s.t.Helper()
	if r := s.try(args...); r.code == 0 || !strings.Contains(strings.Join(strings.Fields(r.err), " "), text) {
		s.t.Errorf("atoll %s: exit code %d, want a refusal with %q\n%s", strings.Join(args, " "), r.code, text, r.err)
	}
}

// isReadOnly tries to change the media in every way.
func (s *site) isReadOnly() {
	t := s.t
	t.Helper()
	conn, err := nbd.Dial(t.Context(), s.uri("disk"), nbd.DialOptions{})
	s.check(err)
	if f := conn.Features(); !f.ReadOnly || f.MultiConn || conn.WriteAt(t.Context(), make([]byte, 4096), 0, true) == nil {
		t.Errorf("NBD offers %+v, or takes a write", f)
	}
	conn.Close()
	for _, command := range [][]any{{"SET", "label", "x"}, {"FLUSHALL"}, {"SWAPDB", 0, 1}, {"REPLICAOF", "127.0.0.1", s.port}} {
		if err := s.redis.Do(t.Context(), command...).Err(); err == nil {
			t.Errorf("%v is not refused", command)
		}
	}
	export, dump := filepath.Join(s.dir, "disk.img"), filepath.Join(s.dir, "db.rdb")
	s.atoll("volume", "export", "disk", export)
	s.atoll("db", "export", "db0", dump)
	for _, args := range [][]string{
		{"snapshot", "disk"}, {"snapshot", "files", "db0"}, {"volume", "resize", "disk", "1G"}, {"restore", "disk@1"}, {"restore", "files@1"},
		{"volume", "import", export, "disk", "--overwrite"}, {"db", "import", dump, "db0", "--overwrite"},
	} {
		s.refuses("is a mirror", args...)
	}
	s.refuses("atoll mirror promote shop", "rbd", "snap", "create", "disk@x")
	s.refuses("atoll mirror promote shop", "rbd", "image-meta", "set", "disk", "k", "v")
	s.refuses("read-only", "cp", dump, "files:/x")
	s.refuses("atoll mirror rm shop", "rm", "files")
	s.check(os.Remove(export))
	s.check(os.Remove(dump))
}

// hiddenVersions waits until no medium has more than n versions of the mirror.
func (s *site) hiddenVersions(n int) {
	s.t.Helper()
	for _, name := range []string{"disk", "files", "db0"} {
		eventually(s.t, "old versions of "+name+" are deleted", func() bool {
			var list struct {
				Versions []struct{ Internal, Deleting bool }
			}
			s.ask(&list, "versions", name, "--all")
			return len(slices.DeleteFunc(list.Versions, func(v struct{ Internal, Deleting bool }) bool { return !v.Internal || v.Deleting })) <= n
		})
	}
}

// sends runs fn and fails if the site sends more than limit bytes meanwhile.
func (s *site) sends(limit int64, what string, fn func()) {
	s.t.Helper()
	before := s.link.sent.Load()
	fn()
	sent := s.link.sent.Load() - before
	if s.t.Logf("%s: %d KiB", what, sent>>10); sent > limit {
		s.t.Errorf("%s takes %d bytes, want at most %d", what, sent, limit)
	}
}

// Two clusters mirror all three kinds, switch over and back, and resynchronize after both have changed.
func TestMirror(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west := newSite(t), newSite(t)
	east.create("disk", "32M")
	east.atoll("fs", "create", "files")
	state := east.change(siteState{disk: make([]byte, siteDiskBytes)}, "first", 0, 24<<20)
	const differences = 4 << 20 // This is a sixth of the data.

	// East is reached as an administrator, behind an address that does not answer; west as root.
	const password = "not to be shown"
	if r := command(t, east.env, password+"\n", atollPath, "user", "add", "west", "--admin", "--server", east.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	login, ca, wrongCA := filepath.Join(west.dir, "login"), filepath.Join(west.dir, "ca"), filepath.Join(west.dir, "wrong-ca")
	west.check(os.WriteFile(login, []byte("west:"+password+"\n"), 0o600))
	west.check(os.WriteFile(ca, []byte(east.atoll("certificate", "authority")), 0o600))
	west.check(os.WriteFile(wrongCA, []byte(west.atoll("certificate", "authority")), 0o600))
	dead := newMeteredLink(t, east.api())
	dead.limit.Store(0)
	add := []string{"remote", "add", "east", "atoll://" + dead.addr + "," + east.link.addr, "--credentials-file", login, "--remote-ca-file"}
	west.refuses("certificate", append(add, wrongCA)...)
	west.atoll(append(add, ca)...)
	east.atoll("remote", "add", "west", "atoll://"+west.link.addr, "--credentials-file", filepath.Join(west.data, "credential"))

	t.Log("the first copy is cut, and the follower crashes")
	west.refuses("MEDIUM...", "mirror", "create", "shop", "east")
	west.refuses("10s", "mirror", "create", "shop", "east", "disk", "--interval", "9s")
	west.refuses(`"none"`, "mirror", "create", "shop", "east", "disk", "none")
	east.link.limit.Store(16 << 20)
	west.atoll("mirror", "create", "shop", "east", "disk", "files", "db0", "--interval", "1h")
	west.refuses(`remote "east"`, "mirror", "sync", "shop")
	west.refuses("first version", "fs", "cat", "files:/label")
	west.refuses("first snapshot", "mirror", "promote", "shop", "--force")
	east.link.limit.Store(east.link.sent.Load() + 16<<20)
	west.refuses(`remote "east"`, "mirror", "sync", "shop")
	eventually(t, "the progress is recorded", func() bool { // The leader's own sync may have received the pages.
		var list struct {
			Mirrors []struct{ PendingBytes int64 }
		}
		west.ask(&list, "mirror", "ls", "shop")
		return list.Mirrors[0].PendingBytes > 8<<20
	})
	if tasks := west.atoll("task", "ls"); !strings.Contains(tasks, "receive mirror shop") || !strings.Contains(tasks, "MiB") {
		t.Errorf("the tasks lack the transfer or its progress:\n%s", tasks)
	}
	west.kill()
	west.start()
	east.sends(16<<20, "the rest of the first copy", func() {
		east.link.limit.Store(neverCut)
		west.atoll("mirror", "sync", "shop")
	})
	west.holds(state, "")
	west.isReadOnly()
	west.atoll("clone", "files", "scratch")
	west.atoll("fs", "mkdir", "scratch:/writable")

	t.Log("it follows, also a larger size and holes")
	east.atoll("volume", "resize", "disk", "40M")
	v, _, done := east.open("disk")
	east.check(v.Zero(t.Context(), 1<<20, 8<<20))
	done()
	state.disk = append(state.disk, make([]byte, 8<<20)...)
	clear(state.disk[1<<20 : 9<<20])
	state = east.change(state, "second", 36<<20, 64<<10)
	east.kill()
	east.start()
	east.sends(differences, "a change", func() { west.atoll("mirror", "sync", "shop") })
	west.holds(state, "")
	if got := west.atoll("fs", "cat", "scratch:/label"); got != "first" {
		t.Errorf("the clone has %q", got)
	}
	east.hiddenVersions(2)
	west.hiddenVersions(1)

	t.Log("switch over, and back")
	west.refuses(`"atoll mirror demote shop" in that cluster`, "mirror", "promote", "shop")
	_, _, done = east.open("disk")
	east.refuses("disconnect its clients", "mirror", "demote", "shop")
	done()
	state = east.change(state, "last in the east", 0, 64<<10)
	east.atoll("mirror", "demote", "shop")
	east.holds(state, "")
	east.refuses("atoll mirror promote shop", "snapshot", "db0")
	west.atoll("mirror", "promote", "shop")
	west.holds(state, "")
	west.writable()
	west.sends(differences, "failing back", func() {
		state = west.change(state, "in the west", 2<<20, 256<<10)
		west.atoll("mirror", "demote", "shop")
		east.atoll("mirror", "promote", "shop")
	})
	east.holds(state, "")
	east.writable()

	t.Log("the source is lost in the middle of a transfer, and both sides change")
	west.atoll("mirror", "sync", "shop")
	east.link.limit.Store(east.link.sent.Load() + 3<<20)
	lost := east.change(state, "only in the east", 10<<20, 8<<20)
	west.refuses(`remote "east"`, "mirror", "sync", "shop")
	west.holds(state, "")
	west.refuses("atoll mirror promote shop --force", "mirror", "promote", "shop")
	west.atoll("mirror", "promote", "shop", "--force")
	west.holds(state, "")
	west.writable()
	state = west.change(state, "only in the west", 20<<20, 64<<10)
	east.link.limit.Store(neverCut)
	eventually(t, "two sources are reported", func() bool { return strings.Contains(west.atoll("mirror", "ls"), "writable both here and") })
	east.atoll("mirror", "demote", "shop")
	east.refuses(`"atoll mirror resync shop" here`, "mirror", "sync", "shop")
	east.holds(lost, "")
	var resynced struct{ Kept string }
	west.sends(differences, "the resync", func() { east.ask(&resynced, "mirror", "resync", "shop") })
	east.holds(state, "")
	east.holds(lost, "@"+resynced.Kept)

	t.Log("it follows by itself, and ends")
	east.atoll("mirror", "set", "shop", "--interval", "10s")
	for _, label := range []string{"by the change of the interval, or by time", "by time"} {
		state = west.change(state, label, 0, 4096)
		eventually(t, label, func() bool { return east.redis.Get(t.Context(), "label").Val() == label })
	}
	east.atoll("mirror", "rm", "shop")
	for _, s := range []*site{east, west} {
		s.holds(state, "")
		s.writable()
		s.hiddenVersions(0)
		s.atoll("check", "--read")
		if list := s.atoll("mirror", "ls"); list != "" {
			t.Errorf("mirrors are left:\n%s", list)
		}
		if strings.Contains(s.log.String()+s.atoll("events")+s.atoll("remote", "ls", "-o", "json"), password) {
			t.Error("the password is shown")
		}
	}
	east.holds(lost, "@"+resynced.Kept)
}

// writable waits until the connections to a promoted database have left its last read-only version.
func (s *site) writable() {
	s.t.Helper()
	eventually(s.t, "the database is writable", func() bool { return s.redis.Incr(s.t.Context(), "promotions").Err() == nil })
}
