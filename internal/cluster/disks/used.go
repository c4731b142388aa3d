package disks

import (
	"context"
	"sync/atomic"
)

// AnyUsed reports whether one of the directories holds a node, or cannot be examined.
func AnyUsed(ctx context.Context, paths []string) bool {
	var used atomic.Bool
	hung := unanswered(ctx, paths, func(path string) {
		if !(KernelDirs{}).Blank(path) {
			used.Store(true)
		}
	})
	return used.Load() || len(hung) > 0
}
