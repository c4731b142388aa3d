package s3

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	headerCopySource = "X-Amz-Copy-Source"
	// copyStep is how much is copied between two calls of keepAlive.
	copyStep = 64 << 20
)

// source is what a copy reads: size bytes of an object.
type source struct {
	object
	io.Reader
	size   int64
	key    string
	id     string // id names the version, if its bucket has versioning.
	byID   bool
	shares bool // The object is in the destination's file system.
	close  func(err error)
}

// openNamedSource opens the object that a header names, or a span of it, if the client may read it and the conditions hold.
func (q *request) openNamedSource(header string, want *span) (src source, err error) {
	address, version, _ := strings.Cut(header, "?versionId=")
	if _, err := parseVersion(version); err != nil {
		return src, err
	}
	address, err = url.PathUnescape(address)
	name, key, _ := strings.Cut(strings.TrimPrefix(address, "/"), "/")
	if err != nil || name == "" || key == "" {
		return src, invalidArgument("x-amz-copy-source must be BUCKET/KEY, percent-encoded.")
	}
	key = trimSlashes(key)
	b, err := q.findBucket(name)
	if err != nil {
		return src, err
	}
	if owner := q.header.Get("X-Amz-Source-Expected-Bucket-Owner"); owner != "" && owner != b.Owner {
		return src, errAccessDenied
	}
	denied := q.permit(b, objectScope, false, key)
	if denied != nil && !q.mayRead(b, objectScope, key) {
		return src, denied
	}
	handle, shares := Handle{Files: q.store.Client, Leave: func(bool) {}}, b.ID == q.bucket.ID && b.Version == ""
	if !shares {
		if handle, err = q.open(b, false); err != nil {
			return src, err
		}
	}
	if handle.Primary != nil {
		src, err = q.openRemoteSource(handle.Primary, b, key, version, want)
	} else if s := (store{handle.Files}); denied != nil && version != "" && s.versioned() { // A policy makes only the current version public.
		err = denied
	} else {
		src, err = q.openLocalSource(s, key, version, want)
	}
	if err == errMarker {
		err = invalidRequest("The source of a copy cannot be a delete marker.")
	}
	if err != nil {
		handle.Leave(transient(err))
		return src, err
	}
	if denied != nil { // A policy makes an object public, but not its tags.
		src.tags = nil
	}
	if src.byID = version != "" && src.id != ""; src.id != "" {
		q.w.Header().Set("X-Amz-Copy-Source-Version-Id", src.id)
	}
	closeObject := src.close
	src.key, src.shares, src.close = key, shares, func(err error) {
		closeObject(err)
		handle.Leave(transient(err))
	}
	if unmodified, err := checkRead(q.header, headerCopySource+"-", src.object); unmodified || err != nil {
		src.close(nil)
		return src, errPrecondition
	}
	return src, nil
}

func (q *request) openLocalSource(s store, key, version string, want *span) (source, error) {
	o, err := s.findVersion(key, version)
	if err != nil {
		return source{}, err
	}
	part := *cmp.Or(want, &span{0, o.Size})
	if part.off+part.size > o.Size {
		s.release(o.Ino)
		return source{}, errInvalidRange
	}
	src := source{object: o, Reader: &fileReader{q.ctx, s, o, part}, size: part.size, close: func(error) { s.release(o.Ino) }}
	if s.versioned() {
		src.id = o.versionID()
	}
	return src, nil
}

// openRemoteSource reads from the source's primary, which checks the access key's permission again.
func (q *request) openRemoteSource(primary http.RoundTripper, b Bucket, key, version string, want *span) (src source, err error) {
	get := (&http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/" + b.address() + "/" + key}, Header: http.Header{}}).WithContext(q.ctx)
	get.Header.Set(headerKey, q.key.ID)
	if version != "" {
		get.URL.RawQuery = "versionId=" + version
	}
	if want != nil {
		get.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", want.off, want.off+want.size-1))
	}
	resp, err := primary.RoundTrip(get)
	if err != nil {
		return src, fmt.Errorf("read from the source's primary: %v: %w", err, atoll.ErrUnreachable)
	}
	src = source{Reader: remoteReader{resp.Body}, size: resp.ContentLength, id: resp.Header.Get(headerVersion), close: func(error) { _ = resp.Body.Close() }}
	switch status := resp.StatusCode; {
	case status == http.StatusMethodNotAllowed:
		err = errMarker
	case status == http.StatusNotFound && version != "" && version != nullVersion:
		err = errNoSuchVersion
	case status == http.StatusNotFound:
		err = errNoSuchKey
	case status == http.StatusForbidden:
		err = errAccessDenied
	case status == http.StatusRequestedRangeNotSatisfiable, status/100 == 2 && want != nil && src.size != want.size:
		err = errInvalidRange
	case status/100 != 2:
		err = fmt.Errorf("the source's primary answered %s: %w", resp.Status, atoll.ErrUnavailable)
	default:
		text, _ := base64.StdEncoding.DecodeString(resp.Header.Get(headerLabel)) // decodeLabel refuses a partial one.
		modified, _ := http.ParseTime(resp.Header.Get("Last-Modified"))
		src.Mtime = modified.UnixNano()
		src.label, err = decodeLabel(string(text))
	}
	if err != nil {
		src.close(err)
	}
	return src, err
}

// remoteReader gives a broken connection its kind of error.
type remoteReader struct{ io.Reader }

// Read implements io.Reader.
func (r remoteReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("read from the source's primary: %v: %w", err, atoll.ErrUnreachable)
	}
	return n, err
}

// replaces reports whether a directive asks for the request's values instead of the source's.
func (q *request) replaces(directive string) (bool, error) {
	switch value := q.header.Get(directive); value {
	case "", "COPY", "REPLACE":
		return value == "REPLACE", nil
	}
	return false, invalidArgument("%s must be COPY or REPLACE.", strings.ToLower(directive))
}

func (q *request) copyObject() (err error) {
	l, badLabel := q.newLabel()
	newHeaders, badHeaders := q.replaces("X-Amz-Metadata-Directive")
	newTags, badTags := q.replaces("X-Amz-Tagging-Directive")
	a, badAlgorithm := parseAlgorithm(q.header.Get(checksumPrefix + "Algorithm"))
	lock, badLock := q.requestedLock()
	if err := cmp.Or(badLabel, badHeaders, badTags, badAlgorithm, badLock); err != nil {
		return err
	}
	src, err := q.openSource(nil)
	if err != nil {
		return err
	}
	defer func() { src.close(err) }()
	changes := newHeaders || newTags || a != "" || src.byID || q.header.Get("X-Amz-Storage-Class")+q.header.Get(headerEncryption) != ""
	if src.shares && src.key == q.objectKey && !changes {
		return invalidRequest("A copy of an object onto itself must change something, such as its metadata.")
	}
	if !newHeaders {
		l.headers = q.bucket.withACL(src.headers, q.header.Get(headerACL))
	}
	if !newTags {
		l.tags = src.tags
	}
	var o object
	keepsChecksum := a == "" || a == src.checksum.algorithm
	if src.shares && src.size > 0 && keepsChecksum {
		o, err = q.storeObject(l, lock, func(ino uint64) (digests, error) { return src.digests, q.share(src.object, ino, 0) })
	} else {
		content := newPayload(src, src.size, src.size)
		if err = content.compute(cmp.Or(a, src.checksum.algorithm)); err == nil {
			o, err = q.storePayload(content, l)
		}
	}
	if err != nil {
		return err
	}
	return q.replyCopied("CopyObjectResult", o)
}

func (q *request) replyCopied(root string, o object) error {
	return q.reply(root, func(d *document) {
		d.text("ETag", o.quotedETag())
		d.time("LastModified", o.modified())
		o.checksum.write(d)
	})
}

// share copies an object into a file of the same file system, at an offset. Where that is a multiple of 4 KiB, the two share pages.
func (q *request) share(from object, to uint64, at int64) error {
	if to == 0 {
		return errDirContent
	}
	if err := q.reserve(q.claim.Held() + largeBuffer); err != nil { // The file system copies through a buffer.
		return err
	}
	defer q.claim.Set(q.claim.Held() - largeBuffer)
	for off := int64(0); off < from.Size; off += copyStep {
		if _, err := q.store.Copy(q.ctx, from.Ino, off, to, at+off, min(copyStep, from.Size-off)); err != nil {
			return err
		}
		if err := q.keepAlive(); err != nil {
			return err
		}
	}
	return q.store.unchanged(from)
}

func (q *request) copyPart() (err error) {
	var want *span
	if header := q.header.Get(headerCopySource + "-Range"); header != "" {
		text, ok := strings.CutPrefix(header, "bytes=")
		from, to, _ := strings.Cut(text, "-")
		first, badFirst := strconv.ParseUint(from, 10, 62)
		last, badLast := strconv.ParseUint(to, 10, 62)
		if !ok || badFirst != nil || badLast != nil || first > last {
			return invalidArgument("x-amz-copy-source-range must be bytes=FIRST-LAST.")
		}
		want = &span{int64(first), int64(last - first + 1)}
	}
	src, err := q.openSource(want)
	if err != nil {
		return err
	}
	defer func() { src.close(err) }()
	if src.size > maxUpload {
		return errTooLarge
	}
	part, err := q.storePart(newPayload(src, src.size, maxUpload))
	if err != nil {
		return err
	}
	return q.replyCopied("CopyPartResult", part)
}
