package fuse

import (
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Kernel takes the place of Linux and of the holders in a simulation. Mount points are still real directories, and
// there are no fences and no lock mirror.
type Kernel interface {
	// Mount puts a new connection on a directory, in the place of any that is there.
	Mount(dir string) Connection
	// TakeHeld returns what Connection.Hold has kept for a directory, or a nil Connection. The caller owns the descriptor.
	TakeHeld(dir string) (c Connection, state []byte, journal int)
}

// Connection is a simulated connection of FUSE. Its methods return what the system calls on /dev/fuse would.
type Connection interface {
	Read(request []byte) (int, error)
	Write(message []byte) unix.Errno
	// SetNonblock also wakes the calls of Read that wait.
	SetNonblock(on bool)
	// Abort ends the connection, and leaves its mount in the tree.
	Abort()
	Disconnected() bool
	// Hold keeps the connection, a state and a journal's descriptor beyond the end of this process. A standby does
	// so only until Close.
	Hold(state []byte, journal int, standby bool)
	Close() error
	Unmount(flags int) error
	Mounted() bool
}

// endpoint is this process's end of a connection of FUSE.
type endpoint struct {
	fd        int
	simulated Connection // If this is set, fd is -1.
}

// mountEndpoint mounts a connection whose reads have up to maxRead bytes.
func mountEndpoint(dir string, o Options, maxRead int) (endpoint, error) {
	if o.Kernel != nil {
		return endpoint{fd: -1, simulated: o.Kernel.Mount(dir)}, nil
	}
	fd, err := mountDevice(dir, o, maxRead)
	return endpoint{fd: fd}, err
}

func (e endpoint) readRequest(buf []byte) (int, error) {
	if e.simulated != nil {
		return e.simulated.Read(buf)
	}
	return unix.Read(e.fd, buf)
}

func (e endpoint) setNonblock(on bool) {
	if e.simulated != nil {
		e.simulated.SetNonblock(on)
		return
	}
	_ = unix.SetNonblock(e.fd, on) // This fails only for a bad descriptor.
}

func (e endpoint) disconnected() bool {
	if e.simulated != nil {
		return e.simulated.Disconnected()
	}
	return disconnected(e.fd)
}

// mayAbort reports whether this process can count on abort.
func (e endpoint) mayAbort() bool { return e.simulated != nil || os.Getuid() == 0 }

// abort ends the connection, which has the given number.
func (e endpoint) abort(minor int) error {
	if e.simulated != nil {
		e.simulated.Abort()
		return nil
	}
	return cutDevice(e.fd, minor)
}

func (e endpoint) close() error {
	if e.simulated != nil {
		return e.simulated.Close()
	}
	return unix.Close(e.fd)
}

func (e endpoint) unmount(owner *sync.WaitGroup, dir string, flags int) error {
	if e.simulated != nil {
		return e.simulated.Unmount(flags)
	}
	return unmountOwn(owner, dir, flags)
}

// find is the function find, which does not see a simulated mount.
func (e endpoint) find(dir string) *place {
	switch {
	case e.simulated == nil:
		return find(dir)
	case e.simulated.Mounted():
		return &place{dir: dir, kind: kernelType}
	}
	return nil
}
