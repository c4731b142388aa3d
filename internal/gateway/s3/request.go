package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// request is one call.
type request struct {
	*Gateway
	w     http.ResponseWriter
	r     *http.Request
	ctx   context.Context
	id    string
	begun time.Time
	peer  bool // Another server has sent the request.
	claim budget.Claim
	body  body

	// prepare sets these fields.
	bucketName, objectKey string
	virtualHost           bool
	query                 url.Values
	header                http.Header // header includes what a presigned URL or a form says in place of headers.
	op                    *operation
	key                   *Key // key is nil for an anonymous client.
	signer                *signer
	form                  *form

	// Each try sets these fields.
	bucket     Bucket
	handle     Handle
	store      store
	unreadable error // unreadable is the refusal for a client that may list the object but not read it.

	bypassed  bool   // The request has overridden a retention in governance mode.
	publishes bool   // The request gives an object the ACL public-read, and that counts.
	described bool   // The operation records its own events.
	committed bool   // The request may have changed something, so it must not be retried.
	status    int    // status is 0 until the answer begins.
	stalling  bool   // keepAlive has begun the answer.
	planned   uint64 // The answer has named the version with this sequence number, before it was stored.
	spoke     time.Time
	sent      int64

	rights heldRights
}

func (g *Gateway) newRequest(w http.ResponseWriter, r *http.Request, peer bool) *request {
	now := time.Now()
	q := &request{
		Gateway: g, w: w, r: r, ctx: r.Context(), id: fmt.Sprintf("%016X", rand.Uint64()), begun: now, spoke: now, peer: peer,
		claim: g.Memory.Claim(), header: r.Header, op: &operation{name: "Other"},
	}
	q.body.init(w, r)
	w.Header().Set("X-Amz-Request-Id", q.id)
	return q
}

// prepare finds out who asks for what.
func (q *request) prepare() (err error) {
	q.parseAddress()
	if q.query, err = parseQuery(q.r.URL.RawQuery); err != nil {
		return err
	}
	health := q.healthOperation()
	if health != nil {
		q.op = health
		return nil
	}
	op, unknown := q.findOperation()
	if unknown == nil {
		q.op = op
	}
	switch {
	case q.r.Method == http.MethodOptions:
		err = checkPreflight(q.r.Header)
	case q.op.name == "PostObject":
		err = q.authenticateForm()
	default:
		err = q.authenticate()
	}
	if err == errSignature && unknown != nil { // Clients differ in how they sign parameters that Atoll does not know.
		return unknown
	}
	if err != nil {
		return err
	}
	if q.key != nil {
		api.Authenticated(q.ctx)
	}
	if unknown != nil {
		return unknown
	}
	if _, has := q.r.Header["Content-Length"]; !has && q.r.ContentLength == 0 && q.r.ProtoMajor == 1 && q.op.name == "PutObject" {
		return refuse(411, "MissingContentLength", "The request needs a Content-Length.")
	}
	return q.refuseUnimplemented()
}

// parseAddress finds the bucket and the key. The path was decoded once, and is not cleaned.
func (q *request) parseAddress() {
	path := strings.TrimPrefix(q.r.URL.Path, "/")
	if q.peer {
		q.bucketName = q.r.Header.Get(headerBucket)
	} else {
		q.bucketName = bucketOfHost(q.r.Host, q.Domains)
	}
	q.virtualHost = q.bucketName != ""
	if q.virtualHost {
		q.objectKey = path
	} else {
		q.bucketName, q.objectKey, _ = strings.Cut(path, "/")
	}
	q.objectKey = trimSlashes(q.objectKey)
}

// trimSlashes removes a key's leading slashes. A key of nothing else stays, so that it never stands for the bucket.
func trimSlashes(key string) string { return cmp.Or(strings.TrimLeft(key, "/"), key) }

// scheme returns that of the client's URL. A proxy's word is enough, since only the answer to that client depends on it.
func (q *request) scheme() string {
	encrypted := q.r.TLS != nil || q.r.Header.Get("X-Forwarded-Proto") == "https"
	switch {
	case q.peer:
		return q.r.Header.Get(headerScheme)
	case encrypted:
		return "https"
	}
	return "http"
}

// bucketOfHost returns what precedes the longest matching domain in a host name.
func bucketOfHost(host string, domains []string) (bucket string) {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.ToLower(host)
	if name, ok := strings.CutSuffix(host, ".localhost"); ok {
		bucket = name
	}
	for _, domain := range domains {
		domain = strings.ToLower(domain)
		if host == domain {
			return ""
		}
		if name, ok := strings.CutSuffix(host, "."+domain); ok && (bucket == "" || len(name) < len(bucket)) {
			bucket = name
		}
	}
	return bucket
}

// parseQuery is url.ParseQuery, except that a semicolon is an ordinary character.
func parseQuery(raw string) (url.Values, error) {
	query, err := url.ParseQuery(strings.ReplaceAll(raw, ";", "%3B"))
	if err != nil {
		return nil, refuse(400, "InvalidURI", "The query cannot be decoded.")
	}
	return query, nil
}

// findBucket returns the record of a bucket or of its version. An anonymous client is not told whether it exists.
func (q *request) findBucket(name string) (b Bucket, err error) {
	name, version, versioned := strings.Cut(name, api.BucketVersionSeparator)
	err = atoll.ErrNotExist
	if !strings.ContainsAny(name+version, "@/") && versioned == (version != "") {
		b, err = q.Backend.Find(q.ctx, name)
		b.Version = version
	}
	switch {
	case !errors.Is(err, atoll.ErrNotExist):
		return b, err
	case q.key == nil:
		return b, errAccessDenied
	}
	return b, errNoSuchBucket
}

// address returns the name by which clients know a bucket.
func (b Bucket) address() string {
	if b.Version != "" {
		return b.Name + api.BucketVersionSeparator + b.Version
	}
	return b.Name
}

// number returns a parameter that is not negative, or byDefault. A larger one than limit counts as limit.
func (q *request) number(name string, byDefault, limit int) (int, error) {
	if q.query.Get(name) == "" {
		return byDefault, nil
	}
	n, err := strconv.ParseInt(q.query.Get(name), 10, 32)
	if err != nil || n < 0 {
		return 0, invalidArgument("%s must be a number from 0 to 2147483647.", name)
	}
	return min(int(n), limit), nil
}

// begin sends the status and the headers. Some clients compare the spelling of ETag and of metadata with Amazon's.
func (q *request) begin(status int) {
	h := q.w.Header()
	for name, values := range h {
		if name == "Etag" {
			delete(h, name)
			h["ETag"] = values
		} else if strings.HasPrefix(name, metaPrefix) {
			delete(h, name)
			h[strings.ToLower(name)] = values
		}
	}
	_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(idle)) // The write reports a dead connection.
	q.status = status
	q.w.WriteHeader(status)
}

// finish answers without a body.
func (q *request) finish(status int) error {
	q.begin(status)
	return nil
}

// write sends a piece of the answer.
func (q *request) write(p []byte) error {
	if q.r.Method == http.MethodHead {
		return nil
	}
	if q.sent > 0 && len(p) > 0 {
		_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(idle)) // The write reports a dead connection.
	}
	n, err := q.w.Write(p)
	q.sent += int64(n)
	return err
}

// interruptWrite makes the present write fail.
func (q *request) interruptWrite() {
	_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now()) // The write reports a dead connection.
}
