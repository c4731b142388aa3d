package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	fileSystem = "files"
	filesEach  = 4
	fileBlocks = 40 // A file has at most this many blocks.
)

// addFiles mounts one file system at two servers.
func (l *Load) addFiles(ctx context.Context, seed uint64) error {
	if _, err := l.c.Servers[0].Atoll(ctx, "fs", "create", fileSystem); err != nil {
		return err
	}
	servers := []*Server{l.c.Servers[0], l.c.Servers[3]}
	for _, s := range servers {
		if err := os.Mkdir(s.mountPoint(), 0o700); err != nil {
			return err
		}
		if _, err := s.Atoll(ctx, "mount", fileSystem, s.mountPoint()); err != nil {
			return err
		}
	}
	if _, err := sqlite(ctx, servers[0], ledgerSchema); err != nil {
		return err
	}
	for i, s := range servers {
		if _, err := shell(ctx, s.mountPoint(), nil, `mkdir "$1" && sync .`, s.Name); err != nil {
			return err
		}
		f := &fileClient{at: s, other: servers[1-i], seed: seed, rng: rand.New(rand.NewPCG(seed, uint64(i)))}
		l.add("fsync and rename", s, 150*time.Millisecond, f)
		l.add("SQLite", s, 200*time.Millisecond, &sqliteClient{at: s, id: i})
	}
	return nil
}

func (s *Server) mountPoint() string { return filepath.Join(s.Dir, "mnt") }

// program runs a command and returns its output. Mounts are used only by child
// processes: a descriptor of this process on the mount of a stopped server would
// block every command that it starts, since exec closes descriptors.
func program(ctx context.Context, stdin []byte, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = bytes.NewReader(stdin), &stderr
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return out, nil
}

// shell runs a script in a directory. The working directory ties the whole
// script to one mount, as an open directory ties a program.
func shell(ctx context.Context, dir string, stdin []byte, script string, args ...string) ([]byte, error) {
	return program(ctx, stdin, "bash", append([]string{"-c", `cd "$0" || exit; ` + script, dir}, args...)...)
}

// fileClient replaces files the safe way on one mount, and reads them on both.
type fileClient struct {
	at, other *Server
	seed      uint64
	rng       *rand.Rand
	stamp     uint64
	files     [filesEach]cell // A stamp of 0 means that the file is absent.
}

func (f *fileClient) disconnect() {}

// content returns what a file holds after the replacement with that stamp.
func (f *fileClient) content(stamp uint64) []byte {
	p := make([]byte, (1+stamp%fileBlocks)*blockBytes)
	for i := range len(p) / blockBytes {
		fillStamp(p[i*blockBytes:(i+1)*blockBytes], f.seed, i, stamp)
	}
	return p
}

func (f *fileClient) step(ctx context.Context) error {
	const replace = `rm -f new.* && dd of="$1" bs=64k conv=fsync status=none && echo synced && mv "$1" "$2" && sync .`
	i := f.rng.IntN(filesEach)
	f.stamp++
	out, err := shell(ctx, filepath.Join(f.at.mountPoint(), f.at.Name), f.content(f.stamp), replace, fmt.Sprint("new.", f.stamp), strconv.Itoa(i))
	if err != nil {
		if len(out) > 0 {
			f.files[i].unknown = append(f.files[i].unknown, f.stamp)
		}
		return errors.Join(err, f.read(ctx, f.at, i))
	}
	f.files[i].durable = f.stamp
	return f.read(ctx, f.other, f.rng.IntN(filesEach))
}

func (f *fileClient) verify(ctx context.Context) error {
	for i := range filesEach {
		if err := errors.Join(f.read(ctx, f.at, i), f.read(ctx, f.other, i)); err != nil {
			return err
		}
	}
	return nil
}

// read checks one file, if its mount works before and after. The registers check what a mount
// answers while it does not.
func (f *fileClient) read(ctx context.Context, through *Server, i int) error {
	const script = `up() { { sync . && stat -f .; } &>/dev/null || { echo "mount is down" >&2; exit 1; }; }; up; cat "$1"; status=$?; up; exit $status`
	path := filepath.Join(through.mountPoint(), f.at.Name, strconv.Itoa(i))
	p, err := shell(ctx, filepath.Dir(path), nil, script, strconv.Itoa(i))
	var stamp uint64
	switch {
	case err != nil && strings.Contains(err.Error(), "mount is down"):
		return err
	case err != nil && strings.Contains(err.Error(), "cat: "+strconv.Itoa(i)+": No such file"):
	case err != nil:
		return err
	case len(p) < blockBytes:
		return wrongf("%s has %d bytes", path, len(p))
	default:
		if stamp, err = readStamp(p[:blockBytes], f.seed, 0); err != nil || !bytes.Equal(p, f.content(stamp)) {
			return wrongf("%s has %d bytes that were never written to it together (stamp %d, %v)", path, len(p), stamp, err)
		}
	}
	if err := f.files[i].saw(stamp); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// ledgerSchema has 64 accounts that sum to zero, and a count of each client's
// transactions.
const ledgerSchema = `
CREATE TABLE accounts(id INTEGER PRIMARY KEY, balance INTEGER, padding BLOB);
CREATE TABLE counts(client INTEGER PRIMARY KEY, n INTEGER);
WITH RECURSIVE ids(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM ids WHERE i < 63)
  INSERT INTO accounts SELECT i, 0, randomblob(3000) FROM ids;
INSERT INTO counts VALUES (0, 0), (1, 0);`

// sqlite runs statements on the one database that both mounts share.
func sqlite(ctx context.Context, at *Server, statements string) (string, error) {
	const settings = ".timeout 5000\n.output /dev/null\nPRAGMA journal_mode=TRUNCATE;\nPRAGMA synchronous=FULL;\n.output\n"
	out, err := program(ctx, []byte(settings+statements), "sqlite3", "-bail", "-batch", filepath.Join(at.mountPoint(), "ledger.db"))
	return strings.TrimSpace(string(out)), err
}

// sqliteClient moves amounts between accounts, taking turns with the other mount
// by SQLite's file locks.
type sqliteClient struct {
	at    *Server
	id    int
	model counter
}

func (s *sqliteClient) disconnect() {}

func (s *sqliteClient) totals() string {
	return fmt.Sprintf("SELECT n, (SELECT sum(balance) FROM accounts), (SELECT count(*) FROM accounts) FROM counts WHERE client = %d;\n", s.id)
}

func (s *sqliteClient) step(ctx context.Context) error {
	n := s.model.value
	out, err := sqlite(ctx, s.at, fmt.Sprintf(`BEGIN IMMEDIATE;
UPDATE accounts SET balance = balance - 1, padding = randomblob(3000) WHERE id = %d;
UPDATE accounts SET balance = balance + 1 WHERE id = %d;
UPDATE counts SET n = n + 1 WHERE client = %d;
%sCOMMIT;`, n%64, (7*n+13)%64, s.id, s.totals()))
	if err != nil {
		if out != "" { // The transaction got as far as COMMIT.
			s.model.unknown++
		}
		return err
	}
	return s.saw(out, 1)
}

func (s *sqliteClient) verify(ctx context.Context) error {
	out, err := sqlite(ctx, s.at, s.totals()+"PRAGMA integrity_check;")
	if err != nil {
		return err
	}
	totals, integrity, _ := strings.Cut(out, "\n")
	if integrity != "ok" {
		return wrongf("integrity_check says %s", integrity)
	}
	return s.saw(totals, 0)
}

func (s *sqliteClient) saw(totals string, acknowledged int64) error {
	var n, sum, accounts int64
	if _, err := fmt.Sscanf(totals, "%d|%d|%d", &n, &sum, &accounts); err != nil || sum != 0 || accounts != 64 {
		return wrongf("count, sum and accounts are %q, want N|0|64", totals)
	}
	return s.model.saw(n, acknowledged)
}
