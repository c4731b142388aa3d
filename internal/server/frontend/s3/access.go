package s3

import (
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	gateway "github.com/atollstore/atoll/internal/gateway/s3"
)

// hold implements gateway.Options.Hold.
func (f *Frontend) hold(key *gateway.Key, b gateway.Bucket, check func(*gateway.Key, gateway.Bucket) error, end func(error)) (release func()) {
	basis := catalog.Basis{Medium: b.ID}
	if key != nil {
		basis.User, basis.AccessKey = key.User, key.ID
	}
	return f.env.Auth.HoldWhile(basis, func(now catalog.Facts) error { return check(f.keyNow(now), bucketNow(b, now.Medium)) }, end)
}

// keyNow returns nil for a key that has ended.
func (f *Frontend) keyNow(now catalog.Facts) *gateway.Key {
	if now.AccessKey == nil || now.AccessKey.Expired(f.env.Catalog.Clock().Now()) {
		return nil
	}
	key, _ := keyOf(*now.AccessKey, now.User)
	return key
}

// bucketNow returns a bucket by its present record, which may be nil. One that was removed is only its owner's.
func bucketNow(was gateway.Bucket, m *catalog.Medium) gateway.Bucket {
	if m == nil {
		return gateway.Bucket{Owner: was.Owner, Rules: &gateway.Rules{}}
	}
	b, object := bucketOf(*m), auth.MediumObject(*m)
	b.Name, b.ID = object.Path, object.ID
	if b.Rules, _ = rulesOf(*m); b.Rules == nil || !isBucket(*m) { // A new request would not find it public either.
		b.Rules = &gateway.Rules{}
	}
	return b
}
