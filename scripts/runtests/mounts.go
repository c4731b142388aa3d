package main

import (
	"runtime"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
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
	mounts, _ := mountinfo.GetMounts(nil) // It reads the calling thread's table.
	for _, m := range slices.Backward(mounts) {
		if dir := m.Mountpoint; strings.HasPrefix(dir, w.disk+"/") || strings.HasPrefix(dir, w.memory+"/") {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
