package s3

import (
	"net/http"
	"strings"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// condition is what a write demands of the object that it replaces.
type condition struct{ match, noneMatch string }

func (q *request) condition() condition {
	return condition{q.header.Get("If-Match"), q.header.Get("If-None-Match")}
}

// matches reports whether a list of ETags has this one.
func matches(list, etag string) bool {
	for item := range strings.SplitSeq(list, ",") {
		item = strings.Trim(strings.TrimPrefix(strings.TrimSpace(item), "W/"), `"`)
		if item == "*" || item == etag {
			return true
		}
	}
	return false
}

// allowWrite decides whether old, which may be nil, may be replaced.
func (c condition) allowWrite(p path, old *fs.Object) error {
	switch {
	case old == nil && c.match != "":
		return errNoSuchKey
	case old == nil:
		return nil
	case !old.IsKey():
		return keyConflict(p.names, "a link or a special file")
	case c == condition{}:
		return nil
	}
	o, err := newObject(*old)
	failsMatch := c.match != "" && !matches(c.match, o.etag)
	failsNoneMatch := c.noneMatch != "" && matches(c.noneMatch, o.etag)
	if err == nil && (failsMatch || failsNoneMatch) {
		err = errPrecondition
	}
	return err
}

// checkRead applies the conditions whose headers begin with prefix, in the order of RFC 9110.
func checkRead(h http.Header, prefix string, o object) (unmodified bool, err error) {
	if match := h.Get(prefix + "If-Match"); match != "" {
		if !matches(match, o.etag) {
			return false, errPrecondition
		}
	} else if t, err := parseHTTPTime(h.Get(prefix + "If-Unmodified-Since")); err == nil && o.modified().After(t) {
		return false, errPrecondition
	}
	if noneMatch := h.Get(prefix + "If-None-Match"); noneMatch != "" {
		return matches(noneMatch, o.etag), nil
	}
	t, err := parseHTTPTime(h.Get(prefix + "If-Modified-Since"))
	return err == nil && !o.modified().After(t), nil
}
