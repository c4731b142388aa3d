package host

import (
	"os"
)

// NoFollow is zero, because Windows has no flag that refuses a symbolic link.
const NoFollow = 0

// Owner reports that files have no numeric user and group here.
func Owner(os.FileInfo) (uid, gid uint32, ok bool) { return 0, 0, false }
