package e2e_test

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
)

// writeRDB writes a file of strings with random names and contents.
func writeRDB(out io.Writer, keys, size int) error {
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, size)
	w := rdb.NewWriter(out)
	w.Begin()
	for range keys {
		_, _ = random.Read(value) // Read never fails.
		w.Key(fmt.Appendf(nil, "key:%016x", random.Uint64()), rdb.String, 0)
		w.String(value)
	}
	return w.End()
}

func randomRDB(t *testing.T, keys, size int) []byte {
	var file bytes.Buffer
	if err := writeRDB(&file, keys, size); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// redisServer is a server with a Redis port.
type redisServer struct {
	*server
	redisPort string
}

func newRedisServer(t *testing.T, args ...string) redisServer {
	port := strconv.Itoa(freePorts(t, 1))
	return redisServer{newServer(t, append(args, "--redis", "127.0.0.1:"+port, "--nbd", "none")...), port}
}

func (s redisServer) client() *rdbtest.Client { return rdbtest.Dial(s.t, "127.0.0.1:"+s.redisPort) }

// importing runs "db import -" with a file on standard input.
func (s redisServer) importing(file []byte, args ...string) result {
	s.t.Helper()
	return command(s.t, s.env, string(file), s.program, append([]string{"db", "import", "-", "--server", s.socket()}, args...)...)
}

func failsWith(t *testing.T, r result, want string) {
	t.Helper()
	if r.code == 0 || !strings.Contains(r.err, want) {
		t.Errorf("exit code %d, want a failure with %q:\n%s%s", r.code, want, r.out, r.err)
	}
}

// Redis and Valkey store the expiry of hash fields differently, so an export is for one of them.
func TestExportOfExpiringFields(t *testing.T) {
	t.Parallel()
	s := newRedisServer(t)
	s.start()
	s.client().Must("HSETEX", "h", "EXAT", "9999999999", "FIELDS", "1", "f", "v")
	for header, flag := range map[string]string{"REDIS0012": "--valkey=false", "VALKEY080": "--valkey"} {
		if file := s.atoll("db", "export", "db0", "-", flag); !strings.HasPrefix(file, header) {
			t.Errorf("with %s the export is %q", flag, file)
		}
	}
}

// Data moves in and out through a server that is not the primary, for users with permission.
func TestDatabaseTransfers(t *testing.T) {
	t.Parallel()
	program := rdbtest.Redis(t)
	source := rdbtest.Start(t, program, nil, "--appendonly", "yes", "--appendfsync", "always")
	source.Run("SET greeting hello\nRPUSH list a b\nXADD events 1-1 a b")
	source.Must("FUNCTION", "LOAD", rdbtest.Library)
	primary, other := newRedisServer(t), newRedisServer(t, "--roles", "gateway")
	primary.start()
	local := primary.client()
	local.Run("SET old 1\nSELECT 1\nDEL nothing\nSELECT 0") // This opens both databases here before the other server joins.
	other.args = append(other.args, "--join", primary.api(), "--token", strings.TrimSpace(primary.atoll("token", "create", "-q")))
	other.start()
	remote := other.client()
	same := func(file []byte) {
		t.Helper()
		rdbtest.Same(t, source, rdbtest.Start(t, program, file))
	}

	dir := filepath.Join(source.Dir, "appendonlydir")
	failsWith(t, other.try("db", "import", dir, "db0"), "--overwrite")
	if out := other.atoll("db", "import", dir, "db0", "--overwrite"); !strings.Contains(out, "3 keys and 1 library") {
		t.Error(out)
	}
	local.Want("42", "FCALL", "answer", "0")
	other.atoll("snapshot", "db0")
	same([]byte(other.atoll("db", "export", "db0", "-")))
	path := filepath.Join(other.dir, "fetched.rdb")
	run(t, "redis-cli", "-h", "127.0.0.1", "-p", other.redisPort, "--rdb", path)
	fetched, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	same(fetched)
	remote.Want("OK", "MIGRATE", "127.0.0.1", source.Port, "greeting", "9", "60000")
	local.Want("0", "EXISTS", "greeting")
	source.Run("SELECT 9\nRENAME greeting arrived\nFLUSHDB\nSELECT 0")
	same([]byte(other.atoll("db", "export", "db0@last", "-")))

	remote.Run("SELECT 1\nREPLICAOF 127.0.0.1 " + source.Port + " DB 0")
	eventually(t, "the database follows", func() bool { return strings.Contains(remote.Must("ROLE"), " connected ") })
	source.Run("SET greeting followed")
	source.Want("1", "WAIT", "1", "100000")
	remote.Want("followed", "GET", "greeting")
	remote.Want("-READONLY", "DEL", "greeting")
	remote.Run("REPLICAOF NO ONE\nDEL greeting")

	if r := command(t, other.env, "secret\n", atollPath, "user", "add", "alice", "--server", other.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	other.env = append(other.env, "ATOLL_USER=alice", "ATOLL_PASSWORD=secret")
	failsWith(t, other.try("db", "export", "db0", "-"), "permission denied")
	failsWith(t, other.try("db", "export", "db0@last", "-"), "permission denied")
	failsWith(t, other.importing(fetched, "db0", "--overwrite"), "permission denied")
	if r := other.importing(fetched, "alice/db0"); r.code != 0 {
		t.Error(r.err)
	}
}

// However an import ends early, the database is as it was.
func TestDatabaseImportIsAllOrNothing(t *testing.T) {
	t.Parallel()
	s := newRedisServer(t, "--disk-limit", "96M")
	s.start()
	s.client().Run("SET old 1")
	unchanged := func() {
		t.Helper()
		c := s.client()
		eventually(t, "the import has ended", func() bool { return !strings.HasPrefix(c.Text("DBSIZE"), "-") })
		c.Want("[old]", "KEYS", "*")
		eventually(t, "the database takes writes", func() bool { return c.Text("SET", "old", "1") == "OK" })
	}
	file := randomRDB(t, 2000, 5000)
	// begin returns when most of the file has passed the buffers between here and the database.
	begin := func() *exec.Cmd {
		t.Helper()
		cmd := exec.Command(atollPath, "db", "import", "-", "db0", "--overwrite", "--server", s.socket())
		cmd.Env = s.env
		in, err := cmd.StdinPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err == nil {
			_, err = in.Write(file[:len(file)-1])
		}
		if err != nil {
			t.Fatal(err)
		}
		return cmd
	}

	failsWith(t, s.importing(file[:100_000], "db0", "--overwrite"), "stdin: offset 100000")
	unchanged()
	failsWith(t, s.importing(file[:100_000], "fresh"), "truncated")
	failsWith(t, s.importing(nil, "db0", "--overwrite"), "empty")
	if list := s.atoll("db", "ls"); strings.Contains(list, "fresh") {
		t.Errorf("a failed import has left its database:\n%s", list)
	}
	unchanged()

	cmd := begin()
	s.client().Want("-TRYAGAIN", "DBSIZE")
	failsWith(t, s.try("snapshot", "db0"), "import in progress")
	if err := cmd.Process.Signal(syscall.SIGINT); err != nil || cmd.Wait() == nil {
		t.Errorf("an interrupted import has succeeded: %v", err)
	}
	unchanged()

	cmd = begin()
	s.kill()
	_, _ = cmd.Process.Kill(), cmd.Wait()
	s.start()
	unchanged()

	if rounds(0, 1) > 0 { // The refusal comes after a wait for reclaim.
		failsWith(t, s.importing(randomRDB(t, 20_000, 5000), "db0", "--overwrite"), "no space")
		unchanged()
	}
	if r := s.importing(randomRDB(t, 100, 100), "db0", "--overwrite"); r.code != 0 {
		t.Fatal(r.err)
	}
	if rounds(0, 1) > 0 {
		s.kill()
		s.start()
	}
	s.client().Want("100", "DBSIZE")
	s.atoll("db", "check", "db0")
}
