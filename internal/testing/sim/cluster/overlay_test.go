package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/sim/overlay"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// patch replaces text that a file has exactly once.
type patch struct{ file, old, new string }

// runtimePatches make a process repeat itself.
var runtimePatches = []patch{
	// Random numbers, and with them the order of maps, select and timers, follow from the virtual time.
	{"rand.go", "globalRand.state.Init(*seed)", "globalRand.state.Init([32]byte{1})"},
	{"synctest.go", "bubble.now = next", "bubble.now = next; gp.m.chacha8.Init64([4]uint64{uint64(next)}); gp.m.p.ptr().schedtick = 0"},
	{"select.go", "j := cheaprandn(", "j := randn("},
	{"time.go", "t.rand = cheaprand()", "t.rand = rand32()"},
	// Addresses vary, so maps hash a pointer by a number that is attached to its object. The first byte is left to WaitGroups.
	{"alg.go", "return maps.MemHash64(readUnaligned64(p), seed)", "a := uintptr(readUnaligned64(p)); if s := spanOfHeap(a | 1); s != nil {" +
		"at, found := s.specialFindSplicePoint(a|1-s.base(), _KindSpecialBubble);" +
		"if !found { getOrSetBubbleSpecial(unsafe.Pointer(a|1), rand(), true) };" +
		"a = uintptr((*specialBubble)(unsafe.Pointer(*at)).bubbleid) }; return maps.MemHash64(uint64(a), seed)"},
	// Hashes do not depend on the processor's AES instructions.
	{"proc.go", "maps.AlgInit() ", "maps.AlgInit(); maps.UseAeshash = false "},
	// No monitor thread preempts a goroutine, or replaces it during a system call.
	{"proc.go", "\tif haveSysmon {", "\tif gomaxprocs > 1 {"},
	// A mutex tells starvation by the virtual clock.
	{"sema.go", "func internal_sync_nanotime() int64 {", "func internal_sync_nanotime() int64 { if b := getg().bubble; b != nil { return b.now }"},
}

// mapsPackage implements Go's maps. It hashes keys of eight bytes itself, and mapPatches send those to the runtime's patched hash.
const mapsPackage = "internal/runtime/maps"

const patchedHash = "k := key; hash = typ.Hasher(abi.NoEscape(unsafe.Pointer(&k)), m.seed)"

var mapPatches = []patch{
	{"runtime_fast64.go", "hash = memHash64Fallback(key, m.seed)\n\t}\n\n\t// Select", patchedHash + "\n\t}\n\n\t// Select"},
	{"runtime_fast64.go", "hash = memHash64Fallback(key, m.seed)", patchedHash},
	{"runtime_fast64.go", "hash = memHash64Fallback(uint64((uintptr)(key)), m.seed)", patchedHash},
}

func convert(patches []patch) (all []overlay.Patch) {
	for _, p := range patches {
		all = append(all, overlay.Patch{File: p.file, Old: p.old, New: p.new})
	}
	return all
}

func writeOverlay(dir, root string, patches []patch) (flag string, err error) {
	return overlay.Write(dir, root, convert(patches))
}

// projectRoot is the project's directory, seen from this package's.
const projectRoot = "../../../.."

// build links this package's tests with the patched runtime, and with bugs patched into the product. It
// skips the test if the toolchain does not allow that, as one in the module cache does not. In CI it fails.
func build(t *testing.T, bugs ...patch) (program string) {
	skip := func(err error) {
		reason := fmt.Sprintf("the simulation's overlay does not fit this %s: %v", runtime.Version(), err)
		if os.Getenv("CI") != "" {
			t.Fatal(reason)
		}
		tiertest.NotApplicable(t, reason)
	}
	patchedRuntime, err := overlay.Runtime(append(convert(runtimePatches), overlay.IdleMutexes))
	if err != nil {
		skip(err)
	}
	patchedMaps, err := overlay.Compile(mapsPackage, convert(mapPatches))
	if err != nil {
		skip(err)
	}
	dir := t.TempDir()
	withBugs, err := writeOverlay(dir, projectRoot, bugs)
	clienttest.NoError(t, err)
	list, err := overlay.Go("list", withBugs, "-export", "-deps", "-test", "-f={{if .Export}}packagefile {{.ImportPath}}={{.Export}}{{end}}", ".")
	clienttest.NoError(t, err)
	// Later lines override earlier ones. The package with its tests follows the plain one, and the main package is last.
	_, main, _ := strings.Cut(list[strings.LastIndexByte(list, '\n'):], "=")
	list = regexp.MustCompile(` \[\S+\]=`).ReplaceAllString(list, "=") + "\npackagefile runtime=" + patchedRuntime +
		"\npackagefile " + mapsPackage + "=" + patchedMaps
	imports, program := filepath.Join(dir, "importcfg"), filepath.Join(dir, "simulation")
	clienttest.NoError(t, os.WriteFile(imports, []byte(list), 0o600))
	_, err = overlay.Go("tool", "link", "-w", "-X=testing.testBinary=1", "-importcfg", imports, "-o", program, main)
	if err != nil && strings.Contains(err.Error(), "fingerprint mismatch") {
		skip(err)
	}
	clienttest.NoError(t, err)
	return program
}
