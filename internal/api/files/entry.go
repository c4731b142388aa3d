package files

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Prefix is where file systems begin in a server's addresses.
const Prefix = "/fs/"

// PieceBytes is how much of a large file goes in one request, and what each of its
// checksums covers.
const PieceBytes = 4 << 20

// Headers of requests that say what a file shall be like.
const (
	HeaderMode  = "Atoll-Mode"  // octal, such as 0644
	HeaderTime  = "Atoll-Time"  // of the last change, RFC 3339
	HeaderOwner = "Atoll-Owner" // UID:GID
	HeaderType  = "Atoll-Type"  // of what PUT makes: file (the default) or symlink
)

// Types of entries.
const (
	TypeFile    = "file"
	TypeDir     = "dir"
	TypeSymlink = "symlink"
	TypeOther   = "other" // devices, pipes, sockets
)

// Entry is a file, a directory or another thing in a tree.
type Entry struct {
	// Path is relative to the directory that was listed; empty for what was asked for
	// itself.
	Path    string    `json:"path"`
	Type    string    `json:"type"`
	Size    int64     `json:"size"`
	Mode    string    `json:"mode"` // octal permissions
	UID     uint32    `json:"uid"`
	GID     uint32    `json:"gid"`
	Links   uint32    `json:"links"`
	Time    time.Time `json:"time"`
	Inode   uint64    `json:"inode"`
	ETag    string    `json:"etag,omitempty"`
	Target  string    `json:"target,omitempty"` // of a symbolic link
	RawPath []byte    `json:"raw_path,omitempty"`
	RawTo   []byte    `json:"raw_target,omitempty"`
	// ModeWithoutACL is the octal mode for a copy that loses the entry's ACL, if that is not Mode.
	ModeWithoutACL string `json:"mode_without_acl,omitempty"`
	// Versioned says that only S3 can replace or remove the entry, or something below it. It is set only on request.
	Versioned bool `json:"versioned,omitempty"`
}

// Pack readies an entry for JSON, which knows only UTF-8: other names go as bytes
// beside the readable ones.
func (e *Entry) Pack() {
	if !utf8.ValidString(e.Path) {
		e.RawPath = []byte(e.Path)
	}
	if !utf8.ValidString(e.Target) {
		e.RawTo = []byte(e.Target)
	}
}

// unpack takes names from where Pack put them.
func (e *Entry) unpack() {
	if e.RawPath != nil {
		e.Path = string(e.RawPath)
	}
	if e.RawTo != nil {
		e.Target = string(e.RawTo)
	}
}

// Perm returns the permissions with setuid, setgid and sticky bits as POSIX has them.
func (e *Entry) Perm() uint32 {
	n, err := strconv.ParseUint(e.Mode, 8, 32)
	if err != nil {
		return 0
	}
	return uint32(n)
}

// FileMode returns type and permissions as Go has them.
func (e *Entry) FileMode() fs.FileMode {
	m := GoMode(e.Perm())
	switch e.Type {
	case TypeFile:
	case TypeDir:
		m |= fs.ModeDir
	case TypeSymlink:
		m |= fs.ModeSymlink
	default:
		m |= fs.ModeIrregular
	}
	return m
}

// special pairs the bits that POSIX and Go have in different places.
func special() [3]struct {
	posix uint32
	mode  fs.FileMode
} {
	return [3]struct {
		posix uint32
		mode  fs.FileMode
	}{{0o4000, fs.ModeSetuid}, {0o2000, fs.ModeSetgid}, {0o1000, fs.ModeSticky}}
}

// GoMode turns POSIX's permissions into Go's.
func GoMode(perm uint32) fs.FileMode {
	m := fs.FileMode(perm & 0o777)
	for _, s := range special() {
		if perm&s.posix != 0 {
			m |= s.mode
		}
	}
	return m
}

// PosixMode turns Go's permissions into POSIX's.
func PosixMode(m fs.FileMode) uint32 {
	perm := uint32(m.Perm())
	for _, s := range special() {
		if m&s.mode != 0 {
			perm |= s.posix
		}
	}
	return perm
}

// Usage is what a tree takes.
type Usage struct {
	Files int64 `json:"files"`
	Dirs  int64 `json:"dirs"`
	Size  int64 `json:"size"`  // of all files as programs see them
	Bytes int64 `json:"bytes"` // that they take, one copy
}

// Trash tells for how many days a file system keeps what is removed, 0 for none, and how
// much was put back or had to stay.
type Trash struct {
	Days int `json:"days"`
	Back int `json:"back,omitempty"`
	Left int `json:"left,omitempty"`
}

// Quota bounds what is below a directory or what a user owns; 0 is no bound.
type Quota struct {
	Bytes int64 `json:"bytes"`
	Files int64 `json:"files"` // and directories
	Used  Usage `json:"used"`
}

// Change is a path that differs between two states.
type Change struct {
	Path    string `json:"path"`
	What    string `json:"what"` // added, removed, modified, attributes
	Type    string `json:"type"`
	Size    int64  `json:"size"` // now, or of what was removed
	RawPath []byte `json:"raw_path,omitempty"`
	// Versioned is as in Entry.
	Versioned bool `json:"versioned,omitempty"`
}

// Kinds of Change.
const (
	Added      = "added"
	Removed    = "removed"
	Modified   = "modified"
	Attributes = "attributes"
)

// Pack is Entry.Pack for a change.
func (c *Change) Pack() {
	if !utf8.ValidString(c.Path) {
		c.RawPath = []byte(c.Path)
	}
}

// MountProtocol is what a client asks an address of files to switch to: then the requests
// of its kernel for a mount go over the connection, and the answers back.
const MountProtocol = "atoll-mount"

// UserMountProtocol is MountProtocol for the owner of a file system, who need not be an
// administrator. The query has uid and gid, the Unix user who appears to own every file.
const UserMountProtocol = MountProtocol + "-user"

// NodeMountProtocol is UserMountProtocol for all Unix users of a machine, who keep their own files.
// It is for administrators, and for users that are limited to a directory, such as the CSI driver.
const NodeMountProtocol = MountProtocol + "-node"

// Address returns the path of a server's address for a path in a file system, which is
// named NAME or NAME@VERSION. It is escaped.
func Address(name, p string) string {
	var b strings.Builder
	b.WriteString(strings.TrimSuffix(Prefix, "/"))
	for e := range strings.SplitSeq(name, "/") {
		b.WriteString("/" + url.PathEscape(e))
	}
	b.WriteString(":")
	for e := range strings.SplitSeq(Clean(p), "/") {
		b.WriteString("/" + url.PathEscape(e))
	}
	return b.String()
}

// Clean makes a path relative to the root of its file system; "" is the root. ".." does
// not lead out of it.
func Clean(p string) string { return strings.TrimPrefix(path.Clean("/"+p), "/") }

// Parse is the inverse of Address for an escaped address. What could lead elsewhere is
// refused: elements that are empty, "." or "..", or that hide a slash or a zero byte.
func Parse(address string) (name, p string, err error) {
	bad := func(why string) (string, string, error) {
		return "", "", fmt.Errorf("address %q: %s; want %sNAME[@VERSION]:/PATH: %w", address, why, Prefix, atoll.ErrInvalid)
	}
	rest, ok := strings.CutPrefix(address, Prefix)
	if !ok {
		return bad("is not of a file system")
	}
	raw, rawPath, ok := strings.Cut(strings.ReplaceAll(rest, "%3A", ":"), ":/")
	if !ok {
		raw, rawPath = strings.TrimSuffix(rest, ":"), ""
	}
	if name, err = url.PathUnescape(raw); err != nil {
		return bad("is not escaped well")
	}
	var elements []string
	for e := range strings.SplitSeq(strings.TrimSuffix(rawPath, "/"), "/") {
		s, err := url.PathUnescape(e)
		switch {
		case err != nil:
			return bad("is not escaped well")
		case rawPath == "" || rawPath == "/":
		case s == "":
			return bad("has an empty element")
		case s == "." || s == "..":
			return bad(fmt.Sprintf("has the element %q", s))
		case strings.ContainsAny(s, "/\x00"):
			return bad("has an element with a slash or a zero byte in it")
		}
		elements = append(elements, s)
	}
	return name, strings.Join(elements, "/"), nil
}

// Sum is the checksum of a piece: CRC32C.
func Sum(p []byte) uint32 { return crc32.Checksum(p, crc32.MakeTable(crc32.Castagnoli)) }

// Digest formats a checksum for the header Content-Digest (RFC 9530).
func Digest(sum uint32) string {
	return "crc32c=:" + base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, sum)) + ":"
}

// ParseDigest finds a checksum in a header Content-Digest; ok is false if there is none
// of a kind that is known.
func ParseDigest(header string) (sum uint32, ok bool) {
	for part := range strings.SplitSeq(header, ",") {
		text, found := strings.CutPrefix(strings.TrimSpace(part), "crc32c=:")
		raw, err := base64.StdEncoding.DecodeString(strings.TrimSuffix(text, ":"))
		if found && err == nil && len(raw) == 4 {
			return binary.BigEndian.Uint32(raw), true
		}
	}
	return 0, false
}

// Extend goes on with a checksum over the bytes that follow.
func Extend(sum uint32, p []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), p)
}
