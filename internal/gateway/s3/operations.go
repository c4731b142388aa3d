package s3

import (
	"net/http"
	"slices"
	"strings"
)

// scope is what an operation acts on, and so what a key must cover.
type scope int

const (
	serviceScope scope = iota // The operation needs no existing bucket.
	openScope                 // Anyone may ask.
	presentScope              // The operation reveals only that the bucket is there.
	listScope                 // The operation shows the keys below the parameter prefix.
	objectScope
	batchScope // The operation checks each key itself.
	rulesScope // The operation reads or changes the bucket itself.
)

// operation is one of S3's calls.
type operation struct {
	name   string
	scope  scope
	writes bool
	opens  bool // The operation runs at the bucket's primary.
	public bool // A policy can allow it to anyone.
	do     func(*request) error
}

func (op *operation) readsObject() bool { return op.name == "GetObject" || op.name == "HeadObject" }

// storesObject reports whether an operation's headers describe a new object.
func (op *operation) storesObject() bool {
	return op.name == "PutObject" || op.name == "PostObject" || op.name == "CopyObject" || op.name == "CreateMultipartUpload"
}

// route selects an operation: by the method, the kind of address, and the subresource or header.
type route struct {
	method string
	object bool
	sub    string
}

// operationFor returns the operation of a route, or nil.
func operationFor(r route) *operation {
	const get, head, put, post, del = http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodDelete
	onFiles := func(name string, s scope, do func(*request) error) *operation {
		return &operation{name: name, scope: s, writes: r.method != get && r.method != head, opens: true, do: do}
	}
	onRecord := func(name string, s scope, do func(*request) error) *operation {
		op := onFiles(name, s, do)
		op.opens = false
		return op
	}
	public := func(op *operation) *operation { op.public = true; return op }
	switch r {
	case route{get, true, ""}, route{get, true, "partNumber"}:
		return public(onFiles("GetObject", objectScope, (*request).getObject))
	case route{head, true, ""}, route{head, true, "partNumber"}:
		return public(onFiles("HeadObject", objectScope, (*request).getObject))
	case route{get, true, "attributes"}:
		return onFiles("GetObjectAttributes", objectScope, (*request).getAttributes)
	case route{put, true, ""}:
		return onFiles("PutObject", objectScope, (*request).putObject)
	case route{post, false, ""}:
		return onFiles("PostObject", objectScope, (*request).postObject)
	case route{put, true, "copy"}:
		return onFiles("CopyObject", objectScope, (*request).copyObject)
	case route{del, true, ""}:
		return onFiles("DeleteObject", objectScope, (*request).deleteObject)
	case route{post, false, "delete"}:
		return onFiles("DeleteObjects", batchScope, (*request).deleteObjects)
	case route{get, true, "tagging"}:
		return onFiles("GetObjectTagging", objectScope, (*request).getObjectTags)
	case route{put, true, "tagging"}:
		return onFiles("PutObjectTagging", objectScope, (*request).putObjectTags)
	case route{del, true, "tagging"}:
		return onFiles("DeleteObjectTagging", objectScope, (*request).deleteObjectTags)

	case route{post, true, "uploads"}:
		return onFiles("CreateMultipartUpload", objectScope, (*request).createUpload)
	case route{put, true, "partNumber uploadId"}:
		return onFiles("UploadPart", objectScope, (*request).uploadPart)
	case route{put, true, "copy partNumber uploadId"}:
		return onFiles("UploadPartCopy", objectScope, (*request).copyPart)
	case route{post, true, "uploadId"}:
		return onFiles("CompleteMultipartUpload", objectScope, (*request).completeUpload)
	case route{del, true, "uploadId"}:
		return onFiles("AbortMultipartUpload", objectScope, (*request).abortUpload)
	case route{get, true, "uploadId"}:
		return onFiles("ListParts", objectScope, (*request).listParts)
	case route{get, false, "uploads"}:
		return onFiles("ListMultipartUploads", listScope, (*request).listUploads)

	case route{get, false, ""}:
		return public(onFiles("ListObjects", listScope, (*request).listObjects))
	case route{get, false, "versions"}:
		return onFiles("ListObjectVersions", listScope, (*request).listVersions)
	case route{put, false, ""}:
		return onRecord("CreateBucket", serviceScope, (*request).createBucket)
	case route{del, false, ""}:
		return onFiles("DeleteBucket", rulesScope, (*request).deleteBucket)
	case route{head, false, ""}:
		return public(onRecord("HeadBucket", presentScope, (*request).headBucket))
	case route{get, false, "location"}:
		return public(onRecord("GetBucketLocation", presentScope, emptyReply("LocationConstraint")))

	case route{get, false, "versioning"}: // Clients ask before they delete.
		return onFiles("GetBucketVersioning", presentScope, (*request).getVersioning)
	case route{put, false, "versioning"}:
		return onFiles("PutBucketVersioning", rulesScope, (*request).putVersioning)
	case route{get, false, "object-lock"}: // Backup programs ask with keys that are limited to a prefix.
		return onFiles("GetObjectLockConfiguration", presentScope, (*request).getLockConfiguration)
	case route{put, false, "object-lock"}:
		return onFiles("PutObjectLockConfiguration", rulesScope, (*request).putLockConfiguration)
	case route{get, true, "retention"}:
		return onFiles("GetObjectRetention", objectScope, (*request).getRetention)
	case route{put, true, "retention"}:
		return onFiles("PutObjectRetention", objectScope, (*request).putRetention)
	case route{get, true, "legal-hold"}:
		return onFiles("GetObjectLegalHold", objectScope, (*request).getLegalHold)
	case route{put, true, "legal-hold"}:
		return onFiles("PutObjectLegalHold", objectScope, (*request).putLegalHold)

	case route{get, true, "acl"}:
		return onFiles("GetObjectAcl", objectScope, (*request).getObjectACL)
	case route{put, true, "acl"}:
		return onFiles("PutObjectAcl", objectScope, (*request).putObjectACL)
	case route{get, false, "acl"}:
		return onRecord("GetBucketAcl", rulesScope, (*request).getBucketACL)
	case route{put, false, "acl"}:
		return onRecord("PutBucketAcl", rulesScope, (*request).putBucketACL)
	case route{get, false, "publicAccessBlock"}:
		return onRecord("GetPublicAccessBlock", rulesScope, (*request).getAccessBlock)
	case route{put, false, "publicAccessBlock"}:
		return onRecord("PutPublicAccessBlock", rulesScope, (*request).putAccessBlock)
	case route{del, false, "publicAccessBlock"}:
		return onRecord("DeletePublicAccessBlock", rulesScope, clearRules(func(r *Rules) { r.setBlock(nil) }))
	case route{get, false, "policyStatus"}:
		return onRecord("GetBucketPolicyStatus", rulesScope, (*request).getPolicyStatus)
	case route{get, false, "ownershipControls"}:
		return onRecord("GetBucketOwnershipControls", rulesScope, (*request).getOwnershipControls)

	case route{get, false, "cors"}:
		return onRecord("GetBucketCors", rulesScope, (*request).getCORS)
	case route{put, false, "cors"}:
		return onRecord("PutBucketCors", rulesScope, (*request).putCORS)
	case route{del, false, "cors"}:
		return onRecord("DeleteBucketCors", rulesScope, clearRules(func(r *Rules) { r.CORS = nil }))
	case route{get, false, "policy"}:
		return onRecord("GetBucketPolicy", rulesScope, (*request).getPolicy)
	case route{put, false, "policy"}:
		return onRecord("PutBucketPolicy", rulesScope, (*request).putPolicy)
	case route{del, false, "policy"}:
		return onRecord("DeleteBucketPolicy", rulesScope, clearRules(func(r *Rules) { r.setPolicy("", nil) }))
	case route{get, false, "lifecycle"}:
		return onRecord("GetBucketLifecycle", rulesScope, (*request).getLifecycle)
	case route{put, false, "lifecycle"}: // The primary applies new rules immediately.
		return onFiles("PutBucketLifecycle", rulesScope, (*request).putLifecycle)
	case route{del, false, "lifecycle"}:
		return onRecord("DeleteBucketLifecycle", rulesScope, clearRules(func(r *Rules) { r.Lifecycle = nil }))
	case route{get, false, "tagging"}:
		return onRecord("GetBucketTagging", rulesScope, (*request).getBucketTags)
	case route{put, false, "tagging"}:
		return onRecord("PutBucketTagging", rulesScope, (*request).putBucketTags)
	case route{del, false, "tagging"}:
		return onRecord("DeleteBucketTagging", rulesScope, clearRules(func(r *Rules) { r.Tags = nil }))
	}
	return nil
}

// findOperation returns what the request asks for. A parameter that it does not know is taken for a subresource,
// since PUT ?restore must not overwrite the object (OB5). Only a read ignores those that have a value, as in ?v=2.
func (q *request) findOperation() (*operation, error) {
	method := q.r.Method
	var subs []string
	reads := method == http.MethodGet || method == http.MethodHead
	for name, values := range q.query {
		switch {
		case isSubresource(name):
			subs = append(subs, name)
		case name == "x-id", name == "versionId", name == parameterKeyV2, name == "Signature", isHeaderParameter(name):
		case reads && (values[0] != "" || isReadParameter(name)):
		default:
			subs = append(subs, name)
		}
	}
	if method == http.MethodPut && q.hasCopySource() {
		subs = append(subs, "copy")
	}
	slices.Sort(subs)
	switch {
	case q.bucketName == "" && q.objectKey != "":
		return nil, refuse(400, "InvalidURI", "The address has no bucket.")
	case reads && q.objectKey == "" && q.query.Has("events"):
		return nil, notImplemented("notifications of events")
	case q.bucketName == "" && method == http.MethodGet && len(subs) == 0:
		return &operation{name: "ListBuckets", do: (*request).listBuckets}, nil
	case q.bucketName == "":
	case method == http.MethodOptions:
		return &operation{name: "Preflight", scope: openScope, do: (*request).preflight}, nil
	case q.query.Has("copy"): // That word stands for the header here.
	default:
		if op := operationFor(route{method, q.objectKey != "", strings.Join(subs, " ")}); op != nil {
			return op, nil
		}
	}
	return nil, notImplemented("%s with the parameters %.100q at this address", method, subs)
}

// isSubresource reports whether a parameter selects one of the operations. Signature V2 relies on this list (OB7).
func isSubresource(name string) bool {
	switch name {
	case "acl", "attributes", "cors", "delete", "lifecycle", "location", "ownershipControls", "partNumber", "policy", "policyStatus",
		"publicAccessBlock", "tagging", "uploadId", "uploads", "versioning", "versions", "object-lock", "retention", "legal-hold":
		return true
	}
	return false
}

// isReadParameter reports whether a parameter of a read may be empty.
func isReadParameter(name string) bool {
	switch name {
	case "prefix", "delimiter", "marker", "start-after", "continuation-token", "encoding-type", "fetch-owner", "max-keys",
		"key-marker", "upload-id-marker", "version-id-marker", "max-uploads", "max-parts", "part-number-marker":
		return true
	}
	return strings.HasPrefix(name, overridePrefix)
}

func (q *request) hasCopySource() bool {
	for name := range q.query {
		if strings.EqualFold(name, headerCopySource) {
			return true
		}
	}
	return len(q.r.Header[headerCopySource]) > 0
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}
