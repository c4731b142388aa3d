package files

import (
	"encoding/binary"
	"strconv"
)

// ACLAttribute is the extended attribute that holds a file's POSIX ACL.
const ACLAttribute = "system.posix_acl_access"

// ModeWithoutACL returns the mode for a copy that loses its ACL, which is in Linux's format. The
// copy gives nobody more than the original did.
//
// The original's mode will not do: its group bits are the ACL's mask, and whom the ACL names would
// get the rights of the group or of others.
func ModeWithoutACL(mode uint32, acl []byte) uint32 {
	const (
		headerBytes, entryBytes            = 4, 8
		namedUser, owningGroup, namedGroup = 2, 4, 8
	)
	mask := mode >> 3 & 7
	group, others := mask, mode&7
	for off := headerBytes; off+entryBytes <= len(acl); off += entryBytes {
		rights := uint32(binary.LittleEndian.Uint16(acl[off+2:])) & mask
		switch binary.LittleEndian.Uint16(acl[off:]) {
		case namedUser:
			group, others = group&rights, others&rights
		case owningGroup:
			group &= rights
		case namedGroup: // Those of its members who are in the owning group had that group's rights too.
			others &= rights
		}
	}
	return mode&^0o77 | group<<3 | others
}

// permWithoutACL is Perm for a copy that loses the entry's ACL.
func (e *Entry) permWithoutACL() uint32 {
	if n, err := strconv.ParseUint(e.ModeWithoutACL, 8, 32); err == nil {
		return uint32(n)
	}
	return e.Perm()
}
