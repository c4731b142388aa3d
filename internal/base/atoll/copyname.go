package atoll

import (
	"slices"
	"strings"
)

// CopyName names a copy in a remote as MEDIUM@VERSION@REMOTE. No other name has that form: media
// and versions have no "@" in their names, and imports and keys follow "@@".
type CopyName struct{ Medium, Version, Remote string }

// ParseCopyName returns the parts of a name, and whether it names a copy.
func ParseCopyName(name string) (CopyName, bool) {
	if strings.Count(name, "@") != 2 {
		return CopyName{}, false
	}
	parts := strings.Split(name, "@")
	return CopyName{parts[0], parts[1], parts[2]}, !slices.Contains(parts, "")
}

// IsCopyName reports whether a name has the form of a CopyName.
func IsCopyName(name string) bool {
	_, ok := ParseCopyName(name)
	return ok
}

// String is the inverse of ParseCopyName.
func (n CopyName) String() string { return n.Medium + "@" + n.Version + "@" + n.Remote }
