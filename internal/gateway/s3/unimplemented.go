package s3

import (
	"slices"
	"strings"
)

// A request gets an error for whatever it asks that Atoll would not do (OB5). This file lists the headers and
// parameters that count, so one that Amazon adds is refused until it is listed. schema.go does the same for XML.

// refuseUnimplemented refuses a request with a header or a parameter that its operation would ignore.
func (q *request) refuseUnimplemented() error {
	for name, values := range q.query {
		if err := q.checkParameter(name, values); err != nil {
			return err
		}
	}
	for name, values := range q.header {
		name = strings.ToLower(name)
		isList := name == "x-amz-object-attributes" || hasPrefixFold(name, metaPrefix) || !strings.HasPrefix(name, "x-amz-")
		if !isList && differ(values) {
			return invalidArgument("The header %.100s has several values.", name)
		}
		if values[0] != "" && !q.op.implements(name, values[0]) {
			return notImplemented("the header %.100s with this value for %s", name, q.op.name)
		}
	}
	return nil
}

func differ(values []string) bool {
	return slices.ContainsFunc(values, func(v string) bool { return v != values[0] })
}

// checkParameter knows S3's own parameters. findOperation has refused all others, except in a read, where they defeat caches.
func (q *request) checkParameter(name string, values []string) error {
	value := values[0]
	switch {
	case !isSubresource(name) && !isReadParameter(name) && name != "versionId" && name != "list-type":
	case differ(values):
		return invalidArgument("The parameter %.100s has several values.", name)
	case name == "versionId" && value != nullVersion:
		if value == "" || q.op.scope != objectScope || q.op.storesObject() || q.query.Has("uploadId") { // An empty ID must not delete the object.
			return invalidArgument("versionId is empty, or does not apply to this operation.")
		}
	case value == "":
	case q.op.scope == listScope && !q.listsBy(name, value):
		return invalidArgument("The parameter %s=%.100q does not apply to this kind of listing.", name, value)
	case strings.HasPrefix(name, overridePrefix) && q.op.readsObject():
		if !slices.ContainsFunc(storedHeaders(), func(h string) bool { return name == overridePrefix+strings.ToLower(h) }) {
			return notImplemented("the parameter %.100s", name)
		}
		if q.key == nil {
			return invalidRequest("The parameter %s needs a signed request.", name)
		}
	}
	return nil
}

// listsBy reports whether the request's listing follows a parameter. One that ignored its start would repeat a page for ever.
func (q *request) listsBy(name, value string) bool {
	ofObjects, second := q.op.name == "ListObjects", q.query.Get("list-type") == "2"
	switch name {
	case "list-type":
		return value == "1" || second && ofObjects
	case "marker":
		return ofObjects && !second
	case "start-after", "continuation-token":
		return ofObjects && second
	case "key-marker":
		return !ofObjects
	case "version-id-marker":
		return q.op.name == "ListObjectVersions"
	case "upload-id-marker":
		return q.op.name == "ListMultipartUploads"
	}
	return true
}

// implements reports whether the operation honours a header, or has nothing to which that could apply.
func (op *operation) implements(name, value string) bool {
	switch name {
	case "if-match":
		return !op.writes || op.replacesObject() || op.name == "DeleteObject"
	case "if-none-match":
		return !op.writes || op.replacesObject()
	case "if-unmodified-since", "content-range":
		return !op.writes
	}
	feature, isAmazons := strings.CutPrefix(name, "x-amz-")
	return !isAmazons || isAlwaysMet(feature) || op.implementsFeature(feature, value)
}

// isAlwaysMet reports whether a header x-amz-FEATURE needs nothing of the operation.
func isAlwaysMet(feature string) bool {
	switch feature {
	case "algorithm", "credential", "date", "expires", "signature", "signedheaders", "content-sha256", "decoded-content-length",
		"trailer", "sdk-checksum-algorithm", "checksum-mode", "checksum-type", "checksum-algorithm", "expected-bucket-owner",
		"bypass-governance-retention", "object-attributes", "max-parts", "part-number-marker", "mp-object-size":
		return true // They are read wherever they have a meaning.
	case "user-agent", "api-version", "cf-id", "te":
		return true // They describe the client, or what it can take.
	case "request-payer", "optional-object-attributes", "object-annotation-directive", "transition-default-minimum-object-size",
		"bucket-object-lock-token", "confirm-remove-self-bucket-access":
		return true // They qualify what no bucket has: charges, archives, annotations, transitions, and policies that bind the owner.
	}
	return false
}

// implementsFeature is implements for a header x-amz-FEATURE.
func (op *operation) implementsFeature(feature, value string) bool {
	// Clients repeat an object's headers in each request of its upload, and some in reads and deletions too.
	mayDescribe := op.storesObject() || op.isOfUpload() || !op.writes || strings.HasPrefix(op.name, "Delete")
	switch feature {
	case "acl":
		return mayDescribe || op.name == "CreateBucket" || op.name == "PutBucketAcl" || op.name == "PutObjectAcl"
	case "tagging", "metadata-directive", "tagging-directive", "copy-source", "source-expected-bucket-owner",
		"copy-source-if-match", "copy-source-if-none-match", "copy-source-if-modified-since", "copy-source-if-unmodified-since":
		return mayDescribe
	case "copy-source-range":
		return op.name == "UploadPartCopy"
	case "if-match-size", "if-match-last-modified-time":
		return op.name == "DeleteObject"
	case "storage-class":
		return value == "STANDARD"
	case "bucket-object-lock-enabled":
		return strings.EqualFold(value, "false") || strings.EqualFold(value, "true") && op.name == "CreateBucket"
	case "object-lock-mode", "object-lock-retain-until-date", "object-lock-legal-hold":
		return op.storesObject()
	case "server-side-encryption":
		return value == encryptionAES && op.opens && op.scope == objectScope
	case "object-ownership":
		return value == "BucketOwnerEnforced"
	case "bucket-namespace":
		return value == "global"
	}
	if name, ok := strings.CutPrefix(feature, "checksum-"); ok {
		return algorithm(strings.ToUpper(name)).known()
	}
	return strings.HasPrefix(feature, "meta-") && mayDescribe
}

// replacesObject reports whether an operation gives a key new contents.
func (op *operation) replacesObject() bool {
	return op.name == "PutObject" || op.name == "PostObject" || op.name == "CopyObject" || op.name == "CompleteMultipartUpload"
}

// isOfUpload reports whether an operation changes a multipart upload that exists.
func (op *operation) isOfUpload() bool {
	return op.name == "UploadPart" || op.name == "UploadPartCopy" || op.name == "CompleteMultipartUpload" || op.name == "AbortMultipartUpload"
}
