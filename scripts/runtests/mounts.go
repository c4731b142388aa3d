package main

import (
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// withOwnMounts calls job in a new mount namespace, which the processes that job starts inherit. Where the kernel
// refuses one, as it does without root, the job runs in the runner's namespace.
//
// A new namespace begins with a copy of each mount, and a copy keeps its device busy after the original is
// unmounted. If jobs shared a namespace, a test that makes one would thus keep others from detaching their devices.
func (w workDirs) withOwnMounts(job func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // The namespace belongs to the thread, which ends with this goroutine.
		if unix.Unshare(unix.CLONE_NEWNS) == nil && unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") == nil {
			defer w.unmount() // A helper that a killed test has left behind would otherwise keep its mount forever.
		}
		job()
	}()
	<-done
}

// unmount detaches what is mounted in the directories, in the calling thread's namespace. Without force, that
// would wait for a FUSE server that a test has left stopped.
func (w workDirs) unmount() {
	for _, dir := range w.mounts() {
		if unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) != nil {
			_, _ = output("fusermount3", "-uz", dir) // The mount then stays in the list.
		}
	}
}

// mounts returns the mount points in the directories, the latest first.
func (w workDirs) mounts() (dirs []string) {
	text, _ := os.ReadFile("/proc/thread-self/mounts")
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	for line := range strings.Lines(string(text)) {
		dir := unescape.Replace(strings.Split(line, " ")[1])
		if strings.HasPrefix(dir, w.disk+"/") || strings.HasPrefix(dir, w.memory+"/") {
			dirs = append(dirs, dir)
		}
	}
	slices.Reverse(dirs)
	return dirs
}
