package files

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// localACL returns the POSIX ACL of a local file, or nil.
func localACL(name string) ([]byte, error) {
	const maxAttributeBytes = 64 << 10
	var acl []byte
	n, err := unix.Getxattr(name, ACLAttribute, nil)
	if err == nil {
		acl = make([]byte, maxAttributeBytes) // The ACL may have grown since.
		n, err = unix.Getxattr(name, ACLAttribute, acl)
	}
	switch {
	case errors.Is(err, unix.ENODATA), errors.Is(err, unix.EOPNOTSUPP):
		return nil, nil
	case err != nil:
		return nil, &os.PathError{Op: "read the ACL of", Path: name, Err: err}
	}
	return acl[:n], nil
}
