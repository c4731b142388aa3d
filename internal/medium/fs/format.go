package fs

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The index is a Pebble database, which has checksums of its own. A key is a letter
// and big-endian numbers of 8 bytes; numbers in values are little-endian. A page is
// 4 KiB of a file or of the volume.
//
//	s                what this is: "atollfs", 0, version (2; 1 knows no eras, and may have no totals;
//	                 3 is a bucket; 4 is a bucket with versioning)
//	n                inode numbers below this one may be in use
//	i inode          an inode
//	d inode cookie   an entry of a directory: inode (8), type (1), name
//	b inode name     in a bucket, the same entry in byte order: inode (8); a directory's name ends in "/"
//	c                every entry has such a key
//	z                in a bucket: version (1 byte: 1), when the whole arrived in nanoseconds, medium, and the
//	                 highest version number up to which that holds; earlier releases ignore and keep it
//	h                in format 4: versioning (1: 1 enabled, 2 suspended), Object Lock (1), the default retention's
//	                 mode (1), days (2) and years (2), and the medium for which Object Lock was configured (8)
//	V                in format 4: inode numbers below this one (8) are older than versioning; 1 (1) if that is only
//	                 an upper bound; release 0.5.0 ignores and keeps it
//	y key            an object's key that has versions: highest sequence number, that of the null version
//	                 or 0, and how many versions there are (8 each)
//	w key 0 number   a version that is not at its key's path, by its inverted sequence number: inode (8),
//	                 whose directory is the root
//	x inode region   where 16 MiB of a file are
//	a inode name     an extended attribute; trusted.atoll.flags (4): 16 immutable, 32 append-only
//	o inode          it has no name and was in use when this was written
//	f page           free room of the volume: its length in pages; so are the next
//	g page           freed room that is to be discarded first
//	v page           room that the allocator has in hand; none at page 0: nobody has opened the file
//	                 system since m or j was written
//	u page           of that, what it has given out
//	t                there are totals
//	t directory      what is below it, and what of that the one above knows
//	t user           what a user owns; 2^63 and the number
//	q directory      its quota, or that of a user: bytes, files
//	p round dir      it may have something to tell that
//	r page           pages that several files have: length, number of users (2 or more)
//	e                the present era
//	k                how long what is removed is kept, in nanoseconds
//	l inode dir      how many names a file has there that has or had several
//	m                parked sessions of mounts, from a close to the next open
//	j 0              sessions of mounts that can be recovered after a crash
//	j                the same in version 1, which is only read
//	j session slot   a request that was applied, in varints: serial number, request, inode;
//	                 for an append also its end, for another write 0 and its length
//
// A cookie is the hash of the name (xxHash, 55 bits) and 7 bits that tell names of
// equal hash apart.
const (
	keySuper   = 's'
	keyNext    = 'n'
	keyInode   = 'i'
	keyEntry   = 'd'
	keyExtents = 'x'
	keyAttr    = 'a'
	keyOrphan  = 'o'
	keyFree    = 'f'
	keyFreed   = 'g'
	keyHeld    = 'v'
	keyUsed    = 'u'
	keyShared  = 'r'
	keyTally   = 't'
	keyTell    = 'p'
	keyQuota   = 'q'
	keyEra     = 'e'
	keyNames   = 'l'
	keyTrash   = 'k'

	keySorted    = 'b'
	keyAllSorted = 'c'
	keyArrival   = 'z'

	keyVersioning = 'h'
	keyStart      = 'V'
	keyObject     = 'y'
	keyHistory    = 'w'

	keySessions = 'm'
	keyRecovery = 'j'
)

const (
	magic   = "atollfs\x00"
	version = 1 // of inodes
	format1 = 1 // of the whole
	format2 = 2
	format3 = 3
	format4 = 4

	objectVersion    = 2 // Inodes have this version if they have any of a bucket's fields.
	versionedVersion = 3 // They have this one if they have any of versioning's.
)

// slotBits is how much of a cookie tells names of equal hash apart.
const slotBits = 7

// firstCookie is the least one of an entry; what lies below is for "." and "..".
const firstCookie = 1 << slotBits

// key makes a key of a prefix and up to two numbers.
type key [17]byte

func key1(kind byte, a uint64) (k key) {
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], a)
	return k
}

func key2(kind byte, a, b uint64) (k key) {
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], a)
	binary.BigEndian.PutUint64(k[9:], b)
	return k
}

func (k *key) one() []byte { return k[:9] }
func (k *key) two() []byte { return k[:17] }

// attrKey is the key of an extended attribute.
func attrKey(ino uint64, name string) []byte {
	k := key1(keyAttr, ino)
	return append(k[:9:9], name...)
}

// cookieOf returns the first cookie that an entry of this name may have. It is
// never below firstCookie.
func cookieOf(name string) uint64 {
	return max(xxhash.Sum64String(name)>>9, 1) << slotBits
}

// entry is what a directory says of a name.
type entry struct {
	ino    uint64
	kind   uint8 // type bits of the mode, shifted down by 12
	name   string
	cookie uint64
}

func appendEntry(b []byte, e entry) []byte {
	b = binary.LittleEndian.AppendUint64(b, e.ino)
	b = append(b, e.kind)
	return append(b, e.name...)
}

func decodeEntry(b []byte) (e entry, err error) {
	if len(b) < 10 {
		return e, fmt.Errorf("entry of %d bytes: %w", len(b), atoll.ErrCorrupt)
	}
	return entry{ino: binary.LittleEndian.Uint64(b), kind: b[8], name: string(b[9:])}, nil
}

// Flags of an inode's record.
const (
	flagInline   = 1 << iota // the file's bytes follow
	flagTarget               // a symbolic link's target follows
	flagExtents              // the first region's extents follow
	flagXattrs               // there are extended attributes
	flagCollided             // a directory with names of equal hash
	flagDefault              // a directory with a default ACL
	flagShared               // others may have some of its pages
	flagLinked               // a file has or had several names
)

// recordSize is the fixed part of an inode's record.
const recordSize = 2 + 2 + 5*4 + 4*8 + 4*8

// An inode; times are nanoseconds since 1970:
//
//	 0  1  version (1)
//	 1  1  flags: 1 bytes of the file follow, 2 target of a link, 4 extents of the
//	       first region, 8 has extended attributes, 16 names of equal hash,
//	       32 has a default ACL, 64 others may have some of its pages,
//	       128 a file that has or had several names
//	 2  2  0
//	 4  4  mode    8  4  links   12  4  user   16  4  group   20  4  device
//	24  8  size   32  8  pages   40  8  directory   48  8  entries
//	56  8  access 64  8  change of data   72  8  change   80  8  birth
//	88     what the flags say
//
// In a bucket, an inode may have version 2. That has more fields before what the flags say:
//
//	88  8  change stamp of a file's data; 0: unchanged since the file system became a bucket;
//	       of a directory, when it was last renamed or got a label back, or 0
//	96  1  1: a directory that exists only for the objects below it; else 0
//	97  2  length of the label
//	99     label
//
// In format 4, an inode may have version 3. That has the fields of version 2, and these after the label:
//
//	 0  8  sequence number among the versions of its key; 0: it is no version
//	 8  1  flags: 1 delete marker, 2 legal hold, 4 a directory that may have versions below it
//	 9  1  retention: 0 none, 1 governance, 2 compliance
//	10  8  when that ends   18  8  when it was set
type record struct {
	flags                       uint8
	mode, nlink, uid, gid, rdev uint32
	size, pages                 int64
	parent                      uint64
	entries                     int64
	atime, mtime, ctime, btime  int64
	tail                        []byte
	objectFields
	versionFields
}

// objectFields are what version 2 adds to an inode.
type objectFields struct {
	stamp    uint64
	implicit bool
	label    string
}

// objectFieldsSize is their size without the label.
const objectFieldsSize = 8 + 1 + 2

func (o objectFields) append(b []byte) []byte {
	b = append(binary.LittleEndian.AppendUint64(b, o.stamp), 0)
	if o.implicit {
		b[len(b)-1] = 1
	}
	return append(binary.LittleEndian.AppendUint16(b, uint16(len(o.label))), o.label...)
}

func decodeObjectFields(b []byte, mayBeZero bool) (o objectFields, rest []byte, err error) {
	if len(b) >= objectFieldsSize && b[8] <= 1 {
		if end := objectFieldsSize + int(binary.LittleEndian.Uint16(b[9:])); end <= len(b) {
			o, rest = objectFields{binary.LittleEndian.Uint64(b), b[8] == 1, string(b[objectFieldsSize:end])}, b[end:]
		}
	}
	if rest == nil || o == (objectFields{}) && !mayBeZero {
		return o, nil, fmt.Errorf("an object's fields in an inode: %w", atoll.ErrCorrupt)
	}
	return o, rest, nil
}

func (r *record) append(b []byte) []byte {
	le := binary.LittleEndian
	start := len(b)
	b = append(b, version, r.flags, 0, 0)
	for _, v := range [...]uint32{r.mode, r.nlink, r.uid, r.gid, r.rdev} {
		b = le.AppendUint32(b, v)
	}
	for _, v := range [...]uint64{
		uint64(r.size), uint64(r.pages), r.parent, uint64(r.entries),
		uint64(r.atime), uint64(r.mtime), uint64(r.ctime), uint64(r.btime),
	} {
		b = le.AppendUint64(b, v)
	}
	if r.versionFields != (versionFields{}) {
		b[start] = versionedVersion
		b = r.versionFields.append(r.objectFields.append(b))
	} else if r.objectFields != (objectFields{}) {
		b[start] = objectVersion
		b = r.objectFields.append(b)
	}
	return append(b, r.tail...)
}

// decodeRecord is the inverse of append; tail lies in b.
func decodeRecord(b []byte) (r record, err error) {
	if len(b) < recordSize {
		return r, fmt.Errorf("inode of %d bytes: %w", len(b), atoll.ErrCorrupt)
	}
	if b[0] < version || b[0] > versionedVersion {
		return r, fmt.Errorf("inode of format %d: %w", b[0], atoll.ErrVersion)
	}
	le := binary.LittleEndian
	r.flags = b[1]
	for i, p := range [...]*uint32{&r.mode, &r.nlink, &r.uid, &r.gid, &r.rdev} {
		*p = le.Uint32(b[4+4*i:])
	}
	u := func(i int) int64 { return int64(le.Uint64(b[24+8*i:])) }
	r.size, r.pages, r.parent, r.entries = u(0), u(1), uint64(u(2)), u(3)
	r.atime, r.mtime, r.ctime, r.btime = u(4), u(5), u(6), u(7)
	r.tail = b[recordSize:]
	if r.size < 0 || r.pages < 0 || r.entries < 0 {
		return r, fmt.Errorf("inode of size %d: %w", r.size, atoll.ErrCorrupt)
	}
	if b[0] >= objectVersion {
		r.objectFields, r.tail, err = decodeObjectFields(r.tail, b[0] == versionedVersion)
	}
	if b[0] == versionedVersion && err == nil {
		r.versionFields, r.tail, err = decodeVersionFields(r.tail)
	}
	return r, err
}

// extent says that n pages of a file from page on lie in the volume from at on.
type extent struct{ page, n, at int64 }

func (e extent) end() int64 { return e.page + e.n }

// appendExtents writes extents, each as three varints:
//
//	pages of the file since the last one ended, or since the region began
//	length in pages
//	page of the volume, relative to where the last one ended (signed)
func appendExtents(b []byte, list []extent, base int64) []byte {
	page, at := base, int64(0)
	for _, e := range list {
		b = binary.AppendUvarint(b, uint64(e.page-page))
		b = binary.AppendUvarint(b, uint64(e.n))
		b = binary.AppendVarint(b, e.at-at)
		page, at = e.end(), e.at+e.n
	}
	return b
}

// decodeExtents is the inverse; it refuses what does not lie in the region.
func decodeExtents(b []byte, base int64) ([]extent, error) {
	var list []extent
	bad := func() error { return fmt.Errorf("extents at page %d: %w", base, atoll.ErrCorrupt) }
	page, at := base, int64(0)
	for len(b) > 0 {
		skip, i := binary.Uvarint(b)
		n, j := binary.Uvarint(b[max(i, 0):])
		d, k := binary.Varint(b[max(i, 0)+max(j, 0):])
		if i <= 0 || j <= 0 || k <= 0 || skip > regionPages || n == 0 || n > regionPages || d > math.MaxInt64/2 || d < -math.MaxInt64/2 {
			return nil, bad()
		}
		e := extent{page + int64(skip), int64(n), at + d}
		if e.end() > base+regionPages || e.at < 0 || e.at > math.MaxInt64/2 {
			return nil, bad()
		}
		list = append(list, e)
		page, at = e.end(), e.at+e.n
		b = b[i+j+k:]
	}
	return list, nil
}

// Totals are eight signed varints: bytes of files, bytes in the volume, files and
// directories; the same as the directory above knows them. The index adds them up. Two
// unsigned ones may follow: the last era in which something changed there, and which of
// them the directory above knows. Of these the index keeps the greater.

// count encodes a number of pages or the like.
func count(n int64) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(n)) }

func decodeCount(b []byte) (int64, error) {
	if len(b) != 8 || int64(binary.LittleEndian.Uint64(b)) < 0 {
		return 0, fmt.Errorf("number of %d bytes: %w", len(b), atoll.ErrCorrupt)
	}
	return int64(binary.LittleEndian.Uint64(b)), nil
}
