package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// kernel models Linux for one mount. It keeps names, attributes and data for as long
// as the answers allow, also after its connection has ended, and takes the locks for which a notice must wait.
type kernel struct {
	fuseDevice
	holder          holder
	initialized     chan struct{}
	flags           uint32 // The answer to INIT has these capabilities.
	noOpen, noFlush bool   // The server has answered ENOSYS.
	unmounted       bool
	programs        int // programs counts those that use the mount.

	creating int       // So many requests to create a file are unanswered.
	created  time.Time // The last one was answered then.

	root    *inode
	inodes  map[uint64]*inode
	version uint64 // version orders requests against changes of attributes.
}

// directory is the directory in which a program looks names up. The program holds its inode.
type directory struct {
	*kernel
	dir *inode
}

func (k *kernel) top() directory { return directory{k, k.root} }

type dentry struct {
	inode   *inode // inode is nil for a name that is known to be absent.
	expires time.Time
}

type inode struct {
	id      uint64
	lookups uint64
	users   int // users counts dentries and programs.

	attr    gofuse.Attr
	expires time.Time
	version uint64

	pages sync.Mutex // A READ holds this lock.
	data  []byte     // data is the whole file, or nil.

	lock  sync.RWMutex // This is a directory's inode lock.
	names map[string]*dentry
}

func newKernel(w *world) *kernel {
	root := &inode{id: gofuse.FUSE_ROOT_ID, users: 1, names: map[string]*dentry{}}
	k := &kernel{initialized: make(chan struct{}), root: root, inodes: map[uint64]*inode{root.id: root}}
	k.fuseDevice = fuseDevice{w: w, notify: k.invalidate}
	const offered = gofuse.CAP_BIG_WRITES | gofuse.CAP_AUTO_INVAL_DATA | gofuse.CAP_NO_OPEN_SUPPORT | gofuse.CAP_POSIX_LOCKS | gofuse.CAP_INIT_EXT |
		gofuse.CAP_READDIRPLUS | gofuse.CAP_READDIRPLUS_AUTO
	go func() {
		defer close(k.initialized)
		answer, err := k.call(opInit, 0, bytesOf(&gofuse.InitIn{Major: 7, Minor: 40, Flags: offered, Flags2: gofuse.CAP_HAS_RESEND >> 32}))
		if err == nil {
			k.flags = structOf[gofuse.InitOut](answer).Flags
		}
	}()
	return k
}

// invalidate obeys a notice.
func (k *kernel) invalidate(code int32, body []byte) unix.Errno {
	switch code {
	case noticeInode:
		notice := structOf[gofuse.NotifyInvalInodeOut](body)
		n := k.inodes[notice.Ino]
		if n == nil {
			return unix.ENOENT
		}
		k.expire(n)
		if notice.Off >= 0 {
			n.dropPages()
		}
	case noticeEntry:
		name := string(body[unsafe.Sizeof(gofuse.NotifyInvalEntryOut{}) : len(body)-1])
		dir := k.inodes[structOf[gofuse.NotifyInvalEntryOut](body).Parent].hold()
		if dir == nil {
			return unix.ENOENT
		}
		defer k.release(dir)
		dir.lock.Lock()
		defer dir.lock.Unlock()
		if dir.names[name] == nil {
			return unix.ENOENT
		}
		dir.expires = time.Time{}
		directory{k, dir}.setName(name, nil)
	default:
		k.w.failf("the model does not know FUSE notice %d", code)
	}
	return 0
}

// expire drops an inode's attributes, and those in the answers that are on their way.
func (k *kernel) expire(n *inode) {
	k.version++
	n.version, n.expires = k.version, time.Time{}
}

func (n *inode) dropPages() {
	n.pages.Lock()
	defer n.pages.Unlock()
	n.data = nil
}

// setAttr takes the attributes from the answer to a request that was sent at the given version.
func (k *kernel) setAttr(n *inode, attr gofuse.Attr, timeout time.Duration, asked uint64) {
	if n.version > asked {
		return
	}
	resized := attr.Size != n.attr.Size
	modified := !attr.ModTime().Equal(n.attr.ModTime()) && k.flags&gofuse.CAP_AUTO_INVAL_DATA != 0
	k.version++
	n.attr, n.expires, n.version = attr, time.Now().Add(timeout), k.version
	if resized || modified {
		n.dropPages()
	}
}

// refresh asks for attributes that have expired.
func (k *kernel) refresh(n *inode) error {
	if time.Now().Before(n.expires) {
		return nil
	}
	asked := k.version
	answer, err := k.call(opGetAttr, n.id, bytesOf(&gofuse.GetAttrIn{}))
	if err == nil {
		out := structOf[gofuse.AttrOut](answer)
		k.setAttr(n, out.Attr, out.Timeout(), asked)
	}
	return err
}

// enter counts the inode in an answer, and returns a dentry that holds it.
func (k *kernel) enter(out *gofuse.EntryOut, asked uint64) *dentry {
	d := &dentry{expires: time.Now().Add(out.EntryTimeout())}
	if out.NodeId == 0 {
		return d
	}
	if k.inodes[out.NodeId] == nil {
		k.inodes[out.NodeId] = &inode{id: out.NodeId, names: map[string]*dentry{}}
	}
	d.inode = k.inodes[out.NodeId].hold()
	d.inode.lookups++
	k.setAttr(d.inode, out.Attr, out.AttrTimeout(), asked)
	return d
}

// hold keeps an inode, which may be nil, until release.
func (n *inode) hold() *inode {
	if n != nil {
		n.users++
	}
	return n
}

func (k *kernel) release(n *inode) {
	if n == nil {
		return
	}
	n.users--
	if n.users == 0 {
		for _, name := range slices.Sorted(maps.Keys(n.names)) {
			directory{k, n}.setName(name, nil)
		}
		delete(k.inodes, n.id)
		k.send(opForget, n.id, bytesOf(&gofuse.ForgetIn{Nlookup: n.lookups}))
	}
}

// setName replaces a name's dentry. With nil, the name is unknown.
func (k directory) setName(name string, d *dentry) {
	if old := k.dir.names[name]; old != nil {
		k.release(old.inode)
	}
	k.dir.names[name] = d
}

func (k directory) askName(name string) (*dentry, error) {
	asked := k.version
	answer, err := k.call(opLookup, k.dir.id, named(name))
	switch err {
	case nil:
		return k.enter(structOf[gofuse.EntryOut](answer), asked), nil
	case unix.ENOENT:
		return &dentry{}, nil
	}
	return &dentry{}, err
}

// revalidate reports whether the cache knows a name, and returns its inode, held. It asks again about a file whose
// dentry has expired, or if forced, for which Linux does not lock the directory.
func (k directory) revalidate(name string, force bool) (n *inode, known bool) {
	d := k.dir.names[name]
	if d == nil {
		return nil, false
	}
	n = d.inode.hold()
	if !force && time.Now().Before(d.expires) {
		return n, true
	}
	if n != nil {
		fresh, _ := k.askName(name) // After an error, the name is unknown.
		k.release(fresh.inode)
		if fresh.inode == n {
			d.expires = fresh.expires
			return n, true
		}
	}
	k.release(n)
	k.setName(name, nil)
	return nil, false
}

// lookup returns a name's inode, held, or nil if there is none. The caller has locked the directory.
func (k directory) lookup(name string, force bool) (*inode, error) {
	n, known := k.revalidate(name, force)
	if known {
		return n, nil
	}
	d, err := k.askName(name)
	if err == nil {
		k.setName(name, d)
	}
	return d.inode.hold(), err
}
