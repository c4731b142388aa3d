package e2e_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const alicePassword = "a secret of alice"

// mediaContents is what media must hold. The archives of the releases have it as JSON, so keep the fields' names.
type mediaContents struct {
	Volumes map[string]string // The key is NAME[@VERSION], and the value a checksum.
	Files   map[string]string // The key is NAME[@VERSION]:/PATH, and the value a checksum.
	Replies map[string]string // The key is lines of Redis commands.
}

func newMediaContents() mediaContents {
	return mediaContents{Volumes: map[string]string{}, Files: map[string]string{}, Replies: map[string]string{}}
}

func sha256Of(p []byte) string { return fmt.Sprintf("%x", sha256.Sum256(p)) }

// workload says how much a test stores, and how it reads.
type workload struct {
	generate   func(seed byte, n int) []byte
	unit       int  // The sizes and offsets of the larger data are multiples of it.
	codedUnits int  // This is the size of the erasure-coded volume.
	inProcess  bool // The Go client reads volumes and files, which saves a process for each.
}

// stored writes to a server's media and remembers what each must hold.
type stored struct {
	*server
	mediaContents
	workload
	redisPort string
	images    map[string][]byte // It has the bytes of the volumes, as they were last written or verified.
	buckets   *storedBuckets    // It is nil if the release has none.
}

// newStored describes a server with the gateways of a format level.
func newStored(t *testing.T, level int, w workload, flags ...string) *stored {
	port := strconv.Itoa(freePorts(t, 1))
	s := &stored{
		server:        newServer(t, append([]string{"--redis", "127.0.0.1:" + port, "--disk-limit", "1G"}, flags...)...),
		mediaContents: newMediaContents(), workload: w, redisPort: port, images: map[string][]byte{},
	}
	must(t, os.Mkdir(filepath.Join(s.dir, "remotes"), 0o700))
	if level >= catalog.LevelS3 {
		s.buckets = &storedBuckets{server: s.server, addr: fmt.Sprint("127.0.0.1:", freePorts(t, 1)), workload: w}
		s.args = append(s.args, "--s3", s.buckets.addr)
	}
	return s
}

// start starts the server in its own directory, which is then serverDir to it.
func (s *stored) start() {
	s.t.Helper()
	program, args := s.program, s.args
	defer func() { s.program, s.args = program, args }()
	s.program, s.args = "sh", append([]string{"-c", `cd "$0" && exec "$@"`, s.dir, program}, args...)
	s.server.start()
}

// serverDir begins the paths that the catalog keeps, such as those of remotes. They thus stay inside a
// test's directory, wherever an archive is unpacked.
const serverDir = "/proc/self/cwd/"

func noise(seed byte, n int) []byte {
	p := make([]byte, n)
	rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

// redis sends each line as a command on one connection, and returns the words of all replies and errors.
func (s *stored) redis(lines string) string {
	client := redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:" + s.redisPort, Protocol: 2, DisableIdentity: true, MaxRetries: -1, ReadTimeout: patience,
	})
	defer client.Close()
	conn := client.Conn()
	defer conn.Close()
	var replies []string
	for line := range strings.Lines(lines) {
		var args []any
		for word := range strings.FieldsSeq(line) {
			args = append(args, word)
		}
		reply, err := conn.Do(s.t.Context(), args...).Result()
		if err != nil {
			reply = err
		}
		replies = append(replies, strings.NewReplacer("[", "", "]", "").Replace(fmt.Sprint(reply)))
	}
	return strings.Join(replies, " ")
}

// writeKeys runs commands that must give the reply.
func (s *stored) writeKeys(lines, want string) {
	s.t.Helper()
	if got := s.redis(lines); got != want {
		s.t.Fatalf("%q gives %q, want %q", lines, got, want)
	}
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
	copy(now, s.images[name])
	copy(now[off:], p)
	s.images[name], s.Volumes[name] = now, sha256Of(now)
}

func (s *stored) dialClient() *atoll.Client {
	s.t.Helper()
	c, err := atoll.Dial(s.t.Context(), atoll.Options{Server: s.socket()})
	must(s.t, err)
	return c
}

func (s *stored) readVolume(name string) []byte {
	s.t.Helper()
	if !s.inProcess {
		return []byte(s.atoll("volume", "export", name, "-"))
	}
	c := s.dialClient()
	defer c.Close()
	v, err := c.Open(s.t.Context(), name)
	must(s.t, err)
	p := make([]byte, v.Size())
	_, err = v.ReadAt(p, 0)
	must(s.t, errors.Join(err, v.Close()))
	return p
}

func (s *stored) readFile(path string) []byte {
	s.t.Helper()
	if !s.inProcess {
		return []byte(s.atoll("fs", "cat", path))
	}
	c := s.dialClient()
	defer c.Close()
	name, file, _ := strings.Cut(path, ":/")
	p, err := c.Files(s.t.Context(), name).ReadFile(file)
	must(s.t, err)
	return p
}

func (s *stored) writeFile(path string, p []byte) {
	s.t.Helper()
	local := filepath.Join(s.dir, "upload")
	if err := os.WriteFile(local, p, 0o644); err != nil {
		s.t.Fatal(err)
	}
	s.atoll("cp", local, path)
	s.Files[path] = sha256Of(p)
}

// fill makes users and media of every kind.
func (s *stored) fill() {
	if r := command(s.t, s.env, alicePassword+"\n", s.program, "user", "add", "alice", "--strict", "--server", s.socket()); r.code != 0 {
		s.t.Fatal(r.err)
	}
	s.create("alice/disk", "1M", "--owner", "alice")
	s.fillVolumes()
	s.fillFiles()
	s.fillDatabases()
	if s.buckets != nil {
		s.buckets.fill()
	}
}

func (s *stored) fillVolumes() {
	s.create("disk", fmt.Sprint(8*s.unit>>10, "K"))
	s.writeVolume("disk", 0, s.generate(1, 3*s.unit))
	s.atoll("snapshot", "disk", "--name", "one")
	s.atoll("clone", "disk@one", "disk-clone")
	s.Volumes["disk@one"], s.images["disk-clone"] = s.Volumes["disk"], s.images["disk"]
	s.writeVolume("disk-clone", s.unit, s.generate(2, s.unit))

	s.create("coded", fmt.Sprint(s.codedUnits*s.unit>>10, "K"), "--redundancy", "ec=2+1")
	s.writeVolume("coded", 0, s.generate(3, s.codedUnits*s.unit))
	eventually(s.t, "the volume is erasure coded", func() bool {
		var v struct{ CodedBytes int64 }
		s.ask(&v, "volume", "info", "coded")
		return v.CodedBytes > 0
	})

	s.create("trashed", "1M")
	s.writeVolume("trashed", 4096, s.generate(4, 8192))
	s.atoll("volume", "rm", "trashed", "--yes")
}

func (s *stored) fillFiles() {
	s.atoll("fs", "create", "files")
	s.writeFile("files:/large", s.generate(5, 5*s.unit+17))
	s.writeFile("files:/small", []byte("first"))
	s.atoll("snapshot", "files", "--name", "one")
	s.atoll("clone", "files@one", "files-clone")
	for _, name := range []string{"files@one", "files-clone"} {
		s.Files[name+":/large"], s.Files[name+":/small"] = s.Files["files:/large"], s.Files["files:/small"]
	}
	s.writeFile("files-clone:/small", []byte("the clone's"))
}

func (s *stored) fillDatabases() {
	s.redis("SET text first\nSETRANGE long 200000 end\nRPUSH list a b c\nHSET hash f v\nSADD set m\n" +
		"ZADD zset 1.5 m\nXADD stream 1-1 f v\nSET expiring v EXAT 9999999999")
	s.atoll("snapshot", "db0", "--name", "one")
	s.atoll("clone", "db0@one", "db-clone")
	for _, name := range []string{"db0", "db0@one", "db-clone"} {
		s.Replies["SELECT "+name+"\nGETRANGE long 200000 -1\nLRANGE list 0 -1\nHGETALL hash\nSMEMBERS set\n"+
			"ZSCORE zset m\nXRANGE stream - +\nEXPIRETIME expiring"] = "OK end a b c f v m 1.5 1-1 f v 9999999999"
	}
	s.Replies["SELECT db0@one\nGET text"] = "OK first"
}

// change writes to a medium of each kind, so that its log has a tail to replay.
func (s *stored) change(round byte) {
	text := fmt.Sprint("round", round)
	s.writeVolume("disk", int(round)*s.unit, s.generate(10+round, 64<<10))
	s.writeVolume("coded", int(round)*s.unit, s.generate(20+round, 64<<10))
	s.writeFile("files:/"+text, s.generate(30+round, 100<<10))
	s.writeKeys("SET text "+text, "OK")
	s.Replies["GET text"] = text
	if s.buckets != nil {
		s.buckets.put("2026/"+text, s.generate(40+round, 100<<10))
	}
}

// finishPending restores the volume that fill has left in the trash, and completes its upload.
func (s *stored) finishPending() {
	s.atoll("trash", "restore", "trashed")
	if s.buckets != nil {
		s.buckets.completeUpload()
	}
}

// expireField uses a feature that the first release's format level lacks.
func (s *stored) expireField() {
	s.t.Helper()
	s.writeKeys("HSETEX timed EXAT 9999999999 FIELDS 1 f v", "1")
	s.Replies["HEXPIRETIME timed FIELDS 1 f"] = "9999999999"
}

// verifyContents reads every volume, file and key.
func (s *stored) verifyContents(when string) {
	s.t.Helper()
	for name, want := range s.Volumes {
		got := s.readVolume(name)
		s.images[name] = got
		if sha256Of(got) != want {
			s.t.Errorf("%s: volume %s differs", when, name)
		}
	}
	for path, want := range s.Files {
		if sha256Of(s.readFile(path)) != want {
			s.t.Errorf("%s: file %s differs", when, path)
		}
	}
	for lines, want := range s.Replies {
		if got := s.redis(lines); got != want {
			s.t.Errorf("%s: %q gives %q, want %q", when, lines, got, want)
		}
	}
}

// verify checks the contents, the logins and the consistency of all media.
func (s *stored) verify(when string) {
	s.t.Helper()
	s.verifyContents(when)
	for _, c := range []struct {
		password, volume string
		allowed          bool
	}{{alicePassword, "alice/disk", true}, {"a guess", "alice/disk", false}, {alicePassword, "disk", false}} {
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
