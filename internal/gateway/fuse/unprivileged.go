package fuse

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// A user other than root mounts and unmounts through the set-user-ID program fusermount3.

// fusermountWait bounds one run of fusermount3.
const fusermountWait = 30 * time.Second

// fusermount runs the program, with a socket on which it returns the device, or nil.
func fusermount(socket *os.File, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), fusermountWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, "fusermount3", args...)
	if cmd.Err != nil { // The program from FUSE 2 works too.
		cmd = exec.CommandContext(ctx, "fusermount", args...)
	}
	cmd.Env, cmd.Dir = []string{"LC_ALL=C", "_FUSE_COMMFD=3"}, "/"
	if socket != nil {
		cmd.ExtraFiles = []*os.File{socket}
	}
	out, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return fmt.Errorf("users other than root need fusermount3, of the package fuse3: %w", atoll.ErrUnsupported)
	case bytes.Contains(out, []byte("resource busy")):
		return unix.EBUSY
	}
	return fmt.Errorf("%s (%v): %w", bytes.TrimSpace(out), err, atoll.ErrDenied)
}

// mountDevice mounts a connection of FUSE whose reads have up to maxRead bytes, and returns its device.
func mountDevice(dir string, o Options, maxRead int) (int, error) {
	if os.Getuid() != 0 {
		dev, err := mountAsUser(dir, o, maxRead)
		if err != nil { // fusermount3 may have rights that this process lacks, so it is tried first.
			err = cmp.Or(host.ExplainFUSE(host.FUSEDevice), err)
		}
		return dev, err
	}
	name := cmp.Or(o.Name, "atoll")
	var noBlockDevice error
	if wantsBlockDevice(o) {
		dev, err := mountAsRoot(o, maxRead, func(flags uintptr, data string) error { return mountBlock(name, dir, flags, data) })
		if err == nil {
			return dev, nil
		}
		noBlockDevice = err
	}
	dev, err := mountAsRoot(o, maxRead, func(flags uintptr, data string) error { return unix.Mount(name, dir, kernelType, flags, data) })
	if err == nil && noBlockDevice != nil {
		o.Log.Warn("mounted without a loop device; the kernel does not pass on sync and umount", "err", noBlockDevice)
	}
	return dev, err
}

// mountAsRoot opens a device, and passes its flags and options to mount.
func mountAsRoot(o Options, maxRead int, mount func(flags uintptr, data string) error) (int, error) {
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, cmp.Or(host.ExplainFUSE(host.FUSEDevice), err)
	}
	flags := o.Flags &^ ReexportFlags
	if o.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	data := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,max_read=%d,default_permissions", dev, maxRead)
	if o.RemoteUser == nil {
		data += ",group_id=0,allow_other"
	} else {
		data += fmt.Sprintf(",group_id=%d", o.RemoteUser.GID)
	}
	if err := mount(flags, data); err != nil {
		return 0, errors.Join(err, unix.Close(dev))
	}
	return dev, nil
}

func mountAsUser(dir string, o Options, maxRead int) (int, error) {
	name := strings.NewReplacer(`\`, `\\`, ",", `\,`).Replace(o.Name)
	words := fmt.Sprintf("fsname=%s,subtype=atoll,default_permissions,max_read=%d", name, maxRead)
	if o.AllowOther {
		words += ",allow_other"
	}
	if o.ReadOnly {
		words += ",ro"
	}
	for word, flag := range setFlags {
		if o.Flags&flag != 0 && flag != unix.MS_RELATIME { // relatime is the default, and fusermount3 may not know it.
			words += "," + word
		}
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fds[0])
	theirs := os.NewFile(uintptr(fds[1]), "fusermount3")
	defer theirs.Close()
	if err := fusermount(theirs, "-o", words, "--", dir); err != nil {
		return 0, err
	}
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(fds[0], make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC|unix.MSG_DONTWAIT)
	if err == nil && n >= unix.CmsgLen(4) {
		return int(binary.NativeEndian.Uint32(control[unix.CmsgLen(0):])), nil
	}
	return 0, errors.Join(fmt.Errorf("fusermount3 returned no device: %w", atoll.ErrUnsupported), err, unmount(dir, unix.MNT_DETACH))
}

// unmount is umount2(2) for any user, with the flag MNT_DETACH or none.
func unmount(dir string, flags int) error {
	switch {
	case os.Getuid() == 0:
		return unix.Unmount(dir, flags)
	case find(dir) == nil:
		return unix.EINVAL
	case flags != 0:
		return fusermount(nil, "-u", "-z", "--", dir)
	}
	return fusermount(nil, "-u", "--", dir)
}

// Private reports whether a directory has a mount that a relay of this user serves for this
// user alone.
func Private(dir string) bool {
	at := find(dir)
	has := func(word string) bool { return strings.Contains(at.words+",", ","+word+",") }
	return at != nil && has(fmt.Sprint("user_id=", os.Getuid())) && has(fmt.Sprint("max_read=", farWrite)) && !has("allow_other")
}

// unanswered are the requests that a relay has sent and its server has not answered. Only root
// can count on being able to abort a connection, so another user's relay fails them itself
// when the server is lost, and all later ones.
type unanswered struct {
	mu   sync.Mutex
	ids  map[uint64]bool // ids is nil for root.
	lost bool
}

// add records a request. It returns false if the server is lost.
func (u *unanswered) add(p []byte) bool {
	if u.ids == nil {
		return true
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if op := binary.NativeEndian.Uint32(p[4:]); !u.lost && op != opForget && op != opForgetMany && op != opInterrupt {
		u.ids[binary.NativeEndian.Uint64(p[8:])] = true
	}
	return !u.lost
}

func (u *unanswered) remove(id uint64) {
	if u.ids != nil {
		u.mu.Lock()
		delete(u.ids, id)
		u.mu.Unlock()
	}
}

// fail answers all requests with ENOTCONN.
func (u *unanswered) fail(dev int) {
	u.mu.Lock()
	u.lost = true // From now on, add leaves ids unchanged.
	u.mu.Unlock()
	for id := range u.ids {
		_, _ = unix.Write(dev, replyTo(id, unix.ENOTCONN, nil)) // This fails for an interrupted request.
	}
}
