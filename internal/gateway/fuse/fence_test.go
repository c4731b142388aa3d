package fuse

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// A transaction of SQLite that began on a mount that was then replaced fails, and undoes
// nothing that others committed meanwhile. After reopening, the same process works again.
func TestLostLockUndoesNothing(t *testing.T) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("sqlite3 is not installed")
	}
	for name, mount := range map[string]func(*testing.T, *fs.FS, string) *Mount{"at the primary": replaceLocal, "remote": replaceRemote} {
		t.Run(name, func(t *testing.T) {
			f, err := fs.Open(t.Context(), newVolume(t).Volume, fs.Options{})
			no(t, err)
			t.Cleanup(func() { no(t, f.Close(context.Background())) })
			dir := t.TempDir()
			m := mount(t, f, dir)
			defer func() { no(t, m.Abort()) }()
			db := filepath.Join(dir, "db")
			sql := func(statements string) string {
				t.Helper()
				out, err := exec.Command("sqlite3", "-cmd", ".timeout 60000", db, statements).CombinedOutput()
				if err != nil {
					t.Fatalf("%s: %v: %s", statements, err, out)
				}
				return strings.TrimSpace(string(out))
			}
			sql("CREATE TABLE t(n); INSERT INTO t VALUES (1)")

			slow := exec.CommandContext(t.Context(), "sqlite3", "-batch", "-cmd", ".timeout 60000", db)
			in, err := slow.StdinPipe()
			no(t, err)
			out, err := slow.StdoutPipe()
			no(t, err)
			no(t, slow.Start())
			defer func() { _, _ = in.Close(), slow.Wait() }() // SQLite exits with an error for the failed statements.
			lines := bufio.NewScanner(out)
			send := func(statements string) {
				fmt.Fprintf(in, "%s\n.print done\n", statements)
				for lines.Scan() && lines.Text() != "done" {
				}
			}
			send("BEGIN IMMEDIATE; SELECT n FROM t;")

			for range 2 {
				no(t, m.Cut())
				m = mount(t, f, dir)
			}
			sql("UPDATE t SET n = 2")
			send("UPDATE t SET n = n + 10;\nCOMMIT;")
			if n := sql("SELECT n FROM t"); n != "2" {
				t.Fatalf("n is %s after 2 was committed", n)
			}
			send("SELECT writefile('" + db + ".other', 'x');")
			if _, err := os.Stat(db + ".other"); err == nil {
				t.Fatal("the process made a file while it believed that it had its lock")
			}
			send(".open " + db + "\nUPDATE t SET n = n + 1;")
			if n := sql("SELECT n FROM t"); n != "3" {
				t.Fatalf("n is %s after the process reopened the database and added 1 to 2", n)
			}
		})
	}
}

func replaceLocal(t *testing.T, f *fs.FS, dir string) *Mount {
	m, err := Replace(dir, Options{}, func(dir string, o Options) (*Mount, error) { return New(f, dir, o) })
	no(t, err)
	return m
}

func replaceRemote(t *testing.T, f *fs.FS, dir string) *Mount {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	no(t, err)
	defer l.Close()
	a, err := net.Dial("tcp", l.Addr().String())
	no(t, err)
	b, err := l.Accept()
	no(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = Serve(ctx, f, b, Options{}) }) // Serve ends with the mount.
	t.Cleanup(func() { cancel(); wg.Wait() })
	m, err := Relay(a, dir, Options{Name: "remote"})
	no(t, err)
	return m
}
