package dist_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

const module = "github.com/atollstore/atoll"

// freeAddresses returns addresses on loopback for a server's API and NBD.
func freeAddresses(t *testing.T) (api, nbd string) {
	t.Helper()
	port, err := hosttest.Ports(4)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", port+3)
}

// startServer runs the archive's binary as a server, and returns its API's address and socket.
func startServer(t *testing.T) (addr, socket string) {
	t.Helper()
	program, data := unpackArchive(t), t.TempDir()
	addr, nbd := freeAddresses(t)
	cmd := exec.Command(program, "server", "--config", os.DevNull, "--data", data, "--listen", addr, "--nbd", nbd, "--redis", "none", "--spare", "0", "--log-level", "error")
	cmd.Env, cmd.Stderr = []string{"ATOLL_RUNTIME_DIR=" + t.TempDir()}, t.Output()
	server, err := rig.Launch(t.Context(), cmd, t.TempDir()+"/notify")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Kill)
	return addr, "unix:" + data + "/api.sock"
}

func TestWheel(t *testing.T) {
	wheel, dir := artefact(t, "curvefs-*.whl"), t.TempDir()
	addr, _ := startServer(t)
	run(t, "python3", "-m", "venv", dir+"/env")
	run(t, dir+"/env/bin/pip", "install", "--disable-pip-version-check", "--no-index", wheel)
	writeFile(t, dir+"/client.conf", "mds.listen.addr="+addr+"\n")
	contains(t, runIn(t, dir, nil, dir+"/env/bin/python", "-I", "-c", `
import curvefs
cbd, user = curvefs.CBDClient(), curvefs.UserInfo_t()
user.owner = "alice"
assert cbd.Init("client.conf") == 0 and cbd.Create("/disk", user, 10 << 30) == 0, cbd.last_error
fd = cbd.Open("/disk", user)
assert cbd.Write(fd, "kept" * 1024, 4096, 4096) == 4096, cbd.last_error
print(curvefs.__file__, cbd.Read(fd, "", 4096, 4096))`), "/site-packages/curvefs.py", "keptkept")
}

// Go fetches the last commit from a git URL, installs the binary, and builds a module that uses the SDK.
func TestGoFromGit(t *testing.T) {
	distDir(t)
	dir := t.TempDir()
	commit := run(t, "git", "rev-parse", "HEAD")
	run(t, "git", "clone", "--quiet", "--bare", repo, dir+"/atoll.git")
	env := []string{
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + dir + "/atoll.git.insteadOf", "GIT_CONFIG_VALUE_0=https://" + module, "GIT_ALLOW_PROTOCOL=file",
		// Other modules come from the machine's cache, which stays as it is.
		"GOPRIVATE=" + filepath.Dir(module), "GOPROXY=file://" + run(t, "go", "env", "GOMODCACHE") + "/cache/download", "GOSUMDB=off", "GOMODCACHE=" + dir + "/modules",
		"GOFLAGS=-trimpath -modcacherw", "CGO_ENABLED=0", // These match "make dist", to share its build cache.
		"GOBIN=" + dir, "GOWORK=off", "XDG_RUNTIME_DIR=" + dir, "ATOLL_RUNTIME_DIR=" + dir + "/run",
	}
	t.Run("install", func(t *testing.T) {
		runIn(t, dir, env, "go", "install", module+"/cmd/atoll@"+commit)
		version := strings.TrimSuffix(run(t, "bash", repo+"/scripts/version.sh"), "+dirty")
		if run(t, "git", "tag", "--points-at", "HEAD") == "" { // Go records no commit for a tagged version.
			version += " (commit " + commit[:12]
		}
		contains(t, run(t, dir+"/atoll", "version"), "atoll "+version, ", format level ")
		api, nbd := freeAddresses(t)
		contains(t, runIn(t, dir, env, dir+"/atoll", "demo", "--script", "tour", "--rm", "--listen", api, "--nbd", nbd), tourPassed)
	})
	t.Run("sdk", func(t *testing.T) {
		app := t.TempDir()
		writeFile(t, app+"/main.go", readFile(t, "testdata/sdk/main.go"))
		runIn(t, app, env, "go", "mod", "init", "example.com/app")
		runIn(t, app, env, "go", "get", module+"@"+commit)
		runIn(t, app, env, "go", "build")
		if linked := run(t, "go", "version", "-m", app+"/app"); strings.Contains(linked, "etcd") || strings.Contains(linked, "pebble") {
			t.Errorf("the SDK brings parts of a server:\n%s", linked)
		}
		_, socket := startServer(t)
		contains(t, run(t, app+"/app", socket), "disk@one holds first")
	})
}
