package disks

import "slices"

// AnyUsed reports whether one of the directories holds a node, or cannot be examined.
func AnyUsed(paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return !isBlank(path) })
}
