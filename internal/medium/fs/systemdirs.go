package fs

import "slices"

// UploadsDir is the directory in the root that has S3's unfinished multipart uploads.
const UploadsDir = ".s3-uploads"

// These directories in the root have the lock and the list of clients of a share.
const nfsStateDir, smbStateDir = ".atoll-nfs", ".atoll-smb"

// IsShareState reports whether a name in the root belongs to an NFS or SMB share. Whoever changes it cuts the
// share's clients off, so only mounts reach it.
func IsShareState(name string) bool { return name == nfsStateDir || name == smbStateDir }

// IsSystemDir reports whether a name in the root is Atoll's own, so that nothing below it is an object.
func IsSystemDir(name string) bool { return slices.Contains(systemDirs(), name) }

func systemDirs() []string { return []string{TrashDir, UploadsDir, nfsStateDir, smbStateDir} }

// maxSystemDepth is deeper than anything in a system directory. It bounds a walk towards the root.
const maxSystemDepth = 64

// inSystemDir reports whether a locked inode is a system directory, or lies below one. It reads the index, because
// it may lock no other inode.
func (f *FS) inSystemDir(in *inode) (bool, error) {
	top, parent := in.ino, in.rec.parent
	for depth := 0; parent != Root; depth++ {
		top = parent
		k := key1(keyInode, top)
		err := f.index.view(k.one(), func(v []byte) error {
			r, err := decodeRecord(v)
			parent = r.parent
			return err
		})
		if err != nil || depth == maxSystemDepth { // A file with several names may remember a directory that is gone.
			return false, failure(err)
		}
	}
	for _, name := range systemDirs() {
		e, err := f.findSlot(&inode{ino: Root}, name, f.cookie(name))
		if err == nil && e.ino == top {
			return true, nil
		}
		if err := failure(err); err != nil {
			return false, err
		}
	}
	return false, nil
}
