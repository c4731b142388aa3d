package mimei

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Backend is the cluster, as far as this gateway needs it. Media have names, and
// versions numbers that are never used twice. Errors are of the kinds of package
// atoll. Methods may be called concurrently. Those that open or change something are
// authorized for PrincipalOf their context.
type Backend interface {
	// Login checks a password; ErrDenied.
	Login(ctx context.Context, name, password string) (User, error)
	// User finds a user by name; ErrNotExist.
	User(ctx context.Context, name string) (User, error)
	// Account returns what tells the user of a name from others who have had it, or "".
	Account(ctx context.Context, name string) (string, error)
	// Register makes a user; ErrExist.
	Register(ctx context.Context, name, password string) error

	// Create makes an empty medium; ErrExist.
	Create(ctx context.Context, m Medium) error
	// Find describes a database or file system; ErrNotExist.
	Find(ctx context.Context, name string) (Medium, error)
	// Remove moves a medium to the trash.
	Remove(ctx context.Context, name string) error
	// NameOf returns the name of the medium with an id, "" while it is in the trash;
	// ErrNotExist when it is gone for good.
	NameOf(ctx context.Context, id string) (string, error)
	// Visit opens a medium, or with number a version of it to read. It fails with
	// *Elsewhere when another server has the medium open.
	Visit(ctx context.Context, kind Kind, name string, number uint64) (*Visit, error)
	// Lock, with on, stores what was acknowledged, ends every use of a medium's present
	// state, and from then on admits only Visit, also after a crash. Without on it admits
	// the other gateways again. It fails with *Elsewhere as Visit does.
	Lock(ctx context.Context, kind Kind, name string, on bool) error

	// State tells which versions a medium has.
	State(ctx context.Context, name string) (State, error)
	// Backup makes a version of what is acknowledged now, and returns its number.
	Backup(ctx context.Context, name, memo string, props map[string]string) (uint64, error)
	Release(ctx context.Context, name string, number uint64) error
	// Restore makes the medium what it was at a version.
	Restore(ctx context.Context, name string, number uint64) error
	DeleteVersion(ctx context.Context, name string, number uint64) error
	// Clone makes a medium that begins as a version of another.
	Clone(ctx context.Context, name string, number uint64, to Medium) error

	// Cluster describes where this is.
	Cluster(ctx context.Context) (Cluster, error)
}

// Kind is what lies in a medium.
type Kind string

// The kinds of media that MiMei knows.
const (
	KindDB Kind = "db"
	KindFS Kind = "fs"
)

// User is who may log in.
type User struct {
	Name  string
	Admin bool
	// Mark is a secret that changes with the password, and when another gets the name.
	Mark string
	// Grants are those that the user has got from the owners of media outside MiMei's directory.
	Grants []catalog.Grant
	// Right is what a session of the user holds.
	Right auth.Right
}

// Medium is a medium that is there, or is to be made.
type Medium struct {
	Name, Owner, Description string
	ID                       string // of one that is there; never used twice
	Kind                     Kind
	Split                    bool // a database whose types have keys of their own
}

// State is the versions of a medium.
type State struct {
	Versions []Version // by number
	Release  uint64
	Parent   uint64 // the version that the present state grew from
}

// Version is one of them.
type Version struct {
	Number       uint64
	Time         time.Time
	Memo         string
	Used, Unique int64 // bytes
	Props        map[string]string
}

// Visit is the use of an open medium; one of DB and Files is set, and none of a
// database that another server has open. Leave it when it is not needed any more.
type Visit struct {
	DB    *db.DB
	Files Files // of this visit alone
	far   *far  // the server that has it open, nil for this one
	// Watch has a function called with each change of a file system, until Leave. It is
	// called once at most, before Leave, and notify as fs.ClientOptions.Notify.
	Watch func(notify func(fs.Change))

	changes changes
	// Ended is closed when a restore, or the loss of the medium, has ended this
	// one: leave it and visit again.
	Ended <-chan struct{}
	Leave func()
}

// Files is a file system that is open here or at another server. Its methods are those
// of fs.Client.
type Files interface {
	Attr(ino uint64) (fs.Attr, error)
	Lookup(parent uint64, name string) (fs.Attr, error)
	Readlink(ino uint64) (string, error)
	ReadDir(ino, cookie uint64, fn func(*fs.Entry) bool) error
	ReadDirAttr(ino, cookie uint64, fn func(*fs.Entry, *fs.Attr) bool) error
	Usage(ctx context.Context, dir uint64) (fs.Usage, error)
	Quota(ctx context.Context, id uint64) (fs.Quota, fs.Usage, error)

	Make(parent uint64, name string, m fs.Make) (fs.Attr, error)
	Temp(parent uint64, m fs.Make) (fs.Attr, error)
	Link(ino, parent uint64, name string) (fs.Attr, error)
	Rename(parent uint64, name string, newParent uint64, newName string, flags uint32) error
	Unlink(parent uint64, name string) error
	Rmdir(parent uint64, name string) error
	SetAttr(ctx context.Context, ino uint64, s fs.Set) (fs.Attr, error)
	GetXattr(ino uint64, name string) ([]byte, error)
	ListXattr(ino uint64) ([]string, error)
	SetXattr(ino uint64, name string, value []byte, flags uint32) error
	RemoveXattr(ino uint64, name string) error

	Read(ctx context.Context, ino uint64, p []byte, off int64) (int, error)
	Write(ctx context.Context, ino uint64, p []byte, off int64, kill bool) error
	Copy(ctx context.Context, from uint64, off int64, to uint64, dst, n int64) (int64, error)
	Seek(ino uint64, off int64, hole bool) (int64, error)
	Fsync(ctx context.Context, ino uint64) error

	Hold(ino uint64)
	Forget(ino, n uint64)
}

var _ Files = (*fs.Client)(nil)

// Cluster is what GetVar tells of the place.
type Cluster struct {
	ID, Server, Version string
	CA                  string   // the hash of its authority
	Servers             []string // the addresses of their APIs
}
