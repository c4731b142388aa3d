//go:build unix

package host

import (
	"os"
	"syscall"
)

// NoFollow is the flag of os.OpenFile that refuses a symbolic link.
const NoFollow = syscall.O_NOFOLLOW

// Owner returns a local file's user and group, if the system has such numbers.
func Owner(info os.FileInfo) (uid, gid uint32, ok bool) {
	sys, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return sys.Uid, sys.Gid, true
}
