package s3

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Signature V2 covers only some parameters, and joins them without escaping. This file therefore refuses
// the requests whose signed text could also be that of another operation (OB7).

const (
	schemeV2       = "AWS "
	parameterKeyV2 = "AWSAccessKeyId"
	// overridePrefix begins the parameters that replace headers in the answer to a read.
	overridePrefix = "response-"
)

// authorizationV2 is a signature as a request states it. date is the line of the signed text that has the time.
type authorizationV2 struct{ id, signature, date string }

// parseHeaderV2 reads the header Authorization, and checks the request's time.
func parseHeaderV2(h http.Header, now time.Time) (a authorizationV2, err error) {
	id, signature, found := strings.CutLast(strings.TrimPrefix(h.Get("Authorization"), schemeV2), ":")
	if !found || id == "" {
		return a, invalidArgument(`The header Authorization must have the form "AWS KEY:SIGNATURE".`)
	}
	a.id, a.signature = id, signature
	if h.Get("X-Amz-Date") == "" {
		a.date = h.Get("Date")
	}
	at, err := parseHTTPTime(cmp.Or(a.date, h.Get("X-Amz-Date")))
	if err != nil {
		return a, errNoDate
	}
	return a, (&authorization{time: at}).checkTime(now)
}

// parseQueryV2 reads the parameters of a presigned URL, and checks that it has not expired.
func parseQueryV2(query url.Values, now time.Time) (authorizationV2, error) {
	a := authorizationV2{query.Get(parameterKeyV2), query.Get("Signature"), query.Get("Expires")}
	expires, err := strconv.ParseInt(a.date, 10, 64)
	switch {
	case err != nil || a.id == "" || a.signature == "":
		return a, accessDenied("A presigned URL needs AWSAccessKeyId, Signature, and Expires in seconds since 1970.")
	case now.Unix() > expires:
		return a, errExpired
	}
	return a, nil
}

func verifyV2(secret, text, signature string) bool {
	h := hmac.New(sha1.New, []byte(secret))
	h.Write([]byte(text))
	return hmac.Equal([]byte(base64.StdEncoding.EncodeToString(h.Sum(nil))), []byte(signature))
}

// authenticateV2 sets the request's key and headers.
func (q *request) authenticateV2() error {
	header, err := withQueryHeaders(q.r.Header, q.query)
	if err != nil {
		return err
	}
	for name, values := range header { // Two values are signed like one with a comma, but only the first would count.
		if len(values) > 1 && hasPrefixFold(name, "x-amz-") && !strings.HasPrefix(name, metaPrefix) {
			return invalidArgument("The request has several values for %.100q.", name)
		}
	}
	var a authorizationV2
	switch {
	case !q.query.Has(parameterKeyV2):
		a, err = parseHeaderV2(header, q.begun)
	case q.objectKey == "" && q.op.scope != presentScope:
		err = accessDenied("A URL with Signature V2 must name an object, because V2 does not sign parameters such as a listing's prefix. Use Signature V4.")
	default:
		a, err = parseQueryV2(q.query, q.begun)
	}
	if err != nil {
		return err
	}
	parameters, err := canonicalQueryV2(q.query, q.op.readsObject())
	if err != nil {
		return err
	}
	if err := q.findKey(a.id); err != nil {
		return err
	}
	head := q.r.Method + "\n" + canonicalHeadersV2(header, a.date)
	right := slices.ContainsFunc(q.pathsV2(), func(path string) bool { return verifyV2(q.key.Secret, head+path+parameters, a.signature) })
	if err := q.judgeSignature(a.signature, right); err != nil {
		return err
	}
	return q.adoptQueryHeaders()
}

// pathsV2 returns the spellings of the request's bucket and key that a client may have signed.
func (q *request) pathsV2() []string {
	bucket := "/" + escape(q.bucketName, false)
	if q.bucketName != "" && q.objectKey == "" {
		return []string{bucket + "/", bucket}
	}
	if !q.virtualHost {
		bucket = ""
	}
	return []string{bucket + q.r.URL.EscapedPath(), bucket + escape(q.r.URL.Path, true)}
}

func canonicalHeadersV2(h http.Header, date string) string {
	var names []string
	for name := range h {
		if hasPrefixFold(name, "x-amz-") {
			names = append(names, strings.ToLower(name))
		}
	}
	slices.Sort(names)
	line := func(name string) string { return strings.Join(h.Values(name), ",") + "\n" }
	var b strings.Builder
	b.WriteString(line("Content-Md5") + line("Content-Type") + date + "\n")
	for _, name := range names {
		b.WriteString(name + ":" + line(name))
	}
	return b.String()
}

// isSignedV2 reports whether a signature must cover a parameter. That includes each one that selects an operation,
// even if clients leave it out.
func isSignedV2(name string) bool {
	return isSubresource(name) || name == "versionId" || strings.HasPrefix(name, overridePrefix)
}

// canonicalQueryV2 returns the end of the signed text. An override often has a file's name that a stranger has
// chosen, such as "a&tagging", so only reads of objects may have overrides.
func canonicalQueryV2(query url.Values, readsObject bool) (string, error) {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if !isSignedV2(name) {
			continue
		}
		part := name
		if query.Get(name) != "" {
			part += "=" + query.Get(name)
		}
		misplaced := strings.HasPrefix(name, overridePrefix) && !readsObject
		if misplaced || len(query[name]) > 1 || strings.ContainsAny(name, "=&") || hidesParameter(part) {
			return "", accessDenied("The parameter %.100q is ambiguous with Signature V2. Use Signature V4.", name)
		}
		parts = append(parts, part)
	}
	if len(parts) == 0 {
		return "", nil
	}
	return "?" + strings.Join(parts, "&"), nil
}

// hidesParameter reports whether a signed parameter reads like several.
func hidesParameter(part string) bool {
	return slices.ContainsFunc(strings.Split(part, "&")[1:], func(rest string) bool {
		name, _, _ := strings.Cut(rest, "=")
		return isSignedV2(name)
	})
}
