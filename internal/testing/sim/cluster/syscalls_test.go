package cluster

import (
	"io"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Each system call sends the requests that Linux would, except those for extended attributes. It refreshes the
// attributes of the directory and of a file that it opens, as a check of permissions does. Files are read and
// written whole, in one request.

const pageSize = 4096

// openFile is a file descriptor.
type openFile struct {
	*kernel
	inode *inode
	gofuse.OpenOut
}

// open is open(2), with O_CREAT if create is set. After ESTALE, Linux tries once more without its cache of names.
func (k directory) open(name string, create bool) (*openFile, error) {
	f, err := k.tryOpen(name, create, false)
	if err == unix.ESTALE {
		return k.tryOpen(name, create, true)
	}
	return f, err
}

func (k directory) tryOpen(name string, create, force bool) (*openFile, error) {
	if err := k.refresh(k.dir); err != nil {
		return nil, err
	}
	n, known := k.revalidate(name, force)
	var err error
	if n == nil && create {
		k.dir.lock.Lock()
		n, err = k.lookup(name, false)
		if n == nil && err == nil {
			defer k.dir.lock.Unlock()
			return k.create(name)
		}
		k.dir.lock.Unlock()
	} else if !known {
		k.dir.lock.RLock()
		n, err = k.lookup(name, false)
		k.dir.lock.RUnlock()
	}
	if err != nil {
		return nil, err
	}
	if n == nil {
		return nil, unix.ENOENT
	}
	defer k.release(n)
	return k.openInode(n)
}

func (k directory) create(name string) (*openFile, error) {
	in := gofuse.CreateIn{Flags: unix.O_CREAT | unix.O_RDWR, Mode: unix.S_IFREG | 0o644}
	k.creating++
	answer, err := k.call(opCreate, k.dir.id, bytesOf(&in), []byte(name+"\x00"))
	k.creating, k.created = k.creating-1, time.Now()
	if err != nil {
		return nil, err
	}
	out := structOf[gofuse.CreateOut](answer)
	d := k.enter(&out.EntryOut, k.version)
	k.setName(name, d)
	k.dir.expires = time.Time{}
	return &openFile{k.kernel, d.inode.hold(), out.OpenOut}, nil
}

func (k *kernel) openInode(n *inode) (*openFile, error) {
	if err := k.refresh(n); err != nil {
		return nil, err
	}
	out := gofuse.OpenOut{OpenFlags: gofuse.FOPEN_KEEP_CACHE}
	if !k.noOpen {
		answer, err := k.call(opOpen, n.id, bytesOf(&gofuse.OpenIn{Flags: unix.O_RDWR}))
		switch err {
		case nil:
			out = *structOf[gofuse.OpenOut](answer)
		case unix.ENOSYS:
			k.noOpen = true
		default:
			return nil, err
		}
	}
	if out.OpenFlags&gofuse.FOPEN_KEEP_CACHE == 0 {
		n.dropPages()
	}
	return &openFile{k, n.hold(), out}, nil
}

func (f *openFile) close() {
	if !f.noFlush && f.OpenFlags&gofuse.FOPEN_NOFLUSH == 0 {
		_, err := f.call(opFlush, f.inode.id, bytesOf(&gofuse.FlushIn{Fh: f.Fh}))
		f.noFlush = err == unix.ENOSYS
	}
	if f.noOpen {
		f.release(f.inode)
		return
	}
	r := f.send(opRelease, f.inode.id, bytesOf(&gofuse.ReleaseIn{Fh: f.Fh}))
	go func() {
		<-r.done
		f.release(f.inode)
	}()
}

func (f *openFile) read() ([]byte, error) {
	n := f.inode
	if err := f.refresh(n); err != nil {
		return nil, err
	}
	n.pages.Lock()
	defer n.pages.Unlock()
	if n.data == nil && n.attr.Size > 0 {
		size := (n.attr.Size + pageSize - 1) / pageSize * pageSize
		data, err := f.call(opRead, n.id, bytesOf(&gofuse.ReadIn{Fh: f.Fh, Size: uint32(size)}))
		if err != nil {
			return nil, err
		}
		n.data = data
	}
	return n.data[:min(len(n.data), int(n.attr.Size))], nil
}

// write overwrites the file with data that are at least as long. They enter the cache first, unless they fill
// only a part of a page that is not there.
func (f *openFile) write(data []byte) error {
	n := f.inode
	if n.data != nil || len(data)%pageSize == 0 {
		n.data = data
	}
	answer, err := f.call(opWrite, n.id, bytesOf(&gofuse.WriteIn{Fh: f.Fh, Size: uint32(len(data))}), data)
	f.expire(n)
	if err == nil && int(structOf[gofuse.WriteOut](answer).Size) != len(data) {
		err = io.ErrShortWrite
	}
	if err != nil {
		n.data = nil
		return err
	}
	n.attr.Size = uint64(len(data))
	return nil
}

// change is fchmod(2) or futimens(2). Linux takes the answer's attributes, whatever has happened meanwhile.
func (f *openFile) change(in gofuse.SetAttrInCommon) error {
	in.Valid, in.Fh = in.Valid|gofuse.FATTR_FH, f.Fh
	answer, err := f.call(opSetAttr, f.inode.id, bytesOf(&gofuse.SetAttrIn{SetAttrInCommon: in}))
	if err == nil {
		out := structOf[gofuse.AttrOut](answer)
		f.setAttr(f.inode, out.Attr, out.Timeout(), f.version)
	}
	return err
}

func (f *openFile) sync() error {
	return errorOf(f.call(opFsync, f.inode.id, bytesOf(&gofuse.FsyncIn{Fh: f.Fh})))
}

func (k *kernel) syncDirectory() error {
	return errorOf(k.call(opFsyncDir, k.root.id, bytesOf(&gofuse.FsyncIn{})))
}

func (k *kernel) statfs() error {
	return errorOf(k.call(opStatFS, k.root.id, bytesOf(&gofuse.InHeader{})))
}

// changeName runs a change of an existing name, with the directory locked.
func (k directory) changeName(name string, change func() error) error {
	if err := k.refresh(k.dir); err != nil {
		return err
	}
	k.dir.lock.Lock()
	defer k.dir.lock.Unlock()
	n, err := k.lookup(name, false)
	if err != nil {
		return err
	}
	if n == nil {
		return unix.ENOENT
	}
	defer k.release(n)
	err = change()
	switch err {
	case nil:
		k.expire(n)
		k.dir.expires = time.Time{}
	case unix.ENOENT, unix.EINTR:
		k.dir.names[name].expires = time.Time{}
	}
	return err
}

func (k directory) unlink(name string) error {
	return k.changeName(name, func() error {
		_, err := k.call(opUnlink, k.dir.id, named(name))
		if err == nil {
			k.setName(name, &dentry{})
		}
		return err
	})
}

// rename moves a dentry with its timeout.
func (k directory) rename(from, to string) error {
	return k.changeName(from, func() error {
		replaced, err := k.lookup(to, true)
		if err != nil {
			return err
		}
		defer k.release(replaced)
		_, err = k.call(opRename, k.dir.id, bytesOf(&gofuse.InHeader{}), bytesOf(&k.dir.id), []byte(from+"\x00"+to+"\x00"))
		if err == nil {
			k.setName(to, k.dir.names[from])
			delete(k.dir.names, from)
		}
		return err
	})
}

// run runs a program that uses the mount.
func (k *kernel) run(program func(*kernel) error) error {
	if k.unmounted {
		return unix.ENOTCONN
	}
	k.programs++
	<-k.initialized
	err := program(k)
	k.programs--
	if k.unmounted && k.programs == 0 {
		k.abort()
	}
	return err
}

func (k *kernel) unmount(flags int) error {
	switch {
	case k.unmounted:
		return unix.EINVAL
	case k.programs == 0:
		k.abort()
	case flags&unix.MNT_DETACH == 0:
		return unix.EBUSY
	}
	k.unmounted = true
	return nil
}
