package overlay

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// IdleMutexes lets the time of testing/synctest pass while goroutines wait for mutexes, some of which are held
// across I/O. No goroutine outside the bubble may then hold a mutex that is used inside.
var IdleMutexes = Patch{"runtime2.go", idleReasons, idleReasons +
	"waitReasonSyncMutexLock: true, waitReasonSyncRWMutexLock: true, waitReasonSyncRWMutexRLock: true,"}

const idleReasons = "var isIdleInSynctest = [len(waitReasonStrings)]bool{"

// Runtime is Compile for package runtime.
func Runtime(patches []Patch, flags ...string) (archive string, err error) {
	return Compile("runtime", patches, flags...)
}

// Compile compiles a package of Go's library with the patches and build flags, and returns its archive. If the patches
// move no line and add no symbol, packages that were compiled for the stock one link with it. The linker checks that.
// Go refuses to patch a toolchain in the module cache.
func Compile(pkg string, patches []Patch, flags ...string) (archive string, err error) {
	env, err := Go("env", "GOROOT", "GOCACHE", "GOFLAGS", "GOVERSION")
	if err != nil {
		return "", err
	}
	values := strings.Split(env, "\n")
	source, cache := filepath.Join(values[0], "src", pkg), values[1]
	// The directory is part of the build cache's key, so equal patches get the same one.
	dir := filepath.Join(cache, fmt.Sprintf("atoll-runtime-%.8x", sha256.Sum256(fmt.Append(nil, env, patches))))
	err = os.MkdirAll(dir, 0o777)
	if err != nil {
		return "", err
	}
	overlay, err := Write(dir, source, patches)
	if err != nil {
		return "", err
	}
	args := append([]string{"list", overlay, "-export", "-f={{.Export}}"}, flags...)
	// The patched files must have the stock files' names. With -trimpath, the go command sees to that.
	if !slices.Contains(strings.Fields(values[2]), "-trimpath") {
		args = append(args, "-gcflags="+pkg+"='-trimpath="+dir+"=>$GOROOT/src/"+pkg+"'")
	}
	return Go(append(args, pkg)...)
}

// Go runs the go command, and returns its output. Only the race detector gets cgo.
func Go(args ...string) (string, error) {
	cgo := "CGO_ENABLED=0"
	if slices.Contains(args, "-race") {
		cgo = "CGO_ENABLED=1"
	}
	var stderr strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), cgo, "GOGC=400"), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w: %s", args[0], err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
