package s3

import (
	"slices"
	"strings"
)

// authorize refuses an operation that neither the key nor the bucket's policy allows.
func (q *request) authorize() error {
	op, b, subject := q.op, q.bucket, q.objectKey
	switch op.scope {
	case openScope:
		return nil
	case serviceScope:
		if q.key == nil {
			return errAccessDenied
		}
		return nil
	case listScope:
		subject = q.query.Get("prefix")
	}
	if owner := q.header.Get("X-Amz-Expected-Bucket-Owner"); owner != "" && owner != b.Owner {
		return errAccessDenied
	}
	err := q.permit(b, op.scope, op.writes, subject)
	switch q.unreadable = nil; {
	case err == nil || !op.public:
		return err
	case q.mayRead(b, op.scope, subject):
		return nil
	case op.scope == objectScope && b.isPublic(listScope, subject):
		q.unreadable = err
		return nil
	}
	return err
}

// permit returns nil if the request's key may act on subject, which is an object's key or the prefix of a listing.
func (q *request) permit(b Bucket, s scope, writes bool, subject string) error {
	k := q.key
	switch {
	case k == nil || !q.mayUse(b, false):
		return errAccessDenied
	case s == rulesScope && !q.Backend.May(k, b.Owner):
		return accessDenied("A grant covers the objects, and not the bucket itself.")
	case writes && !q.mayUse(b, true):
		return accessDenied("The bucket's owner has granted only read access.")
	case !k.covers(b) && len(k.OnlyBuckets) > 0:
		return errOnlyMirrored
	case !k.covers(b) && k.Bucket == b.address() && k.BucketOwner == b.Owner:
		return accessDenied("The access key was made for an earlier bucket of this name.")
	case !k.covers(b):
		return accessDenied("The access key is limited to the bucket %s of user %s.", k.Bucket, k.BucketOwner)
	case writes && k.ReadOnly:
		return accessDenied("The access key is read-only.")
	case writes && b.Version != "":
		return accessDenied("Versions are read-only.")
	case s == rulesScope && k.limitedToObjects(writes):
		return accessDenied("The access key is limited to objects, and does not cover the bucket itself.")
	case (s == objectScope || s == listScope) && !strings.HasPrefix(subject, k.Prefix):
		return accessDenied("The access key is limited to the prefix %s.", k.Prefix)
	}
	return nil
}

// mayUse reports whether the user of the request's key may read or write a bucket's objects. If so, the request
// ends when that is no longer so.
func (q *request) mayUse(b Bucket, write bool) bool {
	return q.relyOn(b, reliance{write: write})
}

// mayRead is Bucket.isPublic for a request that then ends with the policy.
func (q *request) mayRead(b Bucket, s scope, subject string) bool {
	return q.relyOn(b, reliance{by: byPolicy, scope: s, subject: subject})
}

// limitedToObjects reports whether the key's limit forbids it to read, or to write, a bucket's rules.
func (k *Key) limitedToObjects(writes bool) bool { return k.Bucket != "" && (writes || k.Prefix != "") }

// covers reports whether a bucket is within the key's limit.
func (k *Key) covers(b Bucket) bool {
	if len(k.OnlyBuckets) > 0 {
		return slices.Contains(k.OnlyBuckets, b.ID)
	}
	return k.Bucket == "" || k.Bucket == b.address() && k.BucketOwner == b.Owner && (k.BucketID == 0 || k.BucketID == b.ID)
}

// isPublic reports whether the policy lets anyone read subject. It never does for a version, which has
// objects that were deleted since.
func (b Bucket) isPublic(s scope, subject string) bool {
	for _, g := range b.Rules.Public {
		allows := g.covers(subject) && g.List == (s == listScope)
		if b.Version == "" && (s == presentScope || allows) {
			return true
		}
	}
	return false
}
