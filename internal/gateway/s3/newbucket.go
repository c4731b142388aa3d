package s3

import (
	"bytes"
	"slices"
)

// readNewBucketTags reads the body of a CreateBucket, which may be empty.
func (q *request) readNewBucketTags() ([]pair, error) {
	text, err := q.readAll(maxRulesBody)
	if err != nil || len(bytes.TrimSpace(text)) == 0 {
		return nil, err
	}
	var c struct {
		LocationConstraint string // Every server answers for any region.
		Tags               []pair `xml:"Tags>Tag"`
	}
	if err := q.decodeXML(text, &c); err != nil {
		return nil, err
	}
	if len(c.Tags) > 0 && q.key.Bucket != "" {
		return nil, accessDenied("The access key is limited to objects, and cannot give the bucket tags.")
	}
	return c.Tags, checkTags(c.Tags, maxBucketTags)
}

// tagNewBucket gives a bucket the tags of its CreateBucket. One that was there before keeps its own.
func (q *request) tagNewBucket(b Bucket, isNew bool, tags []pair) (err error) {
	switch {
	case len(tags) == 0 || !isNew && slices.Equal(tags, b.Rules.Tags):
		return nil
	case !isNew:
		return refuse(409, "BucketAlreadyOwnedByYou", "The bucket exists, with other tags.")
	}
	if q.bucket, err = q.findBucket(q.bucketName); err != nil {
		return err
	}
	if err := q.permit(q.bucket, rulesScope, true, ""); err != nil { // The name may be another's by now.
		return err
	}
	return q.Backend.Configure(q.withOrigin(), q.bucket, func(r *Rules) error {
		r.Tags = tags
		return nil
	})
}
