package s3

import (
	"encoding/json"
	"slices"
	"strings"
)

// A policy can deny the ACL private, so that no client takes an object for private which the policy makes public.
//
// Such a denial is stored only in the policy's text, which release 0.4.0 keeps when it changes other rules, whereas it
// would drop a new field. That release does not read the denial, but refuses private wherever the policy makes something
// public. It would ignore any other denial, so there are none.

// These are the actions that can be denied, in lower case.
const (
	actionPutObject    = "s3:putobject"
	actionPutObjectACL = "s3:putobjectacl"
	actionPutBucketACL = "s3:putbucketacl"
)

// aclAction returns the action by which an operation sets an object's ACL, or "" if it sets none.
func (op *operation) aclAction() string {
	switch op.name {
	case "PutObject", "PostObject", "CopyObject", "CreateMultipartUpload":
		return actionPutObject
	case "PutObjectAcl":
		return actionPutObjectACL
	}
	return ""
}

// checkDenial refuses a statement with the effect Deny that deniesPrivate would not enforce.
func (s statement) checkDenial(bucket string) error {
	var acls oneOrMore[string]
	keys := s.Condition["StringEquals"]
	if len(s.Condition) != 1 || len(keys) != 1 || json.Unmarshal(keys["s3:x-amz-acl"], &acls) != nil || !slices.Equal(acls, []string{aclPrivate}) {
		return notImplemented("Deny without the one condition StringEquals on s3:x-amz-acl, with the value private")
	}
	for _, action := range s.Action {
		if action != actionPutObject && action != actionPutObjectACL && action != actionPutBucketACL {
			return notImplemented("the action %.40q in Deny, only s3:PutObject, s3:PutObjectAcl and s3:PutBucketAcl", action)
		}
	}
	for _, resource := range s.Resource {
		name, pattern, _ := strings.Cut(resource, "/")
		if name != arnPrefix+bucket {
			return errOtherResource
		}
		if _, err := parsePattern(pattern); err != nil {
			return err
		}
	}
	return nil
}

// deniesPrivate reports whether the policy denies an action with the ACL private. key is "" for the bucket itself.
// The bucket's name is not compared, because the policy stays in effect through a rename.
func (r *Rules) deniesPrivate(action, key string) bool {
	if r.Policy == "" {
		return false
	}
	statements, _ := decodePolicy([]byte(r.Policy)) // putPolicy stores only valid ones.
	covers := func(resource string) bool {
		_, pattern, onObjects := strings.Cut(resource, "/")
		if action == actionPutBucketACL {
			return !onObjects
		}
		keys, err := parsePattern(pattern)
		return onObjects && err == nil && keys.covers(key)
	}
	return slices.ContainsFunc(statements, func(s statement) bool {
		return s.Effect == "Deny" && slices.Contains(s.Action, action) && slices.ContainsFunc(s.Resource, covers)
	})
}
