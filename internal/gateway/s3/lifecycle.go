package s3

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	day = 24 * time.Hour
	// abandonAfter is the age at which an upload is aborted unless a rule says otherwise.
	abandonAfter = 7 * day
	maxDays      = 100 * 365
	maxRuleID    = 255

	maxLifecycleRules = 1000
	maxLifecycleBody  = 1 << 20
)

type lifecycleConfiguration struct {
	Rules []lifecycleRule `xml:"Rule"`
}

type lifecycleRule struct {
	ID         string                `json:"id"`
	Prefix     *string               `json:"prefix,omitempty"` // This is the older form of a filter.
	Filter     *filter               `json:"filter,omitempty"`
	Status     string                `json:"status"`
	Expiration *expiration           `json:"expiration,omitempty"`
	Noncurrent *noncurrentExpiration `xml:"NoncurrentVersionExpiration" json:"noncurrent,omitempty"`
	Abort      *abort                `xml:"AbortIncompleteMultipartUpload" json:"abort,omitempty"`

	// Markers is stored in place of Expiration.Markers, because older servers cannot take an expiration without a time.
	Markers *bool `xml:"-" json:"markers,omitempty"`
}

type filter struct {
	Prefix  *string `json:"prefix,omitempty"`
	Tags    []pair  `xml:"Tag" json:"tags,omitempty"`
	Larger  *int64  `xml:"ObjectSizeGreaterThan" json:"larger,omitempty"`
	Smaller *int64  `xml:"ObjectSizeLessThan" json:"smaller,omitempty"`
	And     *filter `json:"and,omitempty"`
}

type expiration struct {
	Days    *int       `json:"days,omitempty"`
	Date    *time.Time `json:"date,omitempty"`
	Markers *bool      `xml:"ExpiredObjectDeleteMarker" json:"-"`
}

// hasOneTime reports whether exactly one element says when. Some clients add Markers as false to the others.
func (e *expiration) hasOneTime() bool {
	if e.Days == nil && e.Date == nil {
		return e.Markers != nil
	}
	return (e.Days == nil || e.Date == nil) && (e.Markers == nil || !*e.Markers)
}

type abort struct {
	Days int `xml:"DaysAfterInitiation" json:"days"`
}

func (r *lifecycleRule) check() error {
	if err := checkLifecyclePrefix(r.Prefix); err != nil {
		return err
	}
	for f, depth := r.Filter, 0; f != nil; f, depth = f.And, depth+1 {
		if err := checkLifecyclePrefix(f.Prefix); err != nil {
			return err
		}
		beyondPrefix := len(f.Tags) > 0 || f.Larger != nil || f.Smaller != nil
		if depth > 1 || r.Abort != nil && beyondPrefix {
			return invalidRequest("And cannot be nested, and a rule for uploads can filter only by prefix.")
		}
	}
	e := cmp.Or(r.Expiration, &expiration{})
	switch {
	case r.Status != "Enabled" && r.Status != "Disabled", r.Expiration != nil && !e.hasOneTime():
		return errMalformedXML
	case len(r.ID) > maxRuleID:
		return invalidArgument("A rule's ID can have at most %d bytes.", maxRuleID)
	case r.Expiration == nil && r.Noncurrent == nil && r.Abort == nil:
		return invalidRequest("A rule needs Expiration, NoncurrentVersionExpiration or AbortIncompleteMultipartUpload.")
	case e.Days != nil && (*e.Days < 1 || *e.Days > maxDays), r.Abort != nil && (r.Abort.Days < 1 || r.Abort.Days > maxDays):
		return invalidArgument("The number of days must be from 1 to %d.", maxDays)
	case e.Date != nil && !e.Date.Equal(e.Date.Truncate(day)):
		return invalidArgument("The date must be at midnight UTC.")
	}
	return r.checkVersions()
}

// covers reports whether an enabled rule applies to an object.
func (r *lifecycleRule) covers(key string, o object) bool {
	hasPrefix := func(prefix *string) bool { return prefix == nil || strings.HasPrefix(key, *prefix) }
	ok := r.Status == "Enabled" && hasPrefix(r.Prefix)
	for f := r.Filter; ok && f != nil; f = f.And {
		largeEnough := f.Larger == nil || o.Size > *f.Larger
		smallEnough := f.Smaller == nil || o.Size < *f.Smaller
		ok = hasPrefix(f.Prefix) && largeEnough && smallEnough &&
			!slices.ContainsFunc(f.Tags, func(t pair) bool { return !slices.Contains(o.tags, t) })
	}
	return ok
}

// afterDays returns the first midnight UTC at which something is at least so many days old.
func afterDays(nanoseconds int64, days int) time.Time {
	return time.Unix(0, nanoseconds).Add(time.Duration(days+1) * day).Truncate(day)
}

// expiry returns when an object expires and by which rule, or "" if it never does. Its age counts from
// its own arrival or from that of its directories, which is given, whichever is later.
func (r *Rules) expiry(key string, o object, arrival int64) (at time.Time, id string) {
	if o.IsDir() && o.Label == "" {
		return at, ""
	}
	arrival = max(arrival, o.Mtime, o.Btime)
	if !o.IsDir() { // A rename, a link and a write change the ctime, which no program can set back.
		arrival = max(arrival, o.Ctime)
	}
	for _, rule := range r.Lifecycle {
		if e := rule.Expiration; e != nil && rule.covers(key, o) {
			t := e.Date
			if t == nil {
				t = new(afterDays(arrival, *e.Days))
			}
			if id == "" || t.Before(at) {
				at, id = *t, rule.ID
			}
		}
	}
	return at, id
}

// abandonment returns when an unfinished upload is aborted.
func (r *Rules) abandonment(upload object) (at time.Time) {
	for _, rule := range r.Lifecycle {
		if rule.Abort != nil && rule.covers(upload.upload, upload) {
			if t := afterDays(upload.Btime, rule.Abort.Days); at.IsZero() || t.Before(at) {
				at = t
			}
		}
	}
	if at.IsZero() {
		return time.Unix(0, upload.Btime).Add(abandonAfter)
	}
	return at
}

// HasLifecycle reports whether there are rules for Gateway.Expire.
func (r *Rules) HasLifecycle() bool { return len(r.Lifecycle) > 0 }

func (q *request) announceExpiry(o object) {
	if !q.bucket.Rules.HasLifecycle() || q.bucket.Version != "" || o.Sequence != 0 && !o.Latest {
		return
	}
	_, _, arrival, err := q.store.locateKey(q.objectKey)
	at, id := q.bucket.Rules.expiry(q.objectKey, o, arrival)
	if err == nil && id != "" { // After an error the object has moved, or the next request fails.
		q.w.Header().Set("X-Amz-Expiration", fmt.Sprintf(`expiry-date="%s", rule-id="%s"`, at.UTC().Format(http.TimeFormat), escape(id, true)))
	}
}

func (q *request) putLifecycle() error {
	var c lifecycleConfiguration
	if err := q.readXML(&c, maxLifecycleBody); err != nil {
		return err
	}
	if len(c.Rules) == 0 {
		return errMalformedXML
	}
	if len(c.Rules) > maxLifecycleRules {
		return invalidRequest("A lifecycle can have at most %d rules.", maxLifecycleRules)
	}
	ids := map[string]bool{}
	for i := range c.Rules {
		rule := &c.Rules[i]
		if err := rule.check(); err != nil {
			return err
		}
		if e := rule.Expiration; e != nil && e.Days == nil && e.Date == nil {
			rule.Expiration, rule.Markers = nil, e.Markers
		} else if e != nil {
			e.Markers = nil // It is false, which says nothing.
		}
		rule.ID = cmp.Or(rule.ID, rand.Text())
		if ids[rule.ID] {
			return invalidArgument("Two rules have the ID %q.", rule.ID)
		}
		ids[rule.ID] = true
	}
	return q.configure(http.StatusOK, func(r *Rules) { r.Lifecycle = c.Rules })
}

func (q *request) getLifecycle() error {
	if !q.bucket.Rules.HasLifecycle() {
		return refuse(404, "NoSuchLifecycleConfiguration", "The bucket has no lifecycle rules.")
	}
	rules := slices.Clone(q.bucket.Rules.Lifecycle)
	for i, rule := range rules {
		if rule.Markers != nil {
			rules[i].Expiration = &expiration{Markers: rule.Markers}
		}
	}
	return q.replyEncoded("LifecycleConfiguration", lifecycleConfiguration{rules})
}
