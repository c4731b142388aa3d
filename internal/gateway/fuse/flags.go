package fuse

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// defaultFlags keep whoever can write to a file system, on any machine, from gaining
// privileges on the machines that mount it.
const defaultFlags = unix.MS_NOSUID | unix.MS_NODEV

// setFlags are the options of mount(8) that set a flag.
var setFlags = map[string]uintptr{
	"nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC, "nosymfollow": unix.MS_NOSYMFOLLOW,
	"noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME, "relatime": unix.MS_RELATIME, "sync": unix.MS_SYNCHRONOUS,
}

// clearFlags are the options that clear one of defaultFlags. mount(8) takes suid and dev for
// its own defaults and does not pass them to a helper, so each has a second name.
var clearFlags = map[string]uintptr{
	"suid": unix.MS_NOSUID, "allow_suid": unix.MS_NOSUID, "dev": unix.MS_NODEV, "allow_dev": unix.MS_NODEV,
}

// OptionExclusive is the option that sets Options.Exclusive.
const OptionExclusive = "exclusive"

// IsExclusive reports whether options of mount(8) ask for an exclusive mount.
func IsExclusive(words string) bool {
	return slices.Contains(strings.Split(words, ","), OptionExclusive)
}

// ParseFlags turns options of mount(8), separated by commas, into flags of mount(2). These
// include nosuid and nodev unless an option clears them, which only root may ask for. Of
// options that contradict each other the last counts.
func ParseFlags(words string) (uintptr, error) {
	all := uintptr(defaultFlags)
	for word := range strings.SplitSeq(words, ",") {
		if word != "" && word != OptionExclusive && setFlags[word]|clearFlags[word]|reexportOptions[word] == 0 {
			known := slices.AppendSeq(slices.Collect(maps.Keys(setFlags)), maps.Keys(clearFlags))
			known = append(slices.AppendSeq(known, maps.Keys(reexportOptions)), OptionExclusive)
			slices.Sort(known)
			return defaultFlags, fmt.Errorf("option %q is not known; want %s: %w", word, strings.Join(known, ", "), atoll.ErrInvalid)
		}
		if clearFlags[word] != 0 && os.Getuid() != 0 {
			return defaultFlags, fmt.Errorf("option %q needs a mount that root serves: %w", word, atoll.ErrDenied)
		}
		all = all&^clearFlags[word] | setFlags[word] | reexportOptions[word]
	}
	return all, nil
}

// Flags returns with what flags a file system of Atoll is mounted on a directory.
func Flags(dir string) (flags uintptr, readOnly bool) {
	at := find(dir)
	if at == nil {
		return defaultFlags, false
	}
	for word := range strings.SplitSeq(at.words, ",") {
		flags |= setFlags[word]
		readOnly = readOnly || word == "ro"
	}
	return flags, readOnly
}
