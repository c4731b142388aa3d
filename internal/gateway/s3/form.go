package s3

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// form is a browser's upload. Its fields precede the file, and must fit into smallBuffer.
type form struct {
	boundary         string
	fields           map[string]string // The names are in lower case.
	minSize, maxSize int64
}

var errMalformedForm = refuse(400, "MalformedPOSTRequest", "The body is not multipart/form-data with a field \"file\" within its first %d bytes.", smallBuffer)

// readForm reads the fields of a form, and returns them with the part that has the file.
func readForm(body io.Reader, boundary string) (map[string]string, *multipart.Part, error) {
	fields, parts := map[string]string{}, multipart.NewReader(body, boundary)
	for {
		part, err := parts.NextRawPart()
		if err != nil {
			return nil, nil, errMalformedForm
		}
		name := strings.ToLower(part.FormName())
		if name == "file" {
			return fields, part, nil
		}
		value, err := io.ReadAll(io.LimitReader(part, smallBuffer))
		if _, twice := fields[name]; err != nil || twice {
			return nil, nil, errMalformedForm
		}
		fields[name] = string(value)
	}
}

// authenticateForm takes the key, the signature and the headers from a form. The request's own headers are not signed, and do not count.
func (q *request) authenticateForm() error {
	kind, parameters, err := mime.ParseMediaType(q.r.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/form-data" {
		return errMalformedForm
	}
	if err := q.body.readAhead(); err != nil {
		return err
	}
	fields, file, err := readForm(bytes.NewReader(q.body.head), parameters["boundary"])
	if err != nil {
		return err
	}
	q.form, q.header = &form{boundary: parameters["boundary"], fields: fields, maxSize: maxUpload}, http.Header{}
	for name, value := range fields {
		q.header.Set(name, value)
	}
	q.header.Set(headerACL, cmp.Or(fields["acl"], fields["x-amz-acl"]))
	q.header.Del(headerCopySource)
	key := strings.ReplaceAll(fields["key"], "${filename}", file.FileName())
	q.objectKey = trimSlashes(key)
	if key == "" {
		return invalidArgument(`The form needs a field "key".`)
	}
	if fields["policy"] == "" {
		return nil
	}
	if err := q.verifyForm(fields); err != nil {
		return err
	}
	if bucket, has := fields["bucket"]; has && bucket != q.bucketName {
		return accessDenied("The form is for another bucket.")
	}
	fields["bucket"], fields["key"] = q.bucketName, key
	return q.form.checkPolicy(q.begun)
}

// verifyForm checks the signature of a form's policy, and sets the request's key.
func (q *request) verifyForm(fields map[string]string) error {
	id, policy := fields["awsaccesskeyid"], fields["policy"]
	verify := func(secret string) bool { return verifyV2(secret, policy, fields["signature"]) }
	switch fields["x-amz-algorithm"] {
	case "":
		if id == "" || fields["signature"] == "" {
			return invalidArgument("The form needs the field x-amz-algorithm, or AWSAccessKeyId and signature.")
		}
	case signatureV4:
		c, ok := parseCredential(fields["x-amz-credential"])
		if !ok || fields["x-amz-signature"] == "" {
			return invalidArgument("The form needs the fields x-amz-credential and x-amz-signature.")
		}
		id = c.id
		verify = func(secret string) bool {
			return newSigner(secret, c, time.Time{}).verify(policy, fields["x-amz-signature"])
		}
	default:
		return errOtherSignature
	}
	if err := q.findKey(id); err != nil {
		return err
	}
	return q.judgeSignature(fields["signature"]+fields["x-amz-signature"], verify(q.key.Secret))
}

var errFormPolicy = refuse(400, "InvalidPolicyDocument", "The policy is not JSON in base64 with an expiration and valid conditions.")

// checkPolicy requires that the policy has not expired, that its conditions hold, and that each field has one.
// A checksum needs none: the signer cannot know it, and it can only get the file refused.
func (f *form) checkPolicy(now time.Time) error {
	var (
		policy     map[string]json.RawMessage // A struct would also take these names in upper case.
		expiration time.Time
		list       []json.RawMessage
	)
	text, err := base64.StdEncoding.DecodeString(f.fields["policy"])
	if err != nil || json.Unmarshal(text, &policy) != nil || json.Unmarshal(policy["expiration"], &expiration) != nil ||
		json.Unmarshal(policy["conditions"], &list) != nil || expiration.IsZero() || list == nil {
		return errFormPolicy
	}
	if now.After(expiration) {
		return accessDenied("The policy has expired.")
	}
	covered := map[string]bool{"policy": true, "x-amz-signature": true, "awsaccesskeyid": true, "signature": true}
	for _, raw := range list {
		conditions, err := parseFormCondition(raw)
		for i := 0; i < len(conditions) && err == nil; i++ {
			err = f.checkCondition(conditions[i], covered)
		}
		if err != nil {
			return err
		}
	}
	for name := range f.fields {
		if !covered[name] && !strings.HasPrefix(name, "x-ignore-") && !hasPrefixFold(name, checksumPrefix) {
			return accessDenied("The policy has no condition for the field %.100q.", name)
		}
	}
	return nil
}

// parseFormCondition returns conditions as an operator and two operands.
func parseFormCondition(raw json.RawMessage) (conditions [][3]string, err error) {
	var equal map[string]string
	if json.Unmarshal(raw, &equal) == nil && len(equal) > 0 {
		for name, value := range equal {
			conditions = append(conditions, [3]string{"eq", "$" + name, value})
		}
		return conditions, nil
	}
	var list []json.RawMessage
	if json.Unmarshal(raw, &list) != nil || len(list) != 3 {
		return nil, errFormPolicy
	}
	var condition [3]string
	for i, item := range list {
		if json.Unmarshal(item, &condition[i]) != nil {
			condition[i] = string(item) // It is a number.
		}
	}
	return [][3]string{condition}, nil
}

func (f *form) checkCondition(c [3]string, covered map[string]bool) error {
	name, isField := strings.CutPrefix(strings.ToLower(c[1]), "$")
	switch operator := strings.ToLower(c[0]); {
	case operator == "content-length-range":
		minSize, badMin := strconv.ParseUint(c[1], 10, 63)
		maxSize, badMax := strconv.ParseUint(c[2], 10, 63)
		if badMin != nil || badMax != nil {
			return errFormPolicy
		}
		f.minSize, f.maxSize = max(f.minSize, int64(minSize)), min(f.maxSize, int64(maxSize))
		return nil
	case !isField || operator != "eq" && operator != "starts-with":
		return errFormPolicy
	case operator == "eq" && f.fields[name] != c[2], !strings.HasPrefix(f.fields[name], c[2]):
		return accessDenied("The field %.100q does not meet the policy.", name)
	}
	covered[name] = true
	return nil
}

// formFile reads a form's file, and turns a form that breaks off into S3's error.
type formFile struct{ io.Reader }

// Read implements io.Reader.
func (f formFile) Read(p []byte) (int, error) {
	n, err := f.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = errIncompleteBody
	}
	return n, err
}

func (q *request) postObject() error {
	l, err := q.newLabel()
	if err != nil {
		return err
	}
	if text := q.form.fields["tagging"]; text != "" {
		var t tagging
		if err := q.decodeXML([]byte(text), &t); err != nil {
			return err
		}
		if l.tags, err = t.Tags, checkTags(t.Tags, maxObjectTags); err != nil {
			return err
		}
	}
	_, file, err := readForm(q.body.open(), q.form.boundary)
	if err != nil {
		return err
	}
	content := newPayload(formFile{file}, -1, q.form.maxSize)
	content.minSize = q.form.minSize
	if err := q.expectDigests(content); err != nil {
		return err
	}
	o, err := q.storePayload(content, l)
	if err != nil {
		return err
	}
	q.describeStored(o)
	return q.replyPosted(o)
}

func (q *request) replyPosted(o object) error {
	fields := q.form.fields
	if to, err := url.Parse(cmp.Or(fields["success_action_redirect"], fields["redirect"])); err == nil && (to.Scheme == "http" || to.Scheme == "https") {
		result := "bucket=" + escape(q.bucketName, false) + "&key=" + escape(q.objectKey, false) + "&etag=" + escape(o.quotedETag(), false)
		to.RawQuery = strings.TrimPrefix(to.RawQuery+"&"+result, "&")
		q.w.Header().Set("Location", to.String())
		return q.finish(http.StatusSeeOther)
	}
	q.w.Header().Set("Location", q.location())
	switch fields["success_action_status"] {
	case "200":
		return q.finish(http.StatusOK)
	case "201":
		d := &document{}
		d.element("PostResponse", func() {
			d.text("Location", q.location())
			d.text("Bucket", q.bucketName)
			d.text("Key", q.objectKey)
			d.text("ETag", o.quotedETag())
		})
		return q.send(http.StatusCreated, d)
	}
	return q.finish(http.StatusNoContent)
}
