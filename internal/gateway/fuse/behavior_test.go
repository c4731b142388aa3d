package fuse

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// shell runs a script in a directory and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	// It enters the directory itself: between fork and exec this process cannot serve the mount.
	out, err := exec.Command("sh", "-ec", "export LC_ALL=C; cd "+dir+"; "+script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.Join(strings.Fields(string(out)), " ")
}

// A mount, with the lease or without, holds the upper directory of an overlay.
func TestOverlayUpper(t *testing.T) {
	f, _ := mounted(t)
	_, exclusive := mountedWith(t, newVolume(t), fs.Options{}, Options{Exclusive: true})
	if text, _ := os.ReadFile("/proc/filesystems"); !strings.Contains(string(text), "overlay") {
		tiertest.NotApplicable(t, "the kernel has no overlayfs")
	}
	for name, m := range map[string]*Mount{"exclusive": exclusive, "far": far(t, f)} {
		lower, merged, at := t.TempDir(), t.TempDir(), m.Dir()+"/"+name
		shell(t, lower, "mkdir -p d "+at+"/upper "+at+"/work; echo 1 >a; echo 2 >b; echo 3 >c; echo 4 >d/e")
		no(t, unix.Mount("overlay", merged, "overlay", 0, "lowerdir="+lower+",upperdir="+at+"/upper,workdir="+at+"/work"))
		t.Cleanup(func() { no(t, unix.Unmount(merged, 0)) })
		if got := shell(t, merged, "mv a z; rm b; echo 5 >>c; rm -r d; mkdir d; ls . d; cat c z"); got != ".: c d z d: 3 5 1" {
			t.Errorf("%s: the overlay shows %s", name, got)
		}
		if got := shell(t, at, "stat -c %F:%t:%T upper/a"); got != "character special file:0:0" {
			t.Errorf("%s: the old name is a %s", name, got)
		}
	}
}

// What chattr sets on one mount holds on another.
func TestChattr(t *testing.T) {
	if _, err := exec.LookPath("chattr"); err != nil {
		t.Skip("needs chattr")
	}
	f, near := mounted(t)
	other := far(t, f)
	shell(t, near.Dir(), "mkdir d; echo 1 >i; echo 1 >a; chattr +i i d")
	shell(t, other.Dir(), "chattr +a a")
	for _, m := range []*Mount{near, other} {
		if got := shell(t, m.Dir(), "lsattr -d i d a | tr -d -"); got != "i i i d a a" {
			t.Errorf("lsattr: %s", got)
		}
		shell(t, m.Dir(), `echo 2 >>a; touch a
			for change in 'echo x >i' 'echo x >>i' 'echo x 1<>i' 'echo x >a' 'echo x 1<>a' 'rm -f i' 'mv a b' 'touch d/x' 'chattr +d a'; do
				if sh -c "$change" 2>/dev/null; then echo "$change is allowed"; exit 1; fi
			done`)
	}
	if got := shell(t, near.Dir(), "cat i a; cp -a i copy; chattr -ia i a d; rm -r i a d copy"); got != "1 1 2 2" {
		t.Errorf("the files hold %s", got)
	}

	// The kernel passes this command on from any user.
	const setFlags32 = 0x40046602
	dir, err := os.Open(near.Dir())
	no(t, err)
	defer dir.Close()
	if err := unix.IoctlSetPointerInt(int(dir.Fd()), setFlags32, 0x10); !errors.Is(err, unix.ENOTTY) {
		t.Errorf("FS_IOC32_SETFLAGS: %v", err)
	}
}

func TestTimesOutOfRange(t *testing.T) {
	_, m := mounted(t)
	path := m.Dir() + "/a"
	no(t, os.WriteFile(path, nil, 0o644))
	for set, want := range map[unix.Timespec]unix.Timespec{
		{Sec: 9e9, Nsec: 5}: {Sec: 9e9, Nsec: 5}, {Sec: -9e9, Nsec: 5}: {Sec: -9e9, Nsec: 5},
		{Sec: 10413792000, Nsec: 5}: {Sec: 9223372035}, {Sec: -1 << 50}: {Sec: -9223372036},
	} {
		no(t, unix.UtimesNano(path, []unix.Timespec{set, set}))
		var st unix.Stat_t
		if no(t, unix.Stat(path, &st)); st.Mtim != want || st.Atim != want {
			t.Errorf("%v reads back as %v and %v, want %v", set, st.Atim, st.Mtim, want)
		}
	}
}
