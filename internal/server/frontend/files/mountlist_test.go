package files

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// A call that repeats a running one succeeds only once the mount is in the stored list. Until then the
// first call may still undo it, as it does when the server stops.
func TestRepeatedMountWaitsForTheFirst(t *testing.T) {
	for _, stored := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, m := New(Config{}), newFileMount(mountRecord{Name: "photos", Dir: "/mnt"})
			f.by[m.Dir] = m
			second := make(chan error, 1)
			go func() {
				_, err := f.Mount(t.Context(), &atollv1.MountRequest{Name: m.Name, Dir: m.Dir})
				second <- err
			}()
			m.set(&fuse.Mount{}, mountedHere)
			synctest.Wait()
			if stored {
				close(m.listed)
			} else {
				close(m.over)
			}
			if err := <-second; (err == nil) != stored {
				t.Errorf("stored %t: the second call returns %v", stored, err)
			}
		})
	}
}

func TestRemountDuringStopKeepsTheList(t *testing.T) {
	f, m := New(Config{Dir: t.TempDir()}), newFileMount(mountRecord{Name: "photos", Dir: "/mnt"})
	f.by[m.Dir] = m
	if err := f.note(); err != nil {
		t.Fatal(err)
	}
	close(m.over)
	f.Drain()
	if _, err := f.want(m, m.record()); !errors.Is(err, atoll.ErrClosed) {
		t.Errorf("the remount returns %v", err)
	}
	if list, err := os.ReadFile(filepath.Join(f.opts.Dir, mountsFile)); !strings.Contains(string(list), m.Dir) {
		t.Errorf("the next start would not mount it: %s, %v", list, err)
	}
}

func TestMountsAreLimitedByMemory(t *testing.T) {
	f := New(Config{})
	f.env = &frontend.Env{Memory: budget.New(budget.MinMemory)}
	for i := range 14 {
		f.by["/mnt/"+strconv.Itoa(i)] = newFileMount(mountRecord{})
	}
	_, err := f.Mount(t.Context(), &atollv1.MountRequest{Name: "photos", Dir: "/mnt/more"})
	if !errors.Is(err, atoll.ErrBusy) || !strings.Contains(err.Error(), "allows 14 mounts") || len(f.by) != 14 {
		t.Errorf("with %d mounts: %v", len(f.by), err)
	}
}
