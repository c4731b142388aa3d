package s3

import (
	"net/http"
	"slices"
)

// A public object has X-Amz-Acl among the headers of its label. That counts only while the bucket's rules allow it, so
// never in a version or a new clone.

func (b Bucket) allowsPublicObjects() bool { return b.Version == "" && b.Rules.allowsPublicObjects() }

func (b Bucket) isPublicByACL(o object) bool {
	return b.allowsPublicObjects() && o.hasPublicACL()
}

// mayReadByACL is isPublicByACL for a request that then ends when the bucket allows no public objects.
func (q *request) mayReadByACL(o object) bool {
	return q.bucket.isPublicByACL(o) && q.relyOn(q.bucket, reliance{by: byACL})
}

// checkObjectACL refuses an ACL that the request's object cannot get.
func (q *request) checkObjectACL(acl string) error {
	block := q.bucket.Rules.block()
	if err := checkCannedACL(acl, block); err != nil || acl == "" {
		return err
	}
	accepted := q.bucket.isPublic(objectScope, q.objectKey) || q.bucket.allowsPublicObjects() || block.IgnoreACLs
	switch {
	case acl == aclPrivate && q.bucket.Rules.deniesPrivate(q.op.aclAction(), q.objectKey):
		return errPrivateDenied
	case acl == aclPublic && !accepted:
		return accessDenied("The bucket's owner has not allowed the ACL public-read. The owner can set a bucket policy that covers this key, or " +
			"a public access block: BlockPublicAcls=false makes such objects public, and IgnorePublicAcls=true keeps them private.")
	}
	q.publishes = acl == aclPublic && q.op.aclAction() != "" && q.bucket.allowsPublicObjects()
	return nil
}

// withACL returns a label's headers with an ACL in place of their own.
func (b Bucket) withACL(headers []pair, acl string) []pair {
	headers = slices.DeleteFunc(slices.Clone(headers), func(p pair) bool { return p.Key == headerACL })
	if acl == aclPublic && b.allowsPublicObjects() {
		headers = append(headers, pair{headerACL, aclPublic})
	}
	return headers
}

// PrivateLabel returns a label without its ACL. A label that cannot be decoded makes nothing public, and stays.
func PrivateLabel(text string) string {
	l, err := decodeLabel(text)
	if err != nil || text == "" {
		return text
	}
	l.headers = Bucket{}.withACL(l.headers, aclPrivate)
	return l.encode()
}

// authorizeWithACLs is authorize, except that it leaves a refused read to getObject if the object's ACL may allow it.
func (q *request) authorizeWithACLs() error {
	err := q.authorize()
	if err == nil && q.op.scope == objectScope && q.op.writes {
		return q.checkObjectACL(q.header.Get(headerACL))
	}
	if err == nil || !q.op.readsObject() || !q.bucket.allowsPublicObjects() {
		return err
	}
	owner := q.header.Get("X-Amz-Expected-Bucket-Owner")
	if owner != "" && owner != q.bucket.Owner {
		return err
	}
	q.unreadable = err
	return nil
}

func (q *request) getObjectACL() error {
	o, err := q.findObject()
	if err != nil {
		return err
	}
	defer q.store.release(o.Ino)
	return q.replyACL(q.bucket.isPublic(objectScope, q.objectKey) || q.bucket.isPublicByACL(o))
}

func (q *request) putObjectACL() error {
	acl, err := q.readACL()
	if err != nil {
		return err
	}
	if err := q.checkObjectACL(acl); err != nil {
		return err
	}
	return q.relabel(http.StatusOK, acl == aclPublic, func(l *label) { l.headers = q.bucket.withACL(l.headers, acl) })
}
