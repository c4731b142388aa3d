package e2e_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// releases returns the released commits, the oldest first.
func releases(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile("../scripts/released-commit")
	must(t, err)
	return strings.Fields(string(text))
}

// lastRelease returns the commit of the newest release.
func lastRelease(t *testing.T) string {
	t.Helper()
	all := releases(t)
	return all[len(all)-1]
}

// releasedProgram returns the binary of the first release.
func releasedProgram(t *testing.T) string { return programOf(t, releases(t)[0]) }

// programOf returns the binary of a commit.
func programOf(t *testing.T, commit string) string {
	t.Helper()
	r := command(t, os.Environ(), "", "bash", "../scripts/release.sh", commit)
	if r.code == 3 {
		t.Skip(r.err)
	}
	if r.code != 0 {
		t.Fatalf("build the released program: %s", r.err)
	}
	return strings.TrimSpace(r.out)
}

// levelOf returns the format level of a release.
func levelOf(t *testing.T, commit string) int {
	t.Helper()
	level, known := map[string]int{"97e7f2b": 2, "7e68920": 5, "ae67ab3": 6, "83c495c": 7}[commit[:7]]
	if !known {
		t.Fatalf("levelOf needs the format level of release %s", commit[:7])
	}
	return level
}

// Each release has its own test of the rolling upgrade and of its stored data. The tests of the last
// release name no commit, so a new release needs two new tests for the one before it.
func TestEveryReleaseIsTested(t *testing.T) {
	all := releases(t)
	for file, helper := range map[string]string{"upgrade_test.go": "testRollingUpgrade", "release_test.go": "testReleasedData"} {
		source, err := os.ReadFile(file)
		must(t, err)
		for i, commit := range all {
			argument := strconv.Quote(commit[:7])
			if i == len(all)-1 {
				argument = "lastRelease(t)"
			}
			if call := fmt.Sprintf("%s(t, %s)", helper, argument); !strings.Contains(string(source), "\n\t"+call+"\n") {
				t.Errorf("%s needs a test that calls %s", file, call)
			}
		}
	}
}

// stored writes to a server's media and remembers what each must hold.
type stored struct {
	*server
	redisPort string
	volumes   map[string][]byte // The key is NAME[@VERSION].
	files     map[string][]byte // The key is NAME[@VERSION]:/PATH.
	replies   map[string]string // The key is the input for redis-cli.
	buckets   *storedBuckets    // It is nil if the release has none.
}

func noise(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

func (s *stored) redis(lines string) string {
	s.t.Helper()
	r := command(s.t, s.env, lines+"\n", "redis-cli", "-p", s.redisPort)
	return strings.Join(strings.Fields(r.out+r.err), " ")
}

// writeVolume writes durably at an offset of a volume.
func (s *stored) writeVolume(name string, off int, p []byte) {
	s.t.Helper()
	conn := dial(s.t, s.uri(name))
	defer conn.Close()
	if err := conn.WriteAt(s.t.Context(), p, int64(off), true); err != nil {
		s.t.Fatalf("write to %s: %v", name, err)
	}
	now := make([]byte, conn.Size())
	copy(now, s.volumes[name])
	copy(now[off:], p)
	s.volumes[name] = now
}

func (s *stored) writeFile(path string, p []byte) {
	s.t.Helper()
	local := filepath.Join(s.dir, "upload")
	if err := os.WriteFile(local, p, 0o644); err != nil {
		s.t.Fatal(err)
	}
	s.atoll("cp", local, path)
	s.files[path] = p
}

func (s *stored) fillVolumes() {
	s.create("disk", "8M")
	s.writeVolume("disk", 0, noise(1, 3<<20))
	s.atoll("backup", "disk", "--name", "one")
	s.atoll("clone", "disk@one", "disk-clone")
	s.volumes["disk@one"], s.volumes["disk-clone"] = s.volumes["disk"], s.volumes["disk"]
	s.writeVolume("disk-clone", 1<<20, noise(2, 1<<20))

	s.create("coded", "24M", "--redundancy", "ec=2+1")
	s.writeVolume("coded", 0, noise(3, 24<<20))
	eventually(s.t, "the volume is erasure coded", func() bool {
		var v struct{ CodedBytes int64 }
		s.ask(&v, "volume", "info", "coded")
		return v.CodedBytes > 0
	})

	s.create("trashed", "1M")
	s.writeVolume("trashed", 4096, noise(4, 8192))
	s.atoll("volume", "rm", "trashed", "--yes")
}

func (s *stored) fillFiles() {
	s.atoll("fs", "create", "files")
	s.writeFile("files:/large", noise(5, 5<<20+17))
	s.writeFile("files:/small", []byte("first"))
	s.atoll("backup", "files", "--name", "one")
	s.atoll("clone", "files@one", "files-clone")
	for _, name := range []string{"files@one", "files-clone"} {
		s.files[name+":/large"], s.files[name+":/small"] = s.files["files:/large"], s.files["files:/small"]
	}
	s.writeFile("files-clone:/small", []byte("the clone's"))
}

func (s *stored) fillDatabases() {
	s.redis("SET text first\nSETRANGE long 200000 end\nRPUSH list a b c\nHSET hash f v\nSADD set m\n" +
		"ZADD zset 1.5 m\nXADD stream 1-1 f v\nSET expiring v EXAT 9999999999")
	s.atoll("backup", "db0", "--name", "one")
	s.atoll("clone", "db0@one", "db-clone")
	for _, name := range []string{"db0", "db0@one", "db-clone"} {
		s.replies["SELECT "+name+"\nGETRANGE long 200000 -1\nLRANGE list 0 -1\nHGETALL hash\nSMEMBERS set\n"+
			"ZSCORE zset m\nXRANGE stream - +\nEXPIRETIME expiring"] = "OK end a b c f v m 1.5 1-1 f v 9999999999"
	}
	s.replies["SELECT db0@one\nGET text"] = "OK first"
}

// change writes to a medium of each kind, so that its log has a tail to replay.
func (s *stored) change(round byte) {
	text := fmt.Sprint("round", round)
	s.writeVolume("disk", int(round)<<20, noise(10+round, 64<<10))
	s.writeVolume("coded", int(round)<<20, noise(20+round, 64<<10))
	s.writeFile("files:/"+text, noise(30+round, 100<<10))
	if got := s.redis("SET text " + text); got != "OK" {
		s.t.Fatalf("SET: %s", got)
	}
	s.replies["GET text"] = text
	if s.buckets != nil {
		s.buckets.put("2026/"+text, noise(40+round, 100<<10))
	}
}

func (s *stored) verify(when string) {
	s.t.Helper()
	for name, want := range s.volumes {
		if got := s.atoll("volume", "export", name, "-"); got != string(want) {
			s.t.Errorf("%s: volume %s differs", when, name)
		}
	}
	for path, want := range s.files {
		if got := s.atoll("fs", "cat", path); !bytes.Equal([]byte(got), want) {
			s.t.Errorf("%s: file %s differs", when, path)
		}
	}
	for lines, want := range s.replies {
		if got := s.redis(lines); got != want {
			s.t.Errorf("%s: %q gives %q, want %q", when, lines, got, want)
		}
	}
	for _, c := range []struct {
		password, volume string
		allowed          bool
	}{{"a secret of alice", "alice/disk", true}, {"a guess", "alice/disk", false}, {"a secret of alice", "disk", false}} {
		env := environ(s.dir, "ATOLL_PASSWORD="+c.password)
		r := command(s.t, env, "", s.program, "volume", "info", c.volume, "--user", "alice", "--server", s.api())
		if (r.code == 0) != c.allowed {
			s.t.Errorf("%s: alice with %q at %s: exit code %d: %s", when, c.password, c.volume, r.code, r.err)
		}
	}
	if s.buckets != nil {
		s.buckets.verify(when)
	}
	s.atoll("check", "--read")
	s.atoll("fs", "check", "files")
	s.atoll("db", "check", "db0")
}

// A data directory that the last release left by SIGKILL opens whole, with
// every kind of medium, versions, clones, erasure coding, the trash, users, buckets and access keys.
// The release opens it again before the upgrade is finalized. If that raises the format level,
// the release refuses afterwards and does no harm. The tests that follow do the same for the earlier releases.
func TestReleasedData(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, lastRelease(t))
}

func TestReleasedDataFrom010(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "97e7f2b")
}

func TestReleasedDataFrom020(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "7e68920")
}

func TestReleasedDataFrom030(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "ae67ab3")
}

func testReleasedData(t *testing.T, commit string) {
	need(t, "redis-cli", "git")
	released := programOf(t, commit)
	level := levelOf(t, commit)
	hasBuckets := level >= catalog.LevelS3
	port := strconv.Itoa(freePorts(t, 1))
	s := &stored{
		server: newServer(t, "--redis", "127.0.0.1:"+port, "--disk-limit", "1G"), redisPort: port,
		volumes: map[string][]byte{}, files: map[string][]byte{}, replies: map[string]string{},
	}
	if hasBuckets {
		s.buckets = &storedBuckets{server: s.server, addr: fmt.Sprint("127.0.0.1:", freePorts(t, 1)), objects: map[string][]byte{}}
		s.args = append(s.args, "--s3", s.buckets.addr)
	}
	s.program = released
	s.start()
	if r := command(t, s.env, "a secret of alice\n", released, "user", "add", "alice", "--strict", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	s.create("alice/disk", "1M", "--owner", "alice")
	s.fillVolumes()
	s.fillFiles()
	s.fillDatabases()
	if hasBuckets {
		s.buckets.fill()
	}
	s.change(1)
	s.kill()

	s.program = atollPath
	s.start()
	s.atoll("trash", "restore", "trashed")
	if hasBuckets {
		s.buckets.completeUpload()
	}
	s.verify("after the upgrade")
	s.change(2)
	s.kill()
	s.start()
	s.verify("after a crash of this program")

	s.change(3)
	s.kill()
	s.program = released
	s.start()
	s.verify("after going back")
	s.change(4)
	s.stop()
	s.program = atollPath
	s.start()

	s.finalizeFrom(level)
	if got := s.redis("HSETEX timed EXAT 9999999999 FIELDS 1 f v"); got != "1" {
		t.Fatalf("HSETEX: %s", got)
	}
	s.replies["HEXPIRETIME timed FIELDS 1 f"] = "9999999999"
	s.atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	s.atoll("remote", "rule", "set", "later", "vault", "later", "--keep", "daily=1")

	s.program = released // The released commands run against the current server.
	s.change(5)
	s.kill()
	if level < catalog.Level {
		s.refusesFormatLevel()
	} else {
		s.start()
		s.verify("after going back from a finalized upgrade")
		s.kill()
	}
	s.program = atollPath
	s.start()
	s.verify("after the released program's attempt")
}
