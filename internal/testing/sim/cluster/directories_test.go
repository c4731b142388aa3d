package cluster

import (
	"encoding/binary"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// These are the system calls for subdirectories. The model keeps no listings.

func (k directory) mkdir(name string) error {
	k.dir.lock.Lock()
	defer k.dir.lock.Unlock()
	if _, err := k.lookup(name, true); err != nil {
		return err
	}
	answer, err := k.call(opMkdir, k.dir.id, bytesOf(&gofuse.MkdirIn{Mode: 0o755}), []byte(name+"\x00"))
	if err == nil {
		k.setName(name, k.enter(structOf[gofuse.EntryOut](answer), k.version))
		k.dir.expires = time.Time{}
	}
	return err
}

// find returns a name's inode, held, with attributes that have not expired.
func (k directory) find(name string) (*inode, error) {
	k.dir.lock.RLock()
	n, err := k.lookup(name, false)
	k.dir.lock.RUnlock()
	if n == nil && err == nil {
		err = unix.ENOENT
	}
	if err == nil {
		err = k.refresh(n)
	}
	if err != nil {
		k.release(n)
		return nil, err
	}
	return n, nil
}

// within runs a program in a subdirectory.
func (k directory) within(name string, program func(directory) error) error {
	n, err := k.find(name)
	if err != nil {
		return err
	}
	defer k.release(n)
	return program(directory{k.kernel, n})
}

func (k directory) stat(name string) (gofuse.Attr, error) {
	n, err := k.find(name)
	if err != nil {
		return gofuse.Attr{}, err
	}
	defer k.release(n)
	return n.attr, nil
}

// list returns the directory's names, and caches the attributes that come with them.
func (k directory) list() (names []string, err error) {
	for offset := uint64(0); ; {
		var more []string
		more, offset, err = k.listFrom(offset)
		if len(more) == 0 {
			return names, err
		}
		names = append(names, more...)
	}
}

func (k directory) listFrom(offset uint64) (names []string, next uint64, err error) {
	const entrySize, direntSize = int(unsafe.Sizeof(gofuse.EntryOut{})), 24
	k.dir.lock.RLock()
	defer k.dir.lock.RUnlock()
	asked := k.version
	answer, err := k.call(opReadDirPlus, k.dir.id, bytesOf(&gofuse.ReadIn{Offset: offset, Size: pageSize}))
	for len(answer) > 0 {
		entry, dirent := structOf[gofuse.EntryOut](answer), answer[entrySize:]
		length := int(binary.NativeEndian.Uint32(dirent[16:]))
		name := string(dirent[direntSize : direntSize+length])
		if entry.NodeId != 0 && name != "." && name != ".." {
			k.setName(name, k.enter(entry, asked))
		}
		names, next = append(names, name), binary.NativeEndian.Uint64(dirent[8:])
		answer = dirent[(direntSize+length+7)&^7:]
	}
	return names, next, err
}
