package cgroup

import (
	iofs "io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// MemoryLimit returns the smallest memory limit of this process's cgroup and its ancestors, or 0 if it finds none.
// root is the root directory.
func MemoryLimit(root iofs.FS) (limit int64) {
	const unlimited = 1 << 62 // Version 1 shows a number above this, and version 2 shows "max".
	note := func(text string) {
		n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err == nil && n > 0 && n < unlimited && (limit == 0 || n < limit) {
			limit = n
		}
	}
	for _, dir := range memoryCgroups(root) {
		note(readOrEmpty(root, dir+"/memory.max"))
		note(readOrEmpty(root, dir+"/memory.limit_in_bytes"))
		for line := range strings.Lines(readOrEmpty(root, dir+"/memory.stat")) {
			// In version 1, this covers the ancestors that a container cannot see.
			if value, ok := strings.CutPrefix(line, "hierarchical_memory_limit "); ok {
				note(value)
			}
		}
	}
	return limit
}

// memoryCgroups returns the directories of the cgroups that can limit this process's memory.
func memoryCgroups(root iofs.FS) (dirs []string) {
	hasMemory := func(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }
	groups := map[string]string{} // This maps a type of file system to the process's cgroup in it.
	for line := range strings.Lines(readOrEmpty(root, "/proc/self/cgroup")) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); { // The fields are number, controllers and path.
		case len(f) < 3:
		case f[1] == "":
			groups["cgroup2"] = f[2]
		case hasMemory(f[1]):
			groups["cgroup"] = f[2]
		}
	}
	mounts, _ := mountinfo.GetMountsFromReader(strings.NewReader(readOrEmpty(root, "/proc/self/mountinfo")), nil)
	for _, m := range mounts {
		group, dir := groups[m.FSType], m.Mountpoint
		below, visible := strings.CutPrefix(group+"/", strings.TrimSuffix(m.Root, "/")+"/")
		if group == "" || m.FSType == "cgroup" && !hasMemory(m.VFSOptions) || !visible || strings.HasPrefix(below, "../") {
			continue
		}
		dirs = append(dirs, dir)
		for name := range strings.FieldsFuncSeq(below, func(r rune) bool { return r == '/' }) {
			dir = path.Join(dir, name)
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// readOrEmpty returns the contents of the file at an absolute path, or nothing if it cannot be read.
func readOrEmpty(root iofs.FS, name string) string {
	text, _ := iofs.ReadFile(root, strings.TrimPrefix(name, "/"))
	return string(text)
}
