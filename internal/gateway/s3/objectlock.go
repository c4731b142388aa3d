package s3

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// The file system stores and enforces the locks of versions (F20). The flag Rules.ObjectLock keeps the bucket itself
// from being removed or rolled back, and is set before any lock.

const (
	lockPrefix                                  = "X-Amz-Object-Lock-"
	headerLockMode, headerLockUntil, headerHold = lockPrefix + "Mode", lockPrefix + "Retain-Until-Date", lockPrefix + "Legal-Hold"
	// maxRetentionYears bounds a default retention, and every retention ends before lastYear.
	maxRetentionYears = 100
	lastYear          = 2250
)

var (
	errNoObjectLock = invalidRequest("The bucket does not have Object Lock.")
	errNoLock       = refuse(404, "NoSuchObjectLockConfiguration", "The version has no such lock.")
)

func modeNames() []string {
	return []string{0: "", fs.Governance: "GOVERNANCE", fs.Compliance: "COMPLIANCE"}
}

func parseMode(name string) (_ fs.RetentionMode, ok bool) {
	i := slices.Index(modeNames(), name)
	return fs.RetentionMode(max(i, 0)), i >= 0
}

func formatUntil(l fs.ObjectLock) string { return time.Unix(0, l.Until).UTC().Format(time.RFC3339Nano) }

// reconcileLock makes the flag and the file system agree. The flag comes first when Object Lock is enabled, and it is
// lost with a restore of older metadata, or with a deletion that fails. A clone has its own ID, so it gets no flag.
func (q *request) reconcileLock() (err error) {
	v := q.store.Versioning()
	own := v.ObjectLock && v.Medium == q.bucket.ID
	if own && q.op.writes { // The request may have waited for its body since it read the record.
		now, err := q.Backend.Find(q.ctx, q.bucket.Name)
		if err != nil || now.ID != q.bucket.ID {
			return fmt.Errorf("bucket %q was renamed, or its record cannot be read: %w", q.bucket.Name, atoll.ErrUnavailable)
		}
		q.bucket.Rules = now.Rules
	}
	switch {
	case own == q.bucket.Rules.ObjectLock || q.handle.AllowVersions == nil:
	case own:
		err = q.setLockFlag(q.withOrigin(), true)
	default:
		err = q.setVersioning(func(v *fs.Versioning) { v.State, v.ObjectLock, v.Medium = fs.VersioningEnabled, true, q.bucket.ID })
	}
	if !q.op.writes && !transient(err) { // The bucket can be read meanwhile.
		return nil
	}
	return err
}

func (q *request) setLockFlag(ctx context.Context, on bool) error {
	return q.Backend.Configure(ctx, q.bucket, func(r *Rules) error {
		r.ObjectLock = on
		return nil
	})
}

// asksForObjectLock reports whether a CreateBucket does.
func (q *request) asksForObjectLock() bool {
	return strings.EqualFold(q.header.Get("X-Amz-Bucket-Object-Lock-Enabled"), "true")
}

// checkNewBucketLock refuses a CreateBucket whose Object Lock could not be enabled afterwards.
func (q *request) checkNewBucketLock() error {
	if q.asksForObjectLock() && q.key.Bucket != "" {
		return accessDenied("The access key is limited to objects, and cannot enable Object Lock.")
	}
	return nil
}

// lockNewBucket sets the flag if a CreateBucket asks for it. The bucket's first request does the rest.
func (q *request) lockNewBucket(b Bucket, isNew bool) (err error) {
	switch {
	case !q.asksForObjectLock() || !isNew && b.Rules.ObjectLock:
		return nil
	case !isNew: // The first try may have failed halfway, and many clients take BucketAlreadyOwnedByYou for success.
		return refuse(409, "InvalidBucketState", "The bucket exists, without Object Lock. Enable versioning, and then configure Object Lock.")
	}
	if q.bucket, err = q.findBucket(q.bucketName); err != nil {
		return err
	}
	if err := q.permit(q.bucket, rulesScope, true, ""); err != nil { // The name may be another's by now.
		return err
	}
	return q.setLockFlag(q.withOrigin(), true)
}

type lockConfiguration struct {
	ObjectLockEnabled string
	Default           *struct {
		Mode        string
		Days, Years *int
	} `xml:"Rule>DefaultRetention"`
}

// parse returns the default retention in a configuration of versioning.
func (c lockConfiguration) parse() (v fs.Versioning, err error) {
	d := c.Default
	switch {
	case c.ObjectLockEnabled != "Enabled":
		return v, errMalformedXML
	case d == nil:
		return v, nil
	}
	if v.Mode, _ = parseMode(d.Mode); v.Mode == 0 || (d.Days == nil) == (d.Years == nil) {
		return v, errMalformedXML
	}
	days, years := *cmp.Or(d.Days, new(0)), *cmp.Or(d.Years, new(0))
	if days+years < 1 || days > maxDays || years > maxRetentionYears {
		return v, refuse(400, "InvalidRetentionPeriod", "A default retention lasts from one day to %d years.", maxRetentionYears)
	}
	v.Days, v.Years = uint16(days), uint16(years)
	return v, nil
}

// checkLength applies the cluster's cap to a retention that is set now. Without a cap, it bounds those of users that
// no administrator could end.
func (q *request) checkLength(mode fs.RetentionMode, length time.Duration) error {
	switch longest := q.LongestLock(); {
	case longest > 0 && length > longest+clock.MaxSkew:
		return refuse(400, "InvalidRetentionPeriod", "The cluster's setting max-lock allows a retention of at most %s.", atoll.FormatDuration(longest))
	case longest == 0 && mode == fs.Compliance && length > api.MaxUserLock+clock.MaxSkew && !q.key.Admin:
		return refuse(400, "InvalidRetentionPeriod", "Compliance mode lasts at most a year, until an administrator allows more with the setting max-lock.")
	}
	return nil
}

func (q *request) putLockConfiguration() error {
	q.described = true
	var c lockConfiguration
	if err := q.readXML(&c, maxRulesBody); err != nil {
		return err
	}
	want, err := c.parse()
	if err := cmp.Or(err, q.checkLength(want.Mode, want.DefaultRetention(q.Clock.Now()))); err != nil {
		return err
	}
	before := q.store.Versioning()
	if before.State != fs.VersioningEnabled {
		return errLockState
	}
	if q.handle.AllowVersions == nil {
		return fs.ErrReadOnly
	}
	if !q.bucket.Rules.ObjectLock {
		if err := q.setLockFlag(q.withOrigin(), true); err != nil {
			return err
		}
	}
	want.State, want.ObjectLock, want.Medium = fs.VersioningEnabled, true, q.bucket.ID
	if err := q.setVersioning(func(v *fs.Versioning) { *v = want }); err != nil {
		return err
	}
	switch days := int(want.Days) + 365*int(want.Years); {
	case want.Mode == before.Mode && want.Days == before.Days && want.Years == before.Years:
	case want.Mode == 0:
		q.note("remove default retention of bucket")
	default:
		q.note(fmt.Sprintf("set default retention of bucket (%s, %dd)", want.Mode, days))
	}
	return q.finish(http.StatusOK)
}

func (q *request) getLockConfiguration() error {
	v := q.store.Versioning()
	if !v.ObjectLock {
		return refuse(404, "ObjectLockConfigurationNotFoundError", "The bucket does not have Object Lock.")
	}
	period, length := "Days", v.Days
	if v.Years > 0 {
		period, length = "Years", v.Years
	}
	return q.reply("ObjectLockConfiguration", func(d *document) {
		d.text("ObjectLockEnabled", "Enabled")
		if v.Mode == 0 {
			return
		}
		d.element("Rule", func() {
			d.element("DefaultRetention", func() {
				d.text("Mode", modeNames()[v.Mode])
				d.number(period, int64(length))
			})
		})
	})
}

// parseRetention reads a mode and a date, which may both be empty.
func parseRetention(mode, date string) (l fs.ObjectLock, err error) {
	if mode == "" && date == "" {
		return l, nil
	}
	until, badDate := time.Parse(time.RFC3339, date)
	if l.Mode, _ = parseMode(mode); l.Mode == 0 || badDate != nil || until.Year() >= lastYear || until.Unix() <= 0 {
		return l, invalidArgument("A retention needs the mode GOVERNANCE or COMPLIANCE, and a date in ISO 8601 before the year %d.", lastYear)
	}
	l.Until = until.UnixNano()
	return l, nil
}

// checkRetention refuses a new date that has passed, or that the cap does not allow.
func (q *request) checkRetention(l fs.ObjectLock) error {
	length := time.Unix(0, l.Until).Sub(q.Clock.Now())
	switch {
	case l.Mode == 0:
		return nil
	case length <= 0:
		return invalidArgument("A retention must end in the future.")
	}
	return q.checkLength(l.Mode, length)
}

func parseLockHeaders(get func(string) string) (fs.ObjectLock, error) {
	l, err := parseRetention(get(headerLockMode), get(headerLockUntil))
	hold := get(headerHold)
	if err == nil && hold != "" && hold != "ON" && hold != "OFF" {
		err = invalidArgument("A legal hold is ON or OFF.")
	}
	l.Hold = hold == "ON"
	return l, err
}

// requestedLock returns the lock that an upload's headers ask for.
func (q *request) requestedLock() (fs.ObjectLock, error) {
	l, err := parseLockHeaders(q.header.Get)
	switch {
	case err != nil || l == fs.ObjectLock{}:
		return l, err
	case !q.store.Versioning().ObjectLock:
		return l, errNoObjectLock
	}
	return l, q.checkRetention(l)
}

// lockHeaders is the inverse of parseLockHeaders.
func lockHeaders(l fs.ObjectLock) (list []pair) {
	if l.Mode != 0 {
		list = append(list, pair{headerLockMode, modeNames()[l.Mode]}, pair{headerLockUntil, formatUntil(l)})
	}
	if l.Hold {
		list = append(list, pair{headerHold, "ON"})
	}
	return list
}

// splitLock takes the lock from the headers of a multipart upload's label.
func splitLock(headers []pair) (rest []pair, _ fs.ObjectLock, _ error) {
	locks := map[string]string{}
	for _, p := range headers {
		if strings.HasPrefix(p.Key, lockPrefix) {
			locks[p.Key] = p.Value
		} else {
			rest = append(rest, p)
		}
	}
	l, err := parseLockHeaders(func(name string) string { return locks[name] })
	return rest, l, err
}

// mayOverride reports whether the request's key may bypass governance mode, and lift a legal hold.
func (q *request) mayOverride() bool { return q.permit(q.bucket, rulesScope, true, "") == nil }

// keyTarget returns the target for a change that the request may make in spite of governance mode.
func (q *request) keyTarget(key string) fs.KeyTarget {
	asked := strings.EqualFold(q.header.Get("X-Amz-Bypass-Governance-Retention"), "true")
	return fs.KeyTarget{Key: key, Bypass: asked && q.mayOverride(), Bypassed: &q.bypassed}
}

// lockedObject returns the version whose lock the request reads or changes.
func (q *request) lockedObject() (object, error) {
	if !q.store.Versioning().ObjectLock {
		return object{}, errNoObjectLock
	}
	o, err := q.findObject()
	if err == nil {
		q.store.release(o.Ino)
	}
	return o, err
}

// setLock changes the lock of the version that the request names.
func (q *request) setLock(edit func(*fs.ObjectLock) error) error {
	o, err := q.lockedObject()
	if err != nil {
		return err
	}
	q.committed = true
	if _, err = q.store.SetObjectLock(q.ctx, cmp.Or(o.Sequence, fs.NullVersion), q.keyTarget(q.objectKey), edit); missing(err) {
		return errNoSuchVersion
	}
	return cmp.Or(err, q.store.SyncObjects())
}

func (q *request) putRetention() error {
	var r struct{ Mode, RetainUntilDate string }
	if err := q.readXML(&r, maxRulesBody); err != nil {
		return err
	}
	if _, known := parseMode(r.Mode); !known {
		return errMalformedXML
	}
	want, err := parseRetention(r.Mode, r.RetainUntilDate)
	if err != nil {
		return err
	}
	refusal := q.checkRetention(want)
	err = q.setLock(func(l *fs.ObjectLock) error {
		if l.Mode == want.Mode && l.Until == want.Until { // A retry succeeds, even after a cap.
			return nil
		}
		l.Mode, l.Until = want.Mode, want.Until
		return refusal
	})
	if err != nil {
		return err
	}
	return q.finish(http.StatusOK)
}

func (q *request) getRetention() error {
	o, err := q.lockedObject()
	if err == nil && o.Lock.Mode == 0 {
		err = errNoLock
	}
	if err != nil {
		return err
	}
	return q.reply("Retention", func(d *document) {
		d.text("Mode", modeNames()[o.Lock.Mode])
		d.text("RetainUntilDate", formatUntil(o.Lock))
	})
}

func (q *request) putLegalHold() error {
	var hold struct{ Status string }
	if err := q.readXML(&hold, maxRulesBody); err != nil {
		return err
	}
	if hold.Status != "ON" && hold.Status != "OFF" {
		return errMalformedXML
	}
	mayLift, lifts := q.mayOverride(), false
	err := q.setLock(func(l *fs.ObjectLock) error {
		lifts, l.Hold = l.Hold && hold.Status == "OFF", hold.Status == "ON"
		if lifts && !mayLift {
			return accessDenied("Only a key that may change the bucket's rules can lift a legal hold.")
		}
		return nil
	})
	if err != nil {
		return err
	}
	if lifts {
		q.count("lift a legal hold in bucket")
	}
	return q.finish(http.StatusOK)
}

func (q *request) getLegalHold() error {
	o, err := q.lockedObject()
	if err != nil {
		return err
	}
	return q.reply("LegalHold", func(d *document) { d.text("Status", map[bool]string{true: "ON", false: "OFF"}[o.Lock.Hold]) })
}
