package fuse

import (
	"os"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Sync makes durable what nobody has synced, on a mount of this machine and on one of another.
func TestSync(t *testing.T) {
	tiertest.Standard(t)
	for _, relayed := range []bool{false, true} {
		t.Run(map[bool]string{false: "near", true: "far"}[relayed], func(t *testing.T) {
			v := newVolume(t)
			f, m := mountedWith(t, v, fs.Options{WriteDelay: time.Hour}, Options{})
			if relayed {
				m = far(t, f)
			}
			no(t, os.Mkdir(m.Dir()+"/d", 0o755))
			no(t, os.WriteFile(m.Dir()+"/d/a", make([]byte, 10_000), 0o644))
			no(t, m.Sync(t.Context()))
			f.Abort()
			f, err := fs.Open(t.Context(), v.Volume, fs.Options{})
			no(t, err)
			defer f.Abort()
			if a, err := f.Attach(fs.ClientOptions{}).Walk(fs.Root, "d/a"); err != nil || a.Size != 10_000 {
				t.Errorf("%d bytes are there: %v", a.Size, err)
			}
		})
	}
}
