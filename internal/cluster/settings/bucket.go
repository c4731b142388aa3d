package settings

import (
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// IsBucket reports whether a medium is meant to be served over S3.
func IsBucket(m catalog.Medium) bool {
	return m.Kind == catalog.KindFS && m.Props[api.BucketProperty] == api.BucketOn
}

// IsServed reports whether S3 clients can address a medium: it is a bucket, and live under a name that S3 takes for one.
func IsServed(m catalog.Medium) bool {
	return IsBucket(m) && m.State == catalog.MediumLive && !strings.Contains(m.Name, "/") && !strings.Contains(m.Name, api.BucketVersionSeparator)
}

// IsPublic reports whether a medium is a bucket of which anyone may read or list some part. Lists ask for every
// medium, so it does not parse the rules. No string in them can match, since JSON escapes quotes.
func IsPublic(m catalog.Medium) bool {
	return IsBucket(m) && strings.Contains(BucketRules.Of(m), `"public":[{`)
}

// HasBucketPages reports whether a file system or one of its versions may have the format of a bucket. Once that is
// true it stays so, because the format outlasts the property.
func HasBucketPages(m catalog.Medium) bool { return IsBucket(m) || WasBucket.Of(m) != "" }

// NoteBucketPages makes HasBucketPages true.
func NoteBucketPages(m *catalog.Medium) {
	if !HasBucketPages(*m) {
		WasBucket.Set(m, "true")
	}
}

// versionedPages is the value of WasBucket for a file system that may have format 4.
const versionedPages = "versions"

// HasVersionedPages is HasBucketPages for the format of a bucket with versioning.
func HasVersionedPages(m catalog.Medium) bool { return WasBucket.Of(m) == versionedPages }

// NoteVersionedPages makes HasVersionedPages true.
func NoteVersionedPages(m *catalog.Medium) { WasBucket.Set(m, versionedPages) }

// WithBucketOf returns a record with what a newer one of the same medium says about being a bucket. The record
// that an open medium keeps does not follow changes of properties.
func WithBucketOf(m, newer catalog.Medium) catalog.Medium {
	for _, key := range []string{api.BucketProperty, string(WasBucket)} {
		setProp(&m, key, newer.Props[key])
	}
	return m
}

func checkBucket(value string) error {
	if value != api.BucketOn {
		return fmt.Errorf("property %s=%q: want %s, or no value: %w", api.BucketProperty, value, api.BucketOn, atoll.ErrInvalid)
	}
	return nil
}

// HasLifecycle reports whether a medium is a bucket with lifecycle rules.
func HasLifecycle(m catalog.Medium) bool {
	return IsBucket(m) && strings.Contains(BucketRules.Of(m), `"lifecycle":[{`)
}
