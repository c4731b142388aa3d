package api

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A file system is a bucket while its property BucketProperty has the value BucketOn.
const (
	BucketProperty = "atoll.bucket"
	BucketOn       = "true"
)

// BucketVersionSeparator joins a bucket's name and a version into the name of a read-only bucket. S3 clients refuse "@".
const BucketVersionSeparator = "--at--"

// CheckBucketName refuses a name that S3 clients could not use in every kind of address.
func CheckBucketName(name string) error {
	_, err := netip.ParseAddr(name)
	valid := len(name) >= 3 && len(name) <= 63 && err != nil && !strings.Contains(name+"--", BucketVersionSeparator)
	for part := range strings.SplitSeq(name, ".") {
		valid = valid && part != "" && part == strings.Trim(part, "-") && strings.Trim(part, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
	}
	if !valid {
		return fmt.Errorf("bucket %.70q: want 3 to 63 lower-case letters, digits, dots and hyphens as in a host name, without %q: %w", name, BucketVersionSeparator, atoll.ErrInvalid)
	}
	return nil
}
