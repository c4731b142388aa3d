package e2e_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var (
	// shellBlock matches a block of commands; one marked "sh root" is for root only.
	shellBlock = regexp.MustCompile("(?ms)^```sh( root)?\n(.*?)^```$")
	// printing matches a command whose comment states its output.
	printing = regexp.MustCompile(`(?m)^(.*?) +# prints: (.*)$`)
)

// prelude stands in for the person who follows a page. The binary is built already,
// TestDemoTour covers "make demo", and this is "make test". The server gets a
// terminal of its own, and the reader goes on once it answers.
const prelude = `set -euo pipefail
make() { if [ "$1" = build ]; then mkdir bin; ln -s "$PROGRAM" bin/atoll; fi; }
second_terminal() {
	"$@" >"$HOME/server.log" 2>&1 &
	server=$!
	trap 'kill $server; wait $server' EXIT
	until atoll status >/dev/null 2>&1; do kill -0 $server; sleep 0.1; done
}
prints() { [ "$(cat)" = "$1" ]; }
set -x
`

// The commands of the README and the quick start work as they are written, for
// root and for a plain user.
func TestManual(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"README.md", "docs/start/quickstart.md"} {
		for _, who := range []string{"root", "user"} {
			t.Run(filepath.Base(page)+"/"+who, func(t *testing.T) {
				t.Parallel()
				followPage(t, page, who == "root")
			})
		}
	}
}

func followPage(t *testing.T, page string, root bool) {
	tiertest.Cluster(t)
	need(t, "bash", "redis-cli", "nbdcopy", "fusermount3")
	if root {
		needRoot(t)
		need(t, "mkfs.ext4")
	} else if st, err := os.Stat("/dev/fuse"); page != "README.md" && (err != nil || st.Mode().Perm()&0o006 != 0o006) {
		t.Skip("plain users cannot open /dev/fuse here")
	}
	home, port := tempDir(t), freePorts(t, 5)
	program := filepath.Join(home, "program", "atoll") // A plain user can run the program from here.
	run(t, "install", "-D", atollPath, program)
	env := environ(home, "PROGRAM="+program, "ATOLL_CONFIG="+os.DevNull, "ATOLL_SPARE=0",
		fmt.Sprint("ATOLL_LISTEN=127.0.0.1:", port), fmt.Sprint("ATOLL_NBD=127.0.0.1:", port+3), fmt.Sprint("ATOLL_REDIS=127.0.0.1:", port+4))
	if page != "README.md" { // The README sets the PATH itself.
		env = append(env, "PATH="+filepath.Dir(program)+":"+os.Getenv("PATH"))
	}
	attr := &syscall.SysProcAttr{Setpgid: true}
	switch {
	case root: // The defaults of root are not below its home.
		env = append(env, "ATOLL_DATA="+home+"/data-dir", "ATOLL_RUNTIME_DIR="+home+"/run")
	case os.Getuid() == 0:
		const nobody = 65534
		run(t, "chown", "-R", fmt.Sprint(nobody, ":", nobody), home)
		attr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", prelude+pageScript(t, page, root, port+4))
	cmd.Dir, cmd.Env, cmd.SysProcAttr, cmd.WaitDelay = home, env, attr, 5*time.Second
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if out, err := cmd.CombinedOutput(); err != nil {
		log, _ := os.ReadFile(filepath.Join(home, "server.log"))
		t.Errorf("%v\n%s\nlog of the server:\n%s", err, out, log)
		// The page did not get as far as undoing these.
		command(t, env, "", "fusermount3", "-uz", filepath.Join(home, "mnt"))
		if root {
			command(t, env, "", program, "volume", "detach", "data")
		}
	}
}

// pageScript joins the shell blocks of a page, with the test's port for Redis.
func pageScript(t *testing.T, page string, root bool, redisPort int) string {
	text, err := os.ReadFile(filepath.Join("..", page))
	if err != nil {
		t.Fatal(err)
	}
	script := ""
	for _, m := range shellBlock.FindAllStringSubmatch(string(text), -1) {
		switch block := m[2]; {
		case block == "atoll server\n":
			script += "second_terminal " + block
		case root || m[1] == "":
			script += printing.ReplaceAllString(block, "$1 | prints '$2'")
		}
	}
	if !strings.Contains(script, "second_terminal") || !strings.Contains(script, "| prints") {
		t.Fatalf("%s starts no server, or states no output:\n%s", page, script)
	}
	return strings.ReplaceAll(script, "-p 6380", "-p "+strconv.Itoa(redisPort))
}
