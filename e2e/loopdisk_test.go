package e2e_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// loopDisks are ext4 file systems on loop devices, which commit their journals only when asked to.
type loopDisks struct {
	t      *testing.T
	images map[string]string // The key is the mount point.
}

func newLoopDisks(t *testing.T) *loopDisks {
	needRoot(t)
	need(t, "mount", "umount", "mkfs.ext4")
	return &loopDisks{t, map[string]string{}}
}

// add mounts an empty disk at dir, in place of any that is there, and returns dir.
func (d *loopDisks) add(dir string) string {
	if d.images[dir] != "" {
		must(d.t, unix.Unmount(dir, unix.MNT_DETACH))
	}
	d.images[dir] = filepath.Join(tempDir(d.t), "image")
	run(d.t, "mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_journal_init", d.images[dir], "2G")
	must(d.t, os.MkdirAll(dir, 0o700))
	d.mount(dir)
	d.t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func (d *loopDisks) mount(dir string) {
	run(d.t, "mount", "-o", "loop,commit=600,noinit_itable", d.images[dir], dir)
}

// fail ends all writing to a disk immediately. Its page cache and uncommitted metadata are never written.
func (d *loopDisks) fail(dir string) {
	const shutdown, noLogFlush = 0x8004587d, 2 // These are EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH.
	f, err := os.Open(dir)
	must(d.t, err)
	defer f.Close()
	must(d.t, unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush))
}

// cutPower ends the servers and takes from the disks what was not flushed. The test must be isolated, since a
// mount in another namespace would keep a failed file system in use.
func (d *loopDisks) cutPower(servers []*server) {
	for _, s := range servers {
		s.signal(unix.SIGKILL)
	}
	for _, s := range servers {
		<-s.done
		s.cmd = nil
	}
	for dir := range d.images {
		must(d.t, os.WriteFile(dir+"/unflushed", []byte("text"), 0o600))
		d.fail(dir)
	}
	kept := 0
	for dir := range d.images {
		unmount(d.t, dir)
		d.mount(dir)
		if os.Remove(dir+"/unflushed") == nil { // Any sync(2) on this machine can save one.
			kept++
		}
	}
	if kept == len(d.images) {
		d.t.Fatal("control: the power cut has lost no unflushed write")
	}
}
