package s3

import (
	"net/http"
	"slices"
)

// An ACL gives the bucket's owner full control, and may let anyone read. Any other is refused (OB8). It takes away
// nothing that the policy allows.

const (
	headerACL  = "X-Amz-Acl"
	aclPrivate = "private"
	aclPublic  = "public-read"
	allUsers   = "http://acs.amazonaws.com/groups/global/AllUsers"
)

var (
	errOtherACL      = notImplemented("ACLs other than private and public-read")
	errBlockedACL    = accessDenied("The bucket's public access block refuses public ACLs.")
	errPrivateDenied = accessDenied("The bucket's policy denies the ACL private for this. Send no ACL, or change the policy.")
)

// checkCannedACL refuses an ACL that Atoll would not enforce, or that the owner has blocked.
func checkCannedACL(acl string, block accessBlock) error {
	switch acl {
	case "", aclPrivate, "bucket-owner-full-control", "bucket-owner-read":
		return nil
	case aclPublic, "public-read-write", "authenticated-read":
		if block.BlockACLs {
			return errBlockedACL
		}
	}
	if acl != aclPublic {
		return errOtherACL
	}
	return nil
}

// readACL returns the canned ACL that equals the request's header or body.
func (q *request) readACL() (string, error) {
	text, err := q.readAll(maxRulesBody)
	canned := q.header.Get(headerACL)
	switch {
	case err != nil:
		return "", err
	case (canned == "") == (len(text) == 0):
		return "", invalidRequest("The request needs an ACL either in the header x-amz-acl or in its body.")
	case canned != "":
		return canned, nil
	}
	var policy struct {
		Owner  struct{ ID, DisplayName string }
		Grants []struct {
			Grantee    struct{ ID, URI, Type, DisplayName string }
			Permission string
		} `xml:"AccessControlList>Grant"`
	}
	if err := q.decodeXML(text, &policy); err != nil {
		return "", err
	}
	canned, hasOwner := aclPrivate, false
	for _, g := range policy.Grants {
		switch {
		case g.Grantee.ID == q.bucket.Owner && g.Permission == "FULL_CONTROL":
			hasOwner = true
		case g.Grantee.URI == allUsers && g.Permission == "READ":
			canned = aclPublic
		default:
			return "", errOtherACL
		}
	}
	changesOwner := policy.Owner.ID != "" && policy.Owner.ID != q.bucket.Owner
	if !hasOwner || changesOwner {
		return "", errOtherACL
	}
	return canned, nil
}

func (q *request) replyACL(public bool) error {
	return q.reply("AccessControlPolicy", func(d *document) {
		entry := func(kind, permission string, grantee func()) {
			d.element("Grant", func() {
				d.tag("<", `Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="`+kind+`"`)
				grantee()
				d.tag("</", "Grantee")
				d.text("Permission", permission)
			})
		}
		d.user("Owner", q.bucket.Owner)
		d.element("AccessControlList", func() {
			if public {
				entry("Group", "READ", func() { d.text("URI", allUsers) })
			}
			entry("CanonicalUser", "FULL_CONTROL", func() {
				d.text("ID", q.bucket.Owner)
				d.text("DisplayName", q.bucket.Owner)
			})
		})
	})
}

func (q *request) getBucketACL() error { return q.replyACL(q.bucket.isPublic(listScope, "")) }

func (q *request) putBucketACL() error {
	acl, err := q.readACL()
	if err != nil {
		return err
	}
	if err := q.checkBucketACL(acl, q.bucket.Rules); err != nil {
		return err
	}
	return q.configure(http.StatusOK, func(r *Rules) { r.setACL(acl == aclPublic) })
}

func (q *request) checkBucketACL(acl string, rules *Rules) error {
	err := checkCannedACL(acl, rules.block())
	switch {
	case err != nil:
		return err
	case acl == aclPrivate && rules.deniesPrivate(actionPutBucketACL, ""):
		return errPrivateDenied
	}
	return nil
}

// checkNewBucketACL refuses a CreateBucket whose ACL could not be set afterwards.
func (q *request) checkNewBucketACL() error {
	acl := q.header.Get(headerACL)
	if acl == aclPublic && q.key.Bucket != "" {
		return accessDenied("The access key is limited to objects, and cannot make the bucket public.")
	}
	return q.checkBucketACL(acl, &Rules{})
}

// finishCreation gives a new bucket the request's ACL, and answers. A bucket that was there before keeps its own.
func (q *request) finishCreation(b Bucket, isNew bool) (err error) {
	acl := q.header.Get(headerACL)
	if isNew && acl == aclPublic {
		if q.bucket, err = q.findBucket(q.bucketName); err != nil {
			return err
		}
		if err := q.permit(q.bucket, rulesScope, true, ""); err != nil { // The name may be another's by now.
			return err
		}
		return q.configure(http.StatusOK, func(r *Rules) { r.setACL(true) })
	}
	if err := checkCannedACL(acl, accessBlock{}); err != nil {
		return err
	}
	if !isNew && b.contradicts(acl) {
		return refuse(409, "BucketAlreadyOwnedByYou", "The bucket exists, with another ACL.")
	}
	return q.finish(http.StatusOK)
}

// contradicts reports whether an existing bucket cannot pass for one that was created with an ACL.
func (b Bucket) contradicts(acl string) bool {
	listable := b.isPublic(listScope, "")
	if acl == aclPrivate && listable {
		return slices.Contains(b.Rules.Public, grant{List: true, ACL: true}) || b.Rules.deniesPrivate(actionPutBucketACL, "")
	}
	return acl == aclPublic && !listable
}
