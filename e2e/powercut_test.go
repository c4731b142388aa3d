package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// powerCut is a file system on a loop device, and what is done to the nodes on it. A copy
// of the device has what a power cut would leave: nothing of the file system's page cache,
// and no metadata that was not committed.
type powerCut struct {
	name    string
	mkfs    []string
	options string // options holds the mount options.
	encrypt bool
	stopped func(t *testing.T, dir string) // stopped changes a directory while the server is stopped.
	running func(t *testing.T, dir string) // running changes a directory while the server runs.
	safe    bool                           // safe says that the sync of one file covers direct writes to another.
	long    bool
}

func sparseCopy(t *testing.T, dir string) {
	run(t, "cp", "-a", "--sparse=always", "--reflink=never", dir, dir+".new")
	run(t, "rm", "-r", dir)
	run(t, "mv", dir+".new", dir)
}

func reflinkCopy(t *testing.T, dir string) {
	// Files that are being filled may be renamed meanwhile, so the exit code does not count.
	command(t, os.Environ(), "", "cp", "-a", "--reflink=always", dir, dir+".copy")
}

func rsyncCopy(t *testing.T, dir string) {
	need(t, "rsync")
	run(t, "rsync", "-aS", dir+"/", dir+".new")
	run(t, "rm", "-r", dir)
	run(t, "mv", dir+".new", dir)
}

// Acknowledged writes are on every replica after a power cut, also where one file's sync
// does not cover another's direct writes.
func TestPowerCut(t *testing.T) { testPowerCuts(t, false) }

func TestPowerCutExtended(t *testing.T) {
	tiertest.Extended(t)
	testPowerCuts(t, true)
}

func testPowerCuts(t *testing.T, long bool) {
	t.Parallel()
	needRoot(t)
	ext4, xfs := []string{"mkfs.ext4", "-q", "-b", "4096", "-O", "encrypt"}, []string{"mkfs.xfs", "-q", "-m", "reflink=1"}
	for _, c := range []powerCut{
		{name: "ext4", mkfs: ext4, options: ",commit=600", safe: true, long: true},
		{name: "ext4 with fscrypt", mkfs: ext4, options: ",commit=600", encrypt: true},
		{name: "ext4 with data=journal", mkfs: ext4, options: ",commit=600,data=journal", long: true},
		{name: "ext4 after cp --sparse", mkfs: ext4, options: ",commit=600", stopped: sparseCopy},
		{name: "ext4 after rsync -S", mkfs: ext4, options: ",commit=600", stopped: rsyncCopy, long: true},
		{name: "xfs", mkfs: xfs, safe: true, long: true},
		{name: "xfs after cp --sparse", mkfs: xfs, stopped: sparseCopy, long: true},
		{name: "xfs after a reflink", mkfs: xfs, stopped: reflinkCopy, long: true},
		{name: "xfs with a reflink while serving", mkfs: xfs, running: reflinkCopy},
	} {
		if c.long == long {
			t.Run(c.name, c.run)
		}
	}
}

func (c powerCut) run(t *testing.T) {
	need(t, "mount", "umount", c.mkfs[0])
	s := newServer(t, "--log-level", "warn", "--spare", "2")
	image, dir := filepath.Join(s.dir, "image"), filepath.Join(s.dir, "mnt")
	run(t, "truncate", "-s", "400M", image)
	run(t, c.mkfs[0], append(c.mkfs[1:], image)...)
	top := c.mount(t, image, dir)
	var disks []string
	for i := range 3 {
		disks = append(disks, filepath.Join(top, fmt.Sprint("disk", i)))
		s.args = append(s.args, "--disk", disks[i])
	}
	s.start()
	eventually(t, "the nodes have prewritten files", func() bool {
		files, _ := filepath.Glob(top + "/disk?/slots/0*")
		return len(files) >= 2*len(disks)
	})
	// One node is left alone: syncing a changed file commits the journal for all.
	if c.stopped != nil {
		s.stop()
		c.stopped(t, disks[0])
		c.stopped(t, disks[1])
		run(t, "sync", "-f", dir)
		s.start()
	}
	conn := dial(t, s.create("disk", "1G", "--cache", "writethrough"))
	defer conn.Close()
	const writes = 60
	h := newHistory(t, writes*blockSize)
	p := make([]byte, blockSize)
	for i := range int64(writes) {
		if i == writes/2 && c.running != nil {
			c.running(t, disks[0])
			c.running(t, disks[1])
		}
		fillStamp(p, i*blockSize, 1)
		if err := conn.WriteAt(t.Context(), p, i*blockSize, true); err != nil {
			t.Fatal(err)
		}
		h.blocks[i] = block{durable: 1, issued: 1}
	}
	s.kill()
	run(t, "cp", "--sparse=always", image, image+".cut")
	c.control(t, image, top)

	unmount(t, dir)
	c.mount(t, image+".cut", dir)
	for _, disk := range disks {
		if n := missingBlocks(t, disk, writes); n > 0 {
			t.Errorf("%s lacks %d of %d acknowledged writes", filepath.Base(disk), n, writes)
		}
	}
	s.start()
	defer s.stop()
	again := dial(t, s.uri("disk"))
	defer again.Close()
	h.verify(t, again)
}

// missingBlocks counts the first n stamped blocks that are in no segment of a node.
func missingBlocks(t *testing.T, disk string, n int64) (missing int) {
	files, _ := filepath.Glob(disk + "/segments/*")
	var all []byte
	for _, name := range files {
		p, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p...)
	}
	p := make([]byte, blockSize)
	for i := range n {
		if fillStamp(p, i*blockSize, 1); !bytes.Contains(all, p) {
			missing++
		}
	}
	return missing
}

// control shows that a copy of the device reveals the loss in question, and no other.
func (c powerCut) control(t *testing.T, image, top string) {
	want := c.safe
	if c.encrypt { // Some kernels do direct I/O on encrypted files, others buffer.
		var st unix.Statx_t
		files, _ := filepath.Glob(top + "/disk0/segments/*")
		if err := unix.Statx(unix.AT_FDCWD, files[0], 0, unix.STATX_DIOALIGN, &st); err != nil {
			t.Fatal(err)
		}
		want = st.Dio_offset_align != 0
	}
	kept := c.survives(t, image, top)
	for try := 0; kept && !want && try < 5; try++ { // Any sync(2) on this machine saves the write.
		kept = c.survives(t, image, top)
	}
	if kept != want {
		t.Errorf("control: a write covered only by another file's sync survived: %t, want %t", kept, want)
	}
}

// survives writes one file directly and syncs another, without asking whether that is
// enough, and reports whether a copy of the device has the write.
func (c powerCut) survives(t *testing.T, image, top string) bool {
	dir := filepath.Join(top, "control")
	run(t, "rm", "-rf", dir, dir+".copy")
	run(t, "mkdir", dir)
	for _, name := range []string{dir + "/written", top + "/synced"} {
		if err := os.WriteFile(name, make([]byte, 1<<20), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, treat := range []func(*testing.T, string){c.stopped, c.running} {
		if treat != nil {
			treat(t, dir)
		}
	}
	run(t, "sync", "-f", top)
	buf := host.Alloc(blockSize)
	defer buf.Release()
	fillStamp(buf.Bytes(), 0, 1)
	for _, name := range []string{dir + "/written", top + "/synced"} {
		fd, err := unix.Open(name, unix.O_RDWR|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(fd)
		if name == top+"/synced" {
			err = unix.Fdatasync(fd)
		} else {
			_, err = unix.Pwrite(fd, buf.Bytes(), 0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	run(t, "cp", "--sparse=always", image, image+".control")
	got, err := os.ReadFile(c.mount(t, image+".control", image+".mnt") + "/control/written")
	if err != nil {
		t.Fatal(err)
	}
	unmount(t, image+".mnt")
	return bytes.HasPrefix(got, buf.Bytes())
}

// unmount waits until dir is not busy: a process that another test is just starting holds
// what this one had open.
func unmount(t *testing.T, dir string) {
	t.Helper()
	eventually(t, "umount "+dir, func() bool { return command(t, nil, "", "umount", dir).code == 0 })
}

// mount mounts an image and returns the directory for the nodes in it.
func (c powerCut) mount(t *testing.T, image, dir string) string {
	options := "loop" + c.options
	if c.mkfs[0] == "mkfs.xfs" {
		options += ",nouuid"
	}
	run(t, "mkdir", "-p", dir)
	if r := command(t, os.Environ(), "", "mount", "-o", options, image, dir); r.code != 0 && filepath.Ext(image) == "" {
		tiertest.NotApplicable(t, "this kernel does not mount it: "+r.err)
	} else if r.code != 0 {
		t.Fatalf("mount %s: %s", image, r.err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	top := filepath.Join(dir, "nodes")
	run(t, "mkdir", "-p", top)
	if c.encrypt {
		encryptDir(t, top)
	}
	return top
}

// encryptDir gives a directory an fscrypt policy, or unlocks it if it has that already.
func encryptDir(t *testing.T, dir string) {
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var key struct {
		unix.FscryptAddKeyArg
		raw [64]byte
	}
	key.Key_spec.Type, key.Raw_size = unix.FSCRYPT_KEY_SPEC_TYPE_IDENTIFIER, uint32(len(key.raw))
	for i := range key.raw {
		key.raw[i] = byte(i)
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.FS_IOC_ADD_ENCRYPTION_KEY, uintptr(unsafe.Pointer(&key))); errno != 0 {
		tiertest.NotApplicable(t, "this kernel has no fscrypt: "+errno.Error())
	}
	policy := unix.FscryptPolicyV2{
		Version: unix.FSCRYPT_POLICY_V2, Contents_encryption_mode: unix.FSCRYPT_MODE_AES_256_XTS, Filenames_encryption_mode: unix.FSCRYPT_MODE_AES_256_CTS,
	}
	copy(policy.Master_key_identifier[:], key.Key_spec.U[:])
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.FS_IOC_SET_ENCRYPTION_POLICY, uintptr(unsafe.Pointer(&policy))); errno != 0 {
		t.Fatalf("set the policy of %s: %v", dir, errno)
	}
}
