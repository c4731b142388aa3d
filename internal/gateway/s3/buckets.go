package s3

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// maxRulesBody bounds a request that sets CORS rules or tags.
	maxRulesBody = 32 << 10
	maxBuckets   = 10_000
)

// ErrHasVersions is what Handle.Delete returns for a bucket with versions, which S3 clients neither list nor delete.
var ErrHasVersions = refuse(409, "BucketNotEmpty", `The bucket has versions, which would be deleted with it. "atoll versions" lists them.`)

// ErrNameOfDatabases is what Backend.Create returns for a name that the user's numbered databases have.
var ErrNameOfDatabases = refuse(409, "BucketAlreadyExists", "The directory for the user's numbered Redis databases has this name. Choose another name than the user's.")

var errOnlyMirrored = accessDenied("The access key has come from another cluster, and is limited to the buckets of its mirrors.")

// Rules are what S3 clients have set for a bucket. label.go describes their stored form.
type Rules struct {
	Policy    string          `json:"policy,omitempty"`
	Public    []grant         `json:"public,omitempty"`
	CORS      []corsRule      `json:"cors,omitempty"`
	Lifecycle []lifecycleRule `json:"lifecycle,omitempty"`
	Tags      []pair          `json:"tags,omitempty"`

	PublicACL bool         `json:"publicAcl,omitempty"`
	Block     *accessBlock `json:"block,omitempty"`
	Suspended []grant      `json:"suspended,omitempty"` // Suspended has the policy's grants while Block keeps them out of Public.

	ObjectLock bool `json:"objectLock,omitempty"` // The catalog looks for this field too.
}

func (q *request) configure(status int, change func(*Rules)) error {
	q.committed, q.described = true, true
	err := q.Backend.Configure(q.withOrigin(), q.bucket, func(r *Rules) error {
		change(r)
		return nil
	})
	if errors.Is(err, atoll.ErrNotExist) {
		err = errNoSuchBucket
	}
	if err != nil {
		return err
	}
	return q.finish(status)
}

func clearRules(change func(*Rules)) func(*request) error {
	return func(q *request) error { return q.configure(http.StatusNoContent, change) }
}

func emptyReply(root string) func(*request) error {
	return func(q *request) error { return q.reply(root, func(*document) {}) }
}

func (q *request) headBucket() error { return q.finish(http.StatusOK) }

func (q *request) listBuckets() error {
	limit, err := q.number("max-buckets", maxBuckets, maxBuckets)
	if err != nil {
		return err
	}
	all, err := q.Backend.Buckets(q.ctx, q.key)
	if err != nil {
		return err
	}
	prefix, after := q.query.Get("prefix"), q.query.Get("continuation-token")
	all = slices.DeleteFunc(all, func(b Bucket) bool {
		return !q.key.covers(b) || !strings.HasPrefix(b.Name, prefix) || b.Name <= after
	})
	return q.reply("ListAllMyBucketsResult", func(d *document) {
		d.user("Owner", q.key.User)
		d.element("Buckets", func() {
			for _, b := range all[:min(len(all), limit)] {
				d.element("Bucket", func() {
					d.text("Name", b.Name)
					d.time("CreationDate", b.Created)
				})
			}
		})
		d.optional("Prefix", prefix)
		if len(all) > limit && limit > 0 {
			d.text("ContinuationToken", all[limit-1].Name)
		}
	})
}

// createBucket succeeds for a bucket that the key can already use, as Amazon's first region does. Many clients
// call it before each upload.
func (q *request) createBucket() error {
	if k := q.key; k.ReadOnly || k.Bucket != "" && k.Bucket != q.bucketName {
		return accessDenied("The access key is read-only, or limited to another bucket.")
	}
	tags, err := q.readNewBucketTags()
	if err != nil {
		return err
	}
	b, err := q.findBucket(q.bucketName)
	isNew := false
	if err == errNoSuchBucket || err == nil && b.Version != "" {
		if len(q.key.OnlyBuckets) > 0 {
			return errOnlyMirrored
		}
		if err := api.CheckBucketName(q.bucketName); err != nil {
			return refuse(400, "InvalidBucketName", "%v", err)
		}
		if err := cmp.Or(q.checkNewBucketACL(), q.checkNewBucketLock()); err != nil {
			return err
		}
		q.committed = true
		if err = q.Backend.Create(q.withOrigin(), q.key, q.bucketName); errors.Is(err, atoll.ErrExist) {
			b, err = q.findBucket(q.bucketName)
		} else {
			rebound := *q.key // Create has given the new bucket to a key whose own was deleted.
			rebound.BucketID, q.key = 0, &rebound
			isNew = true
			b = Bucket{Name: q.bucketName, Owner: cmp.Or(q.key.BucketOwner, q.key.User)}
		}
	}
	usable := q.mayUse(b, true) && q.key.covers(b)
	if err == errNoSuchBucket || err == nil && !usable {
		return refuse(409, "BucketAlreadyExists", `The name is taken. The owner of a file system makes it a bucket with "atoll s3 bucket enable".`)
	}
	if err != nil {
		return err
	}
	if err := q.lockNewBucket(b, isNew); err != nil {
		return err
	}
	if err := q.tagNewBucket(b, isNew, tags); err != nil {
		return err
	}
	q.w.Header().Set("Location", "/"+q.bucketName)
	return q.finishCreation(b, isNew)
}

// requireEmpty refuses a bucket with files, keys or versions of objects. Empty directories and unfinished uploads do not count.
func (q *request) requireEmpty() error {
	keys, err := q.store.VersionedKeys("", 1)
	if err != nil {
		return err
	}
	if len(keys) > 0 {
		return refuse(409, "BucketNotEmpty", "The bucket is not empty: it has versions or delete markers of %q.", keys[0])
	}
	w := &walker{store: q.store, ctx: q.ctx, visit: func(key string, o *fs.Object) error {
		if o.IsDir() && o.Label == "" {
			return nil
		}
		return refuse(409, "BucketNotEmpty", "The bucket is not empty: it has %q.", key)
	}}
	return w.run()
}

func (q *request) deleteBucket() error {
	if err := q.requireEmpty(); err != nil { // Other requests need not be held up to find that out.
		return err
	}
	q.committed, q.described = true, true
	v, cleared := q.store.Versioning(), false
	err := q.handle.Delete(q.withOrigin(), func() error {
		if err := q.requireEmpty(); err != nil || !v.ObjectLock || v.Medium != q.bucket.ID {
			return err
		}
		cleared = true
		return q.setLockFlag(q.ctx, false)
	})
	if err != nil && cleared {
		_ = q.setLockFlag(context.WithoutCancel(q.withOrigin()), true) // Otherwise the next request does it.
	}
	switch {
	case errors.Is(err, atoll.ErrBusy):
		return refuse(409, "OperationAborted", "%v", err)
	case errors.Is(err, atoll.ErrNotExist):
		return errNoSuchBucket
	case err != nil:
		return err
	}
	return q.finish(http.StatusNoContent)
}
