package fuse

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Two options prepare a mount for a file server that exports it again. They hold for the life of the mount: a kernel
// fails the open files of an inode whose generation changes. So they travel in the process ID of the kernel's INIT,
// which every ticket keeps. No kernel sets these bits.
const (
	// FlagNFSExport keeps a file handle from naming another file, and makes changes of names and attributes durable immediately.
	// Modes give nobody more than ACLs do.
	FlagNFSExport = 1 << 30
	// FlagGMTVersions lists versions by their times, as Samba's shadow_copy2 expects.
	FlagGMTVersions = 1 << 31
	// ReexportFlags are the bits of Options.Flags that are not for mount(2).
	ReexportFlags = FlagNFSExport | FlagGMTVersions

	pidAt = int(unsafe.Offsetof(gofuse.InHeader{}.Pid))
)

var reexportOptions = map[string]uintptr{"nfs_export": FlagNFSExport, "gmt_versions": FlagGMTVersions}

// withReexportFlags marks an INIT request, in place, with those of a mount's flags that its responder must know.
func withReexportFlags(init []byte, flags uintptr) []byte {
	if len(init) >= requestHeader {
		binary.NativeEndian.PutUint32(init[pidAt:], uint32(flags&ReexportFlags))
	}
	return init
}

// applyReexportFlags follows the marks of an INIT request.
func (r *raw) applyReexportFlags(init []byte) {
	flags := binary.NativeEndian.Uint32(init[pidAt:])
	r.nfsExport = flags&FlagNFSExport != 0
	if flags&FlagGMTVersions != 0 && r.past != nil && r.past.Times != nil {
		r.past.List, r.past.Find = namedByTime(r.past.Versions)
	}
}

// generation tells apart the files that have had one node ID. A restore hands out inode numbers again, and
// versions take turns in a slot. The time of birth is stored, so every machine computes the same generation.
func (r *raw) generation(a *fs.Attr) uint64 {
	switch {
	case !r.nfsExport:
		return 1
	case r.slot != nil:
		return fold(uint64(a.Btime) + r.slot.number)
	case a.Ino == gofuse.FUSE_ROOT_ID: // The kernel has made the root with this generation.
		return 0
	}
	return fold(uint64(a.Btime))
}

// fold reduces a number to the 32 bits that a handle has for the generation.
func fold(n uint64) uint64 { return uint64(uint32(n>>32) + uint32(n)) }

// shownMode returns the mode that the kernel gets. NFS-Ganesha opens files as root, after it has checked the client
// against the mode alone, where the group's bits are an ACL's mask.
func (r *raw) shownMode(a *fs.Attr) uint32 {
	if !r.nfsExport {
		return a.Mode
	}
	ownerOnly := a.Mode &^ 0o077
	mode, acl, err := r.c.AccessACL(a.Ino)
	if err != nil {
		return ownerOnly
	}
	return ownerOnly | a.Mode&files.ModeWithoutACL(mode, acl) // a may have the mask of an ACL that has been removed since.
}

// commitForNFS makes a change of names or attributes durable. NFS clients never send one again, and NFS-Ganesha does
// not sync it. A replay therefore never creates a file again, which would give it another generation.
func (r *raw) commitForNFS(p []byte) error {
	switch op := opcode(p); {
	case !r.nfsExport || r.c.Recovering():
		return nil
	case kindOf(op, p) == kindNaming:
		return r.c.Fsync(r.ctx(), r.root)
	case op == opSetAttr || op == opSetXattr || op == opRemoveXattr:
		return r.c.Fsync(r.ctx(), r.node(nodeID(p)))
	}
	return nil
}

// hasShareState reports whether a node is the top directory of an NFS share, where shares keep their locks and clients.
func (r *raw) hasShareState(id uint64) bool { return r.nfsExport && r.node(id) == r.root }

// unlisted reports whether listings of a directory leave out an entry. NFS-Ganesha cannot hide a name, so a client's
// "chown -R" or "rsync --delete" would otherwise break the share.
func (r *raw) unlisted(dir uint64, e *fs.Entry) bool {
	return r.hasShareState(dir) && (e.Name == ".atoll-nfs" || e.Name == ".atoll-smb")
}

// namedByTime returns a List and a Find for names such as @GMT-2026.12.28-19.11.48. Such a name means the last
// version of that second. Find still knows the usual names.
func namedByTime(v Versions) (list func() []string, find func(string) (uint64, error)) {
	numbers := func() map[string]uint64 {
		byName := map[string]uint64{}
		for number, taken := range v.Times() {
			name := taken.In(time.UTC).Format("@GMT-2006.01.02-15.04.05")
			byName[name] = max(byName[name], number)
		}
		return byName
	}
	list = func() []string { return slices.Sorted(maps.Keys(numbers())) }
	find = func(name string) (uint64, error) {
		if number, ok := numbers()[name]; ok {
			return number, nil
		}
		return v.Find(name)
	}
	return list, find
}

// WithReexportOptions adds the options of some flags to options of mount(8).
func WithReexportOptions(words string, flags uintptr) string {
	for _, word := range slices.Sorted(maps.Keys(reexportOptions)) {
		if flags&reexportOptions[word] != 0 {
			words += "," + word
		}
	}
	return words
}
