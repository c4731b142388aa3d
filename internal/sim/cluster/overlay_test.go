package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/tiertest"
)

// patch replaces text that a file has exactly once.
type patch struct{ file, old, new string }

// runtimePatches make a process repeat itself. They move no line and add no symbol, so packages
// that were compiled for the stock runtime link with the patched one. The linker checks that.
var runtimePatches = []patch{
	// Virtual time passes while goroutines wait for mutexes, some of which are held across I/O.
	{"runtime2.go", "var isIdleInSynctest = [len(waitReasonStrings)]bool{", "var isIdleInSynctest = [len(waitReasonStrings)]bool{" +
		"waitReasonSyncMutexLock: true, waitReasonSyncRWMutexLock: true, waitReasonSyncRWMutexRLock: true,"},
	// Random numbers, and with them the order of maps, select and timers, follow from the virtual time.
	{"rand.go", "globalRand.state.Init(*seed)", "globalRand.state.Init([32]byte{1})"},
	{"synctest.go", "bubble.now = next", "bubble.now = next; gp.m.chacha8.Init64([4]uint64{uint64(next)}); gp.m.p.ptr().schedtick = 0"},
	{"select.go", "j := cheaprandn(", "j := randn("},
	{"time.go", "t.rand = cheaprand()", "t.rand = rand32()"},
	// Addresses vary, so maps hash a pointer by a number that is attached to its object. The first byte is left to WaitGroups.
	{"alg.go", "cpu.X86.HasAES &&", "useAeshash &&"},
	{"alg.go", "cpu.ARM64.HasAES", "useAeshash"},
	{"hash64.go", "a := r8(p)\n", "a := r8(p); if s := spanOfHeap(a | 1); s != nil {" +
		"at, found := s.specialFindSplicePoint(a|1-s.base(), _KindSpecialBubble);" +
		"if !found { getOrSetBubbleSpecial(unsafe.Pointer(a|1), rand(), true) };" +
		"a = uintptr((*specialBubble)(unsafe.Pointer(*at)).bubbleid) }\n"},
	// No monitor thread preempts a goroutine, or replaces it during a system call.
	{"proc.go", "\tif haveSysmon {", "\tif gomaxprocs > 1 {"},
	// A mutex tells starvation by the virtual clock.
	{"sema.go", "func internal_sync_nanotime() int64 {", "func internal_sync_nanotime() int64 { if b := getg().bubble; b != nil { return b.now }"},
}

// writeOverlay writes patched copies of files below root into dir, and returns the go command's flag for them.
func writeOverlay(dir, root string, patches []patch) (flag string, err error) {
	overlay := map[string]string{}
	for _, p := range patches {
		original, patched := filepath.Join(root, p.file), filepath.Join(dir, strings.ReplaceAll(p.file, "/", "-"))
		text, err := os.ReadFile(cmp.Or(overlay[original], original))
		if err != nil {
			return "", err
		}
		if n := strings.Count(string(text), p.old); n != 1 {
			return "", fmt.Errorf("%s has %q %d times, want once", p.file, p.old, n)
		}
		overlay[original] = patched
		if err := os.WriteFile(patched, []byte(strings.Replace(string(text), p.old, p.new, 1)), 0o600); err != nil {
			return "", err
		}
	}
	list := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": overlay})
	return "-overlay=" + list, errors.Join(err, os.WriteFile(list, text, 0o600))
}

func goCommand(args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0", "GOGC=400"), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w: %s", args[0], err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// compileRuntime returns the archive of the patched runtime.
var compileRuntime = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "atoll-runtime-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	source, err := goCommand("list", "-f={{.Dir}}", "runtime")
	if err != nil {
		return "", err
	}
	overlay, err := writeOverlay(dir, source, runtimePatches)
	if err != nil {
		return "", err
	}
	stockNames := "-gcflags=runtime='-trimpath=" + dir + "=>$GOROOT/src/runtime'"
	return goCommand("list", overlay, stockNames, "-export", "-f={{.Export}}", "runtime")
})

// projectRoot is the project's directory, seen from this package's.
const projectRoot = "../../.."

// build links this package's tests with the patched runtime, and with bugs patched into the product. It
// skips the test if the toolchain does not allow that, as one in the module cache does not.
func build(t *testing.T, bugs ...patch) (program string) {
	skip := func(err error) {
		tiertest.NotApplicable(t, fmt.Sprintf("the simulation's overlay does not fit this %s: %v", runtime.Version(), err))
	}
	patchedRuntime, err := compileRuntime()
	if err != nil {
		skip(err)
	}
	dir := t.TempDir()
	overlay, err := writeOverlay(dir, projectRoot, bugs)
	clienttest.NoError(t, err)
	list, err := goCommand("list", overlay, "-export", "-deps", "-test", "-f={{if .Export}}packagefile {{.ImportPath}}={{.Export}}{{end}}", ".")
	clienttest.NoError(t, err)
	// Later lines override earlier ones. The package with its tests follows the plain one, and the main package is last.
	_, main, _ := strings.Cut(list[strings.LastIndexByte(list, '\n'):], "=")
	list = regexp.MustCompile(` \[\S+\]=`).ReplaceAllString(list, "=") + "\npackagefile runtime=" + patchedRuntime
	imports, program := filepath.Join(dir, "importcfg"), filepath.Join(dir, "simulation")
	clienttest.NoError(t, os.WriteFile(imports, []byte(list), 0o600))
	_, err = goCommand("tool", "link", "-w", "-X=testing.testBinary=1", "-importcfg", imports, "-o", program, main)
	if err != nil && strings.Contains(err.Error(), "fingerprint mismatch") {
		skip(err)
	}
	clienttest.NoError(t, err)
	return program
}

func TestPatchMustFitOnce(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.go"), []byte("one two two"), 0o600); err != nil {
		t.Fatal(err)
	}
	for old, fits := range map[string]bool{"one": true, "two": false, "three": false} {
		if _, err := writeOverlay(t.TempDir(), dir, []patch{{"a.go", old, ""}}); (err == nil) != fits {
			t.Errorf("patch of %q: %v", old, err)
		}
	}
}
