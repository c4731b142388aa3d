package s3

import "net/http"

// A bucket without CORS rules lets any page use presigned URLs and forms, since those carry their own authority.
// Anonymous reads are left out: any page could otherwise fetch public objects from its visitor's private network.

// allowPresigned lets any page read the answer to a presigned URL or a signed form.
func (q *request) allowPresigned() {
	if q.key != nil && q.r.Header.Get("Authorization") == "" {
		q.w.Header().Set("Access-Control-Allow-Origin", "*")
		q.w.Header().Set("Access-Control-Expose-Headers", "ETag, Location, *")
	}
}

// defaultPreflight answers a preflight that no rule allows. That of a form passes whatever the bucket, and so does not
// reveal whether that exists. A page can post a form without any preflight.
func (q *request) defaultPreflight() error {
	in, out := q.r.Header, q.w.Header()
	method := in.Get("Access-Control-Request-Method")
	isForm := method == http.MethodPost && q.objectKey == "" && len(q.query) == 0
	if !isForm && !q.isPresignedWithoutRules() {
		return errAccessDenied
	}
	out.Set("Vary", varyCORS)
	out.Set("Access-Control-Allow-Origin", "*")
	out.Set("Access-Control-Allow-Methods", method)
	out["Access-Control-Allow-Headers"] = in.Values("Access-Control-Request-Headers")
	return q.finish(http.StatusOK)
}

// isPresignedWithoutRules reports whether the URL names an access key for a bucket without CORS rules. A preflight
// lacks the headers that are needed to verify the signature.
func (q *request) isPresignedWithoutRules() bool {
	id, rules := q.presignedBy(), q.bucket.Rules
	if id == "" || rules == nil || len(rules.CORS) > 0 {
		return false
	}
	defer func() { q.key = nil }()
	return q.findKey(id) == nil && q.permit(q.bucket, presentScope, false, "") == nil
}
