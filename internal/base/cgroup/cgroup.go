package cgroup

import (
	iofs "io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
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
	unescape := strings.NewReplacer(`\040`, " ", `\134`, `\`).Replace
	for line := range strings.Lines(readOrEmpty(root, "/proc/self/mountinfo")) {
		front, back, _ := strings.Cut(line, " - ")
		mount, kind := strings.Fields(front), strings.Fields(back)
		if len(mount) < 5 || len(kind) < 3 || kind[0] == "cgroup" && !hasMemory(kind[2]) {
			continue
		}
		top, dir := strings.TrimSuffix(unescape(mount[3]), "/"), unescape(mount[4])
		below, visible := strings.CutPrefix(groups[kind[0]]+"/", top+"/")
		if groups[kind[0]] == "" || !visible || strings.HasPrefix(below, "../") {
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
