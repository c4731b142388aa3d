package csi

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// The driver sets these properties on media and versions.
const (
	requestProperty  = "csi.request"  // The value is a hash of the request that created the medium.
	pendingProperty  = "csi.pending"  // The medium's creation is not finished.
	sizeProperty     = "csi.size"     // The value is the size in bytes of a file system or a pending clone.
	snapshotProperty = "csi.snapshot" // A version's value is singleSnapshot or groupSnapshot.
)

const (
	singleSnapshot = "single"
	groupSnapshot  = "group"
)

// These names are reserved in the driver's directory. No stored name begins with a dot.
const (
	indexDirectory = ".snapshots"
	deletedPrefix  = ".deleted-"
)

// maxRequestName is the specification's limit for a name.
const maxRequestName = 128

// hashedPrefix begins the stored form of a name that cannot be stored as it is.
const hashedPrefix = "hashed-"

// plainName matches names that are short enough for a snapshot ID to stay within the specification's 128 bytes.
var plainName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._-]{0,99}$`)

// storedName derives the name of a medium or version from that of a request. Different names
// give different results.
func storedName(name string) (string, error) {
	if name == "" || len(name) > maxRequestName {
		return "", driver.Invalid("the name has %d bytes: want 1 to %d", len(name), maxRequestName)
	}
	if isStoredName(name) && !strings.HasPrefix(name, hashedPrefix) {
		return name, nil
	}
	return hashedPrefix + hash(name), nil
}

// isStoredName reports whether storedName can return name.
func isStoredName(name string) bool {
	return plainName.MatchString(name) && catalog.ValidateVersionName(name) == nil
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:20])
}

// snapshotID identifies a snapshot. Its text is VOLUME@NAME.
type snapshotID struct{ volume, name string }

func (id snapshotID) String() string { return id.volume + "@" + id.name }

// parseSnapshotID reports false for a text that cannot be the ID of a snapshot.
func parseSnapshotID(text string) (snapshotID, bool) {
	volume, name, _ := strings.Cut(text, "@")
	return snapshotID{volume, name}, driver.IsVolumeID(volume) && isStoredName(name)
}
