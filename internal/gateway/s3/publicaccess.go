package s3

import (
	"net/http"
	"slices"
)

// accessBlock is a bucket's public access block.
type accessBlock struct {
	BlockACLs    bool `xml:"BlockPublicAcls" json:"blockAcls,omitempty"`
	IgnoreACLs   bool `xml:"IgnorePublicAcls" json:"ignoreAcls,omitempty"`
	BlockPolicy  bool `xml:"BlockPublicPolicy" json:"blockPolicy,omitempty"`
	IgnorePolicy bool `xml:"RestrictPublicBuckets" json:"ignorePolicy,omitempty"`
}

func (r *Rules) block() accessBlock {
	if r.Block == nil {
		return accessBlock{}
	}
	return *r.Block
}

// allowsPublicObjects reports whether the owner lets the ACL public-read make single objects public.
func (r *Rules) allowsPublicObjects() bool {
	optedIn := r.PublicACL || r.Block != nil
	return optedIn && !r.block().BlockACLs && !r.block().IgnoreACLs
}

// policyGrants returns what the policy allows, whether or not that is in effect.
func (r *Rules) policyGrants() []grant {
	return slices.DeleteFunc(slices.Concat(r.Public, r.Suspended), func(g grant) bool { return g.ACL })
}

// setPolicy also computes Public, which depends on the policy, the bucket's ACL and the block.
func (r *Rules) setPolicy(text string, grants []grant) {
	r.Policy, r.Public, r.Suspended = text, slices.Clone(grants), nil
	if r.block().IgnorePolicy {
		r.Public, r.Suspended = nil, grants
	}
	if r.PublicACL && !r.block().IgnoreACLs {
		r.Public = append(r.Public, grant{List: true, ACL: true})
	}
	if r.allowsPublicObjects() { // This grant covers no key, but the bucket counts as public with it.
		r.Public = append(r.Public, grant{Exact: true, ACL: true})
	}
}

func (r *Rules) setBlock(block *accessBlock) {
	r.Block = block
	r.setPolicy(r.Policy, r.policyGrants())
}

func (r *Rules) setACL(public bool) {
	r.PublicACL = public
	r.setPolicy(r.Policy, r.policyGrants())
}

func (q *request) getAccessBlock() error {
	if q.bucket.Rules.Block == nil {
		return refuse(404, "NoSuchPublicAccessBlockConfiguration", "The bucket has no public access block.")
	}
	return q.replyEncoded("PublicAccessBlockConfiguration", q.bucket.Rules.Block)
}

func (q *request) putAccessBlock() error {
	var body struct {
		accessBlock
		Stated *bool `xml:"BlockPublicAcls"`
	}
	if err := q.readXML(&body, maxRulesBody); err != nil {
		return err
	}
	body.BlockACLs = !body.IgnoreACLs // A block that only restricts something else must not allow public objects.
	if body.Stated != nil {
		body.BlockACLs = *body.Stated
	}
	return q.configure(http.StatusOK, func(r *Rules) { r.setBlock(&body.accessBlock) })
}

func (q *request) getPolicyStatus() error {
	return q.reply("PolicyStatus", func(d *document) { d.flag("IsPublic", q.bucket.isPublic(presentScope, "")) })
}

func (q *request) getOwnershipControls() error {
	return refuse(404, "OwnershipControlsNotFoundError", "The bucket has no ownership controls. Its owner owns every object.")
}
