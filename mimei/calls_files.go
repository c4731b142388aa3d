package mimei

import (
	"time"
)

// MFOpenByPath opens a file or directory of a file system, which a handle, a mid,
// "mid:ver" or "mmroot" names. Flags are those of POSIX: 1 and 2 to write, 0x40
// create, 0x80 only if it is new, 0x200 truncate, 0x400 append.
func (c *Client) MFOpenByPath(sid, mmfsid, path string, flag int) (string, error) {
	return ask[string](c, "MFOpenByPath", sid, mmfsid, path, flag)
}

// MFClose closes a file. A temporary one that became no Mac file is gone.
func (c *Client) MFClose(fsid string) error {
	return tell(c, "MFClose", fsid)
}

// MFSetData writes data at an offset; -1 appends. It returns how many bytes that
// were, which is all of them.
func (c *Client) MFSetData(fsid string, data []byte, start int64) (int, error) {
	return ask[int](c, "MFSetData", fsid, data, start)
}

// MFGetData reads count bytes from an offset on, fewer at the end of the file; all
// if count is negative.
func (c *Client) MFGetData(fsid string, start int64, count int) ([]byte, error) {
	return ask[[]byte](c, "MFGetData", fsid, start, count)
}

// MFGetSize returns the size of a file in bytes; 0 for a directory.
func (c *Client) MFGetSize(fsid string) (int64, error) {
	return ask[int64](c, "MFGetSize", fsid)
}

// MFStat describes a file.
func (c *Client) MFStat(fsid string) (*FileInfo, error) {
	return ask[*FileInfo](c, "MFStat", fsid)
}

// MFGetMimeType tells what a file is: as an attribute of it says, by its name, or
// by its first bytes.
func (c *Client) MFGetMimeType(fsid string) (string, error) {
	return ask[string](c, "MFGetMimeType", fsid)
}

// MFReaddir returns the next count entries of a directory in the order of their
// names, all that are left if count is not positive. At the end there are none, but
// a count of 0 then lists the whole directory again.
func (c *Client) MFReaddir(fsid string, count ...int) ([]*FileInfo, error) {
	return ask[[]*FileInfo](c, "MFReaddir", flat(count, fsid)...)
}

// MFTruncate makes a file shorter, or longer with zeros.
func (c *Client) MFTruncate(fsid string, size int64) error {
	return tell(c, "MFTruncate", fsid, size)
}

// MFSync waits until a file is durable. Other calls have done so already.
func (c *Client) MFSync(fsid string) error {
	return tell(c, "MFSync", fsid)
}

// MFSetObject replaces the contents by a value, at one moment: bytes and strings as
// they are, others as JSON that keeps their types.
func (c *Client) MFSetObject(fsid string, obj any) error {
	return tell(c, "MFSetObject", fsid, obj)
}

// MFGetObject returns what MFSetObject was given, and the bytes of other files; nil
// for an empty one.
func (c *Client) MFGetObject(fsid string) (any, error) {
	return c.Call("MFGetObject", fsid)
}

// FSFind follows a path as far as it leads, also into other file systems: a file NAME.mmfs
// on the way has the mid, or "mid:ver", of where it goes on.
func (c *Client) FSFind(sid, mmfsid, path string) (*FindResult, error) {
	return ask[*FindResult](c, "FSFind", sid, mmfsid, path)
}

// FSStat describes what is at a path.
func (c *Client) FSStat(sid, mmfsid, path string) (*FileInfo, error) {
	return ask[*FileInfo](c, "FSStat", sid, mmfsid, path)
}

// FSMkDir makes a directory in one that is there.
func (c *Client) FSMkDir(sid, mmfsid, path string) error {
	return tell(c, "FSMkDir", sid, mmfsid, path)
}

// FSMkDirAll makes a directory with those above it; it may be there.
func (c *Client) FSMkDirAll(sid, mmfsid, path string) error {
	return tell(c, "FSMkDirAll", sid, mmfsid, path)
}

// FSReadDir returns entries of a directory that come after a name, at most count.
func (c *Client) FSReadDir(sid, mmfsid, path, after string, count int) ([]*FileInfo, error) {
	return ask[[]*FileInfo](c, "FSReadDir", sid, mmfsid, path, after, count)
}

// FSRename moves a file or directory, at one moment. What is at the new name is
// replaced if it is a file, or an empty directory for a directory.
func (c *Client) FSRename(sid, mmfsid, oldpath, newFullName string) error {
	return tell(c, "FSRename", sid, mmfsid, oldpath, newFullName)
}

// FSRemove removes a file or an empty directory.
func (c *Client) FSRemove(sid, mmfsid, path string) error {
	return tell(c, "FSRemove", sid, mmfsid, path)
}

// FSRemoveAll removes a file or a directory with all in it; it need not be there.
func (c *Client) FSRemoveAll(sid, mmfsid, path string) error {
	return tell(c, "FSRemoveAll", sid, mmfsid, path)
}

// FSChmod sets the permission bits that mounts see.
func (c *Client) FSChmod(sid, mmfsid, path string, mode uint32) error {
	return tell(c, "FSChmod", sid, mmfsid, path, mode)
}

// FSUtimes sets when a file was changed.
func (c *Client) FSUtimes(sid, mmfsid, path string, modified time.Time) error {
	return tell(c, "FSUtimes", sid, mmfsid, path, modified)
}

// FSSetMime sets what MFGetMimeType says of a file; "" leaves it to its name.
func (c *Client) FSSetMime(sid, mmfsid, path, mimeType string) error {
	return tell(c, "FSSetMime", sid, mmfsid, path, mimeType)
}

// FSCopy copies a file or directory to dst in the file system of fsid. src is a path
// there, in version srcVer if that is not empty, "mm://mid[:ver]/path" or a macid. A
// file at dst is replaced at one moment, a directory is not. With a mid for fsid there
// is no session, and the rights are a guest's.
func (c *Client) FSCopy(fsid, dst, src, srcVer string) error {
	return tell(c.slow(), "FSCopy", fsid, dst, src, srcVer)
}

// MFOpenTempFile makes an empty file of the session's own. It is gone with its
// handle, unless MFTemp2MacFile keeps it, and with its server.
func (c *Client) MFOpenTempFile(sid string) (string, error) {
	return ask[string](c, "MFOpenTempFile", sid)
}

// MFTemp2MacFile keeps a temporary file for ever under the digest of its contents,
// which it returns, and ends its handle. With a mid, cur of that medium refers to it;
// else somebody has to within a day.
func (c *Client) MFTemp2MacFile(fsid, mid string) (string, error) {
	return ask[string](c, "MFTemp2MacFile", fsid, mid)
}

// MFTemp2Ipfs is MFTemp2MacFile, and returns the name that IPFS has for the contents (Qm…).
// Calls that take a macid take that, too, in this cluster. Nothing is sent to IPFS.
func (c *Client) MFTemp2Ipfs(fsid, mid string) (string, error) {
	return ask[string](c, "MFTemp2Ipfs", fsid, mid)
}

// MFSetCid makes the contents of a medium that is a file those of a Mac file or CID, and a
// version of that, whose number it returns.
func (c *Client) MFSetCid(sid, mid, cid string) (string, error) {
	return ask[string](c.slow(), "MFSetCid", sid, mid, cid)
}

// MFOpenMacFile opens a Mac file that a medium refers to in cur or a version; with
// mid "", one that the session's user made.
func (c *Client) MFOpenMacFile(sid, mid, fileid string) (string, error) {
	return ask[string](c, "MFOpenMacFile", sid, mid, fileid)
}

// MFIsExist reports whether a medium has a file: a macid or mid that it refers to,
// or a path in the file system of a handle.
func (c *Client) MFIsExist(fsid, fileid string) (bool, error) {
	return ask[bool](c, "MFIsExist", fsid, fileid)
}

// MMClean deletes the Mac files that a cleaning found some hours ago with nothing referring
// to them, unless they were wanted since, and returns how many there were. With 0 hours that
// are all that nothing refers to. The server does so each hour with a day.
func (c *Client) MMClean(sid string, hours int) (int, error) {
	return ask[int](c, "MMClean", sid, hours)
}

// FSWatch waits until something changes in the directory of a handle, and returns the
// names that came, went or have other contents or attributes since the last call; "" is
// the directory or file itself, "*" that anything may have changed. The first call begins
// to watch and returns at once, the others nothing when nothing has changed in time.
func (c *Client) FSWatch(fsid string, seconds int) ([]string, error) {
	return ask[[]string](c, "FSWatch", fsid, seconds)
}

// FSTotals tells what is at a path and below it.
func (c *Client) FSTotals(sid, mmfsid, path string) (*Totals, error) {
	return ask[*Totals](c, "FSTotals", sid, mmfsid, path)
}
