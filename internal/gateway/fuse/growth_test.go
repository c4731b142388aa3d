package fuse

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// liveBytes returns how much of the heap file systems and mounts have allocated, by the samples of
// the runtime. All of the heap would tell nothing: the disks are in it.
func liveBytes() (bytes int64) {
	runtime.GC()
	runtime.GC() // the profile is one behind
	var list []runtime.MemProfileRecord
	n, ok := runtime.MemProfile(nil, false)
	for !ok {
		list = make([]runtime.MemProfileRecord, n+100)
		n, ok = runtime.MemProfile(list, false)
	}
	for _, r := range list[:n] {
		frames := runtime.CallersFrames(r.Stack())
		at, more := frames.Next()
		for more && !strings.HasPrefix(at.Function, "github.com/") {
			at, more = frames.Next()
		}
		if strings.Contains(at.Function, "medium/fs.") || strings.Contains(at.Function, "gateway/fuse.") && !strings.HasSuffix(at.File, "_test.go") {
			bytes += r.InUseBytes()
		}
	}
	return bytes
}

// Files that come and go leave no memory and no goroutines behind.
func TestNoGrowth(t *testing.T) {
	tiertest.Standard(t)
	defer func(old int) { runtime.MemProfileRate = old }(runtime.MemProfileRate)
	runtime.MemProfileRate = 1024
	memory := fs.NewMemory(1 << 20) // the cache of inodes is soon full
	defer memory.Close()
	_, m := mountedWith(t, newVolume(t), fs.Options{Memory: memory}, Options{})
	cycles := func() {
		for range 5 {
			dir := m.Dir() + "/d"
			no(t, os.Mkdir(dir, 0o755))
			for i := range 300 {
				no(t, os.WriteFile(fmt.Sprint(dir, "/", i), make([]byte, 1+i*20), 0o644))
			}
			no(t, m.Sync(t.Context()))
			no(t, os.RemoveAll(dir))
		}
	}
	cycles()
	bytes, goroutines := liveBytes(), runtime.NumGoroutine()
	cycles()
	eventually(t, func() error {
		if b, g := liveBytes()-bytes, runtime.NumGoroutine()-goroutines; b > 100<<10 || g > 20 {
			return fmt.Errorf("1500 files have left %d bytes and %d goroutines", b, g)
		}
		return nil
	})
}
