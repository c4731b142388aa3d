package manual

import (
	"bufio"
	"context"
	_ "embed"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var program = flag.String("program", os.Getenv("ATOLL_BINARY"), "run this atoll instead of building one")

var makesMachines = regexp.MustCompile(`<!-- run: (cluster|.* machine) `)

//go:embed testdata/functions.sh
var functions []byte

// prelude makes an empty machine. It first drops its copies of other tests' mounts, which would
// keep their devices busy.
const prelude = `set -eo pipefail
mount --make-rprivate /
mount -t proc proc /proc
for dir in $(awk -v tmp="$(dirname "$WORK")/" 'index($2, tmp) == 1 { print $2 }' /proc/mounts | tac); do umount -lc "$dir" || true; done
ip link set lo up
hostname h1
mkdir "$WORK/etc" "$WORK/overlay"
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$WORK/etc,workdir=$WORK/overlay" /etc 2>/dev/null ||
	{ cp -a /etc/. "$WORK/etc" && mount --bind "$WORK/etc" /etc; }
rm -rf /etc/atoll /etc/hosts
echo '127.0.0.1 localhost h1' >/etc/hosts
own_directories first
cd /root
mkdir "$WORK"/{bin,machines,servers}
ln -s "$PROGRAMS/atoll" "$WORK/bin"
printf '#!/bin/bash\nsystemctl "$@"\n' | install /dev/stdin "$WORK/bin/systemctl" # "atoll setup" calls it.
set +e
exec 3>&1 4>&2
`

// The examples of every page work, and print what the page shows. So do the procedures of the admin pages,
// and their clusters then survive a restart of all servers.
func TestExamples(t *testing.T) {
	tiertest.Extended(t)
	if os.Getuid() != 0 {
		t.Skip("namespaces need root")
	}
	if regexp.MustCompile(`^/(var/(lib|log|cache)|run|mnt|srv|root)\b`).MatchString(os.TempDir()) {
		t.Setenv("TMPDIR", "/tmp") // The prelude hides those directories.
	}
	bin := t.TempDir()
	if *program == "" {
		must(t, rigtest.Build(bin+"/atoll", rigtest.MainPackage))
	} else {
		must(t, exec.Command("cp", *program, bin+"/atoll").Run())
	}
	pages, _ := filepath.Glob("../../docs/*/*.md")
	if len(pages) == 0 {
		t.Fatal("the manual has no pages")
	}
	// Pages with several machines mostly wait, but too many servers at once starve each other's leases.
	single, several := make(chan struct{}, 1), make(chan struct{}, 2)
	var all sync.WaitGroup
	defer all.Wait()
	for _, name := range pages {
		text, err := os.ReadFile(name)
		must(t, err)
		admin := filepath.Base(filepath.Dir(name)) == "admin"
		steps := parse(string(text), admin).steps
		if len(steps) == 0 {
			continue
		}
		if admin {
			steps = append(steps, step{line: strings.Count(string(text), "\n"), command: "restart_all"})
		}
		slots := single
		if makesMachines.Match(text) {
			slots = several
		}
		all.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			t.Run(filepath.Base(name), func(t *testing.T) {
				tiertest.Cluster(t)
				sh := startShell(t, bin)
				sh.provide(t, string(text))
				for _, s := range steps {
					sh.check(t, s)
				}
			})
		})
	}
}

// provide copies the rarer programs that a page uses out of the cache, which its machine does not see.
func (sh *shell) provide(t *testing.T, page string) {
	copyAs := func(name, path string) { must(t, exec.Command("cp", path, sh.dir+"/programs/"+name).Run()) }
	must(t, os.Mkdir(sh.dir+"/programs", 0o700))
	if strings.Contains(page, "atoll-released") {
		path, err := exec.Command("bash", "../../scripts/release.sh").Output()
		if err != nil {
			t.Skipf("the last release cannot be built: %v", err)
		}
		copyAs("atoll-released", strings.TrimSpace(string(path)))
	}
	if strings.Contains(page, "old_minio") {
		cache, _ := os.UserCacheDir()
		for _, name := range []string{"minio", "mc"} {
			path, err := exec.LookPath(cache + "/atoll/tools/" + name + "/bin/" + name)
			if err != nil && name == "minio" { // The mc on the PATH may be Midnight Commander.
				path, err = exec.LookPath(name)
			}
			if err != nil {
				t.Skipf("%s is not installed", name)
			}
			copyAs(name, path)
		}
	}
	if strings.Contains(page, "empty_etcd") {
		cache, _ := os.UserCacheDir()
		for _, name := range []string{"etcd", "etcdctl"} {
			if path, err := exec.LookPath(cache + "/atoll/tools/etcd/bin/" + name); err == nil {
				copyAs(name, path)
			} else if _, err := exec.LookPath(name); err != nil {
				t.Skipf("%s is not installed", name)
			}
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell is process 1 of its namespaces, so no process or mount outlasts it.
type shell struct {
	dir      string
	commands io.Writer
	codes    *bufio.Scanner
	words    []string // words alternates the page's placeholders and their values.
}

func startShell(t *testing.T, bin string) *shell {
	dir, err := os.MkdirTemp("", "manual-")
	must(t, err)
	must(t, os.WriteFile(dir+"/functions.sh", functions, 0o600))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	cmd := exec.CommandContext(ctx, "bash")
	cmd.Env = []string{
		"PATH=" + dir + "/bin:" + dir + "/programs:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "USER=root", "LC_ALL=C.UTF-8", "TZ=UTC", "ATOLL_SPARE=0",
		"WORK=" + dir, "PROGRAMS=" + bin, "BASH_ENV=" + dir + "/functions.sh",
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS}
	cmd.Stderr = t.Output()
	commands, err := cmd.StdinPipe()
	must(t, err)
	codes, err := cmd.StdoutPipe()
	must(t, err)
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // The shell was killed.
		logs, _ := filepath.Glob(dir + "/server-*.log")
		for _, name := range logs {
			if text, _ := os.ReadFile(name); t.Failed() {
				fmt.Fprintf(t.Output(), "end of %s:\n%s", filepath.Base(name), text[max(0, len(text)-2000):])
			}
		}
		must(t, os.RemoveAll(dir))
	})
	if err := cmd.Start(); err != nil {
		t.Skipf("no namespaces here: %v", err)
	}
	_, err = io.WriteString(commands, prelude)
	must(t, err)
	return &shell{dir: dir, commands: commands, codes: bufio.NewScanner(codes)}
}

// run returns what a command printed, and its exit code.
func (sh *shell) run(t *testing.T, s step) (output string, code int) {
	fill := strings.NewReplacer(sh.words...).Replace
	stdin, stderr := os.DevNull, 1
	if s.stdin != "" {
		stdin = sh.dir + "/in"
		must(t, os.WriteFile(stdin, []byte(fill(s.stdin)), 0o600))
	}
	if s.defines != "" {
		stderr = 4
	}
	_, err := fmt.Fprintf(sh.commands, "rm -f \"$WORK/out\"; { %s\n} <%s >\"$WORK/out\" 2>&%d 3>&- 4>&-; echo $? >&3\n", fill(s.command), stdin, stderr)
	ended := err == nil && sh.codes.Scan()
	text, _ := os.ReadFile(sh.dir + "/out")
	if !ended {
		t.Fatalf("line %d: %s\ndid not end, or ended the shell:\n%s", s.line, s.command, text)
	}
	code, err = strconv.Atoi(sh.codes.Text())
	must(t, err)
	return string(text), code
}

// check runs a command, and compares its result with the page.
func (sh *shell) check(t *testing.T, s step) {
	for began := time.Now(); ; time.Sleep(300 * time.Millisecond) {
		output, code := sh.run(t, s)
		missing, ok := firstMissing(s.output, output), code == s.exit || s.exit == anyFailure && code != 0
		if (!ok || missing != "") && s.retry && time.Since(began) < 90*time.Second {
			continue
		}
		t.Logf("(%.1f s) $ %s\n%s", time.Since(began).Seconds(), s.command, output)
		if !ok {
			t.Fatalf("line %d: the command exits with %d", s.line, code)
		}
		if missing != "" {
			t.Errorf("line %d: the output lacks %q", s.line, missing)
		}
		if s.defines != "" { // The latest value of a word comes first, and so counts.
			sh.words = append([]string{s.defines, strings.TrimSpace(output)}, sh.words...)
		}
		return
	}
}
