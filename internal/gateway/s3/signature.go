package s3

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	signatureV4 = "AWS4-HMAC-SHA256"
	timeFormat  = "20060102T150405Z"

	headerPayload   = "X-Amz-Content-Sha256"
	unsignedPayload = "UNSIGNED-PAYLOAD"
	emptySHA256     = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

	signedHeadersRule = "The signed headers must be in lower case and sorted, each named once."

	maxSkew      = 15 * time.Minute
	maxPresigned = 7 * 24 * time.Hour
)

var (
	errOtherSignature = notImplemented("this kind of signature; configure the client for Signature V4 (%s)", signatureV4)
	errNoDate         = accessDenied("A signed request needs a valid X-Amz-Date or Date.")
	errExpired        = accessDenied("The request has expired.")
)

// credential is the part of a signature that names the key and its scope. Any region is accepted.
type credential struct{ id, date, region string }

func parseCredential(text string) (credential, bool) {
	part := strings.Split(text, "/")
	if len(part) != 5 || part[3] != "s3" || part[4] != "aws4_request" {
		return credential{}, false
	}
	return credential{part[0], part[1], part[2]}, true
}

func (c credential) scope() string { return c.date + "/" + c.region + "/s3/aws4_request" }

// authorization is a signature as a request states it.
type authorization struct {
	credential
	time      time.Time
	headers   []string
	signature string
	presigned bool
	life      time.Duration // Only a presigned URL has one.
}

// parseHeaderAuthorization reads the header Authorization, and the request's time.
func parseHeaderAuthorization(h http.Header) (a authorization, err error) {
	scheme, rest, _ := strings.Cut(h.Get("Authorization"), " ")
	if scheme != signatureV4 {
		return a, errOtherSignature
	}
	field := map[string]string{}
	for part := range strings.SplitSeq(rest, ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		field[name] = value
	}
	if a.time, err = time.Parse(timeFormat, cmp.Or(h.Get("X-Amz-Date"), h.Get("Date"))); err != nil {
		if a.time, err = parseHTTPTime(cmp.Or(h.Get("X-Amz-Date"), h.Get("Date"))); err != nil {
			return a, errNoDate
		}
	}
	if !a.fill(field["Credential"], field["SignedHeaders"], field["Signature"]) {
		return a, refuse(400, "AuthorizationHeaderMalformed", "The header Authorization needs Credential, SignedHeaders with host, and Signature, for the request's date. %s", signedHeadersRule)
	}
	return a, nil
}

// parseQueryAuthorization reads the parameters of a presigned URL.
func parseQueryAuthorization(query url.Values) (a authorization, err error) {
	if query.Get("X-Amz-Algorithm") != signatureV4 {
		return a, errOtherSignature
	}
	a.time, err = time.Parse(timeFormat, query.Get("X-Amz-Date"))
	seconds, badLife := strconv.ParseInt(query.Get("X-Amz-Expires"), 10, 32)
	a.presigned, a.life = true, time.Duration(seconds)*time.Second
	if err != nil || badLife != nil || a.life > maxPresigned ||
		!a.fill(query.Get("X-Amz-Credential"), query.Get("X-Amz-SignedHeaders"), query.Get("X-Amz-Signature")) {
		return a, refuse(400, "AuthorizationQueryParametersError",
			"A presigned URL needs X-Amz-Credential, X-Amz-Date, X-Amz-SignedHeaders with host, X-Amz-Signature, and X-Amz-Expires of at most seven days. %s", signedHeadersRule)
	}
	return a, nil
}

func (a *authorization) fill(credential, headers, signature string) (ok bool) {
	a.credential, ok = parseCredential(credential)
	a.headers, a.signature = strings.Split(headers, ";"), signature
	for i := 1; i < len(a.headers); i++ { // A repeated name would multiply its value in the canonical request.
		ok = ok && a.headers[i-1] < a.headers[i]
	}
	return ok && signature != "" && headers == strings.ToLower(headers) && slices.Contains(a.headers, "host") && a.date == a.time.UTC().Format(timeFormat)[:8]
}

func (a *authorization) checkTime(now time.Time) error {
	age := now.Sub(a.time)
	switch {
	case a.presigned && age > a.life:
		return errExpired
	case a.presigned && age < -maxSkew:
		return accessDenied("The request is not valid yet.")
	case !a.presigned && age.Abs() > maxSkew:
		return refuse(403, "RequestTimeTooSkewed", "The request's time differs from the server's by more than %v.", maxSkew)
	}
	return nil
}

// signer computes the signatures of one request. Each chunk's covers the one before.
type signer struct {
	key      []byte
	context  string // context has the time and the scope, each with a newline.
	previous string
}

func newSigner(secret string, c credential, at time.Time) *signer {
	key := []byte("AWS4" + secret)
	for _, part := range []string{c.date, c.region, "s3", "aws4_request"} {
		key = mac(key, part)
	}
	return &signer{key: key, context: at.UTC().Format(timeFormat) + "\n" + c.scope() + "\n"}
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func hexSHA256(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

// verify reports whether signature is that of text, and remembers it.
func (s *signer) verify(text, signature string) bool {
	s.previous = signature
	return hmac.Equal([]byte(hex.EncodeToString(mac(s.key, text))), []byte(signature))
}

// verifyRequest checks a request's signature. The path may have been signed as it was sent, or encoded
// canonically, which survives a proxy that re-encodes it. Both forms decode to the same key.
func (s *signer) verifyRequest(a authorization, r *http.Request, query url.Values, payload string) bool {
	rest := "\n" + canonicalQuery(query) + "\n" + canonicalHeaders(r, query, a.headers) + "\n" + strings.Join(a.headers, ";") + "\n" + payload
	for _, path := range []string{escape(r.URL.Path, true), r.URL.EscapedPath()} {
		if s.verify(signatureV4+"\n"+s.context+hexSHA256(r.Method+"\n"+cmp.Or(path, "/")+rest), a.signature) {
			return true
		}
	}
	return false
}

// escape percent-encodes all but the unreserved characters of RFC 3986.
func escape(text string, keepSlash bool) string {
	escaped := strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
	if keepSlash {
		return strings.ReplaceAll(escaped, "%2F", "/")
	}
	return escaped
}

func canonicalQuery(query url.Values) string {
	var pairs [][2]string
	for name, values := range query {
		for _, value := range values {
			if name != "X-Amz-Signature" {
				pairs = append(pairs, [2]string{escape(name, false), escape(value, false)})
			}
		}
	}
	slices.SortFunc(pairs, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	parts := make([]string, len(pairs))
	for i, pair := range pairs {
		parts[i] = pair[0] + "=" + pair[1]
	}
	return strings.Join(parts, "&")
}

// canonicalHeaders also restores the headers that package http has consumed, and takes missing ones from the query.
func canonicalHeaders(r *http.Request, query url.Values, names []string) string {
	inQuery, _ := withQueryHeaders(http.Header{}, query) // adoptQueryHeaders reports the error.
	var b strings.Builder
	for _, name := range names {
		values := r.Header.Values(name)
		switch {
		case name == "host":
			values = []string{r.Host}
		case len(values) > 0:
		case inQuery.Values(name) != nil:
			values = inQuery.Values(name)
		case name == "content-length":
			values = []string{strconv.FormatInt(r.ContentLength, 10)}
		case name == "transfer-encoding":
			values = []string{"chunked"}
		case name == "expect":
			values = []string{"100-continue"}
		}
		b.WriteString(name + ":")
		for i, value := range values {
			if i > 0 {
				b.WriteByte(',')
			}
			b.WriteString(strings.Join(strings.FieldsFunc(value, func(r rune) bool { return r == ' ' || r == '\t' }), " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// authenticate sets the request's key, unless it is anonymous.
func (q *request) authenticate() (err error) {
	var a authorization
	switch inHeader, inQuery := q.r.Header.Get("Authorization") != "", q.query.Has("X-Amz-Algorithm"); {
	case q.peer && q.r.Header.Get(headerKey) != "":
		return q.findKey(q.r.Header.Get(headerKey))
	case inHeader && inQuery, (inHeader || inQuery) && q.query.Has(parameterKeyV2):
		return invalidArgument("The request has two signatures.")
	case q.query.Has(parameterKeyV2), strings.HasPrefix(q.r.Header.Get("Authorization"), schemeV2):
		return q.authenticateV2()
	case inHeader:
		a, err = parseHeaderAuthorization(q.r.Header)
	case inQuery:
		a, err = parseQueryAuthorization(q.query)
	default:
		return nil
	}
	if err == nil {
		err = cmp.Or(a.checkTime(q.begun), refuseUnsigned(q.r.Header, a.headers))
	}
	if err == nil {
		err = q.findKey(a.id)
	}
	if err != nil {
		return err
	}
	if err := q.adoptQueryHeaders(); err != nil {
		return err
	}
	payload := q.header.Get(headerPayload)
	switch {
	case a.presigned && !q.query.Has(headerPayload) && !slices.Contains(a.headers, strings.ToLower(headerPayload)):
		payload = unsignedPayload
	case payload == "" && q.r.ContentLength != 0:
		return invalidRequest("A signed request with a body needs the header x-amz-content-sha256.")
	case payload == "":
		payload = emptySHA256
	}
	q.signer = newSigner(q.key.Secret, a.credential, a.time)
	return q.judgeSignature(a.signature, q.signer.verifyRequest(a, q.r, q.query, payload))
}

// randomSecret is the length of the secrets that S3 servers generate. A person may have chosen a shorter one.
const randomSecret = 40

// judgeSignature returns errSignature unless a signature is right. It slows down the guessing of short secrets only,
// because anybody who has a presigned URL can send wrong signatures in its key's name.
func (q *request) judgeSignature(signature string, right bool) error {
	if q.Attempt != nil && len(q.key.Secret) < randomSecret {
		if err := q.Attempt(q.ctx, q.key.ID, signature, right); errors.Is(err, atoll.ErrTimeout) {
			return &apiError{503, "SlowDown", err.Error()}
		}
	}
	if !right {
		return errSignature
	}
	return nil
}

// refuseUnsigned keeps the holder of a presigned URL from adding a header such as x-amz-copy-source.
func refuseUnsigned(h http.Header, signed []string) error {
	for name := range h {
		if lower := strings.ToLower(name); strings.HasPrefix(lower, "x-amz-") && name != headerPayload && !slices.Contains(signed, lower) {
			return accessDenied("The header %s is not signed.", lower)
		}
	}
	return nil
}

// presignedBy returns the access key that the URL names, unverified, or "".
func (q *request) presignedBy() string {
	id, _, _ := strings.Cut(q.query.Get("X-Amz-Credential"), "/")
	return cmp.Or(id, q.query.Get(parameterKeyV2))
}

func (q *request) findKey(id string) (err error) {
	if q.key, err = q.Backend.Key(q.ctx, id); errors.Is(err, atoll.ErrNotExist) {
		return errNoSuchAccessKey
	}
	return err
}

// parseHTTPTime also accepts a numeric zone.
func parseHTTPTime(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC1123Z, text); err == nil {
		return t, nil
	}
	return http.ParseTime(text)
}
