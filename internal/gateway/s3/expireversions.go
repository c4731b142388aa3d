package s3

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// maxNewerVersions bounds NewerNoncurrentVersions, as at Amazon.
const maxNewerVersions = 100

type noncurrentExpiration struct {
	Days  int `xml:"NoncurrentDays" json:"days"`
	Newer int `xml:"NewerNoncurrentVersions,omitempty" json:"newer,omitempty"`
}

func (r *lifecycleRule) checkVersions() error {
	for f := r.Filter; f != nil && r.Expiration != nil && r.Expiration.Markers != nil && *r.Expiration.Markers; f = f.And {
		if len(f.Tags) > 0 {
			return invalidRequest("A rule for delete markers cannot filter by tags.")
		}
	}
	if n := r.Noncurrent; n != nil && (n.Days < 1 || n.Days > maxDays || n.Newer < 0 || n.Newer > maxNewerVersions) {
		return invalidArgument("NoncurrentDays must be from 1 to %d, and NewerNoncurrentVersions at most %d.", maxDays, maxNewerVersions)
	}
	return nil
}

// expiresVersions reports whether a rule can make a noncurrent version or a delete marker due.
func expiresVersions(r lifecycleRule) bool {
	return r.Noncurrent != nil || r.Expiration != nil || r.Markers != nil && *r.Markers
}

// versionDue reports whether a noncurrent version, or a delete marker that hides nothing, has expired. newer counts
// the noncurrent versions before it, and since is when it became noncurrent or a marker.
func (r *Rules) versionDue(key string, o object, newer int, since int64, clock Clock) bool {
	passed := func(at time.Time) bool { return clock.passed(at, o, since) }
	return slices.ContainsFunc(r.Lifecycle, func(rule lifecycleRule) bool {
		n, e := rule.Noncurrent, rule.Expiration
		switch {
		case !rule.covers(key, o):
			return false
		case !o.Latest:
			return n != nil && newer >= n.Newer && passed(afterDays(since, n.Days))
		case !o.Marker || !o.Sole:
			return false
		case e == nil:
			return rule.Markers != nil && *rule.Markers
		case e.Days != nil:
			return passed(afterDays(since, *e.Days))
		}
		return passed(*e.Date)
	})
}

// versionExpiry is one pass over the versions of a bucket.
type versionExpiry struct {
	*Gateway
	store   store
	bucket  Bucket
	clock   Clock
	arrival int64

	versions, bytes int64
}

// expireVersions deletes the noncurrent versions and delete markers that are due. It leaves those that are locked,
// and a marker between a mount's file and an older version.
func (g *Gateway) expireVersions(ctx context.Context, s store, b Bucket, clock Clock) (err error) {
	e := &versionExpiry{Gateway: g, store: s, bucket: b, clock: clock}
	defer func() {
		if e.versions > 0 && g.Log != nil {
			g.Log.Info("expired versions deleted", "bucket", b.Name, "versions", e.versions, "bytes", e.bytes)
		}
	}()
	e.arrival, err = s.Arrival(nil)
	for from := ""; err == nil; {
		var keys []string
		if keys, err = s.VersionedKeys(from, lastBatch); len(keys) == 0 {
			break
		}
		for i := 0; i < len(keys) && err == nil; i++ {
			from, err = keys[i]+"\x00", e.key(ctx, keys[i])
		}
	}
	if err == errStop {
		return nil
	}
	return err
}

func (e *versionExpiry) key(ctx context.Context, key string) error {
	var latest fs.Object
	for after, newer := uint64(fs.LatestVersion), 0; ; {
		batch, err := e.store.Versions(key, after, lastBatch)
		for i := 0; i < len(batch) && err == nil; i++ {
			if after = batch[i].Sequence; batch[i].Latest {
				latest = batch[i]
			} else if err = e.version(ctx, key, batch[i], newer); !batch[i].Marker {
				newer++
			}
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if len(batch) < lastBatch {
			break
		}
	}
	if !latest.Marker {
		return nil
	}
	latest.Sole = true // The deletion finds out whether it is so by now.
	return e.version(ctx, key, latest, 0)
}

// version deletes a version if it is due both as it was seen and at that moment.
func (e *versionExpiry) version(ctx context.Context, key string, seen fs.Object, newer int) error {
	check := func(found *fs.Object) error {
		o, err := newObject(*found)
		if err != nil || !e.bucket.Rules.versionDue(key, o, newer, max(e.arrival, o.Ctime), e.clock) {
			return errPrecondition
		}
		return nil
	}
	if check(&seen) != nil {
		return nil
	}
	current, err := e.Backend.Find(ctx, e.bucket.Name) // The rules may be withdrawn during a long pass.
	if err != nil || current.ID != e.bucket.ID {
		return cmp.Or(err, errStop)
	}
	e.bucket = current
	gone, err := e.store.DeleteVersion(ctx, seen.Sequence, fs.KeyTarget{Key: key, Allow: check, SpareFile: true})
	if err == errPrecondition || errors.Is(err, atoll.ErrDenied) {
		return nil
	}
	if err == nil && gone.Ino != 0 {
		e.versions, e.bytes = e.versions+1, e.bytes+gone.Size
	}
	return err
}

// hideExpired is expire for a bucket with versioning, where the object stays behind a delete marker.
func (s store) hideExpired(ctx context.Context, key string, due func(key string, o object, arrival int64) bool) error {
	renames := s.DirRenames()
	p, _, arrival, err := s.locateKey(key)
	if err != nil {
		return err
	}
	_, err = s.putMarker(ctx, p, fs.KeyTarget{Key: key, Allow: func(found *fs.Object) error {
		if found == nil || found.Marker || s.DirRenames() != renames {
			return errPrecondition
		}
		if o, err := newObject(*found); err != nil || !due(key, o, arrival) {
			return errPrecondition
		}
		return nil
	}})
	return err
}
