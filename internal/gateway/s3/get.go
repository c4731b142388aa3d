package s3

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"mime"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// span is a range of an object's bytes.
type span struct{ off, size int64 }

// parseRange reads a header Range. As HTTP allows, it ignores one that is malformed or has several ranges.
func parseRange(header string, size int64) (s span, partial bool, err error) {
	text, ok := strings.CutPrefix(header, "bytes=")
	from, to, dash := strings.Cut(text, "-")
	first, badFirst := strconv.ParseUint(from, 10, 63)
	last, badLast := strconv.ParseUint(to, 10, 63)
	switch {
	case !ok || !dash:
		return span{0, size}, false, nil
	case from == "" && badLast == nil:
		s = span{max(size-int64(last), 0), min(int64(last), size)}
	case badFirst == nil && to == "":
		s = span{int64(first), size - int64(first)}
	case badFirst == nil && badLast == nil && first <= last:
		s = span{int64(first), min(int64(last), size-1) - int64(first) + 1}
	default:
		return span{0, size}, false, nil
	}
	if s.size <= 0 {
		return s, false, errInvalidRange
	}
	return s, true, nil
}

// partCount returns 0 unless the sizes of the object's parts are known.
func (o object) partCount() (n int64) {
	for _, run := range o.parts {
		n += run.count
	}
	return n
}

// part returns where a part lies. An object without known parts is its own first part.
func (o object) part(number int64) (s span, err error) {
	if len(o.parts) == 0 && number == 1 {
		return span{0, o.Size}, nil
	}
	for _, run := range o.parts {
		if number <= run.count {
			return span{s.off + (number-1)*run.size, run.size}, nil
		}
		s.off, number = s.off+run.count*run.size, number-run.count
	}
	return s, refuse(400, "InvalidPart", "The object has no such part.")
}

// wantedSpan returns the bytes that a read asks for.
func (q *request) wantedSpan(o object) (s span, partial bool, err error) {
	header := q.header.Get("Range")
	if !q.query.Has("partNumber") {
		if unchanged := q.header.Get("If-Range"); unchanged != "" && unchanged != o.quotedETag() {
			header = ""
		}
		return parseRange(header, o.Size)
	}
	number, err := q.partNumber()
	if err == nil && header != "" {
		err = invalidRequest("A request cannot have both a range and a part number.")
	}
	if err == nil {
		s, err = o.part(int64(number))
	}
	return s, s.size > 0, err
}

// getObject answers GET and HEAD. It sends the very file whose ACL it has seen.
// A client that may only list the key learns that it is missing, and nothing else.
func (q *request) getObject() error {
	id := q.query.Get("versionId")
	if id != "" && (id != nullVersion || q.store.versioned()) { // Only the current version can be public.
		if err := q.permit(q.bucket, objectScope, false, q.objectKey); err != nil {
			return err
		}
	}
	o, err := q.store.findVersion(q.objectKey, id)
	if q.unreadable == nil {
		q.identify(o, err)
	}
	if err == errNoSuchKey && q.unreadable != nil && !q.bucket.isPublic(listScope, q.objectKey) {
		return q.unreadable
	}
	if err != nil {
		return err
	}
	defer q.store.release(o.Ino)
	if q.unreadable != nil && !q.mayReadByACL(o) {
		return q.unreadable
	}
	return q.sendObject(o)
}

func (q *request) sendObject(o object) error {
	unmodified, err := checkRead(q.header, "", o)
	if err != nil {
		return err
	}
	if unmodified {
		q.describeObject(o, false)
		return q.finish(http.StatusNotModified)
	}
	s, partial, err := q.wantedSpan(o)
	if err != nil {
		return err
	}
	content := &fileReader{q.ctx, q.store, o, s}
	if q.r.Method == http.MethodHead {
		content.size = 0
	}
	first := q.firstPiece(*content)
	if first.Runs != nil {
		return q.sendLocations(q.describeSpan(o, s, partial), *content, first)
	}
	buf, release := q.buffer(content.size)
	defer release()
	n, err := content.Read(buf) // Until the answer begins, a failure can be retried.
	if err != nil && err != io.EOF {
		return err
	}
	q.begin(q.describeSpan(o, s, partial))
	return content.copyTo(q.write, buf, n)
}

// describeSpan sets the headers of an answer with some bytes of an object, and returns its status.
func (q *request) describeSpan(o object, s span, partial bool) (status int) {
	q.describeObject(o, s.size == o.Size)
	h := q.w.Header()
	h.Set("Content-Length", strconv.FormatInt(s.size, 10))
	if !partial {
		return http.StatusOK
	}
	h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", s.off, s.off+s.size-1, o.Size))
	return http.StatusPartialContent
}

// describeObject sets the headers of an object. whole says that the answer has all of its content.
func (q *request) describeObject(o object, whole bool) {
	h := q.w.Header()
	for _, p := range o.headers {
		h[p.Key] = []string{p.Value}
	}
	delete(h, headerACL)
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", cmp.Or(mime.TypeByExtension(filepath.Ext(q.objectKey)), "application/octet-stream"))
	}
	if q.key != nil && len(q.query) > 0 {
		for _, name := range storedHeaders() {
			if value := q.query.Get("response-" + strings.ToLower(name)); value != "" && httpguts.ValidHeaderFieldValue(value) {
				h.Set(name, value)
			}
		}
	}
	// Browsers send the console's cookie to every port of its host, so no page may run as this origin. They show no PDF in a sandbox.
	h.Set("X-Content-Type-Options", "nosniff")
	if h.Get("Content-Type") != "application/pdf" {
		h.Set("Content-Security-Policy", "sandbox")
	}
	h.Set("Etag", o.quotedETag())
	h.Set("Last-Modified", o.modified().UTC().Format(http.TimeFormat))
	h.Set("Accept-Ranges", "bytes")
	if len(o.tags) > 0 && q.permit(q.bucket, objectScope, false, q.objectKey) == nil {
		h.Set("X-Amz-Tagging-Count", strconv.Itoa(len(o.tags)))
	}
	if locks := lockHeaders(o.Lock); locks != nil && q.permit(q.bucket, objectScope, false, q.objectKey) == nil {
		for _, p := range locks {
			h.Set(p.Key, p.Value)
		}
	}
	if number, _ := q.number("partNumber", 0, maxParts); number > 0 && len(o.parts) > 0 {
		h.Set("X-Amz-Mp-Parts-Count", strconv.FormatInt(o.partCount(), 10))
		o.partChecksum(number).setHeaders(h)
	} else if whole && strings.EqualFold(q.header.Get(checksumPrefix+"Mode"), "ENABLED") {
		o.checksum.setHeaders(h)
	}
	if q.peer && q.r.Header.Get(headerKey) != "" {
		h.Set(headerLabel, base64.StdEncoding.EncodeToString([]byte(o.encode())))
	}
	q.announceExpiry(o)
}

// fileReader reads a span of an object. It fails rather than mix two contents when a mount writes to the file meanwhile.
type fileReader struct {
	ctx   context.Context
	store store
	of    object
	span
}

// Read implements io.Reader. It returns either bytes or an error.
func (f *fileReader) Read(p []byte) (int, error) {
	if f.size == 0 {
		return 0, io.EOF
	}
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	p = p[:min(int64(len(p)), f.size)]
	n, err := f.store.Peek(f.ctx, f.of.Ino, p, f.off)
	if err == nil {
		err = f.store.unchanged(f.of)
	}
	if err == nil && n < len(p) {
		err = errChanged
	}
	if err != nil {
		return 0, err
	}
	f.skip(n)
	return n, nil
}

func (f *fileReader) skip(n int) { f.off, f.size = f.off+int64(n), f.size-int64(n) }

// copyTo writes the n bytes that buf has, and then all the rest.
func (f *fileReader) copyTo(write func([]byte) error, buf []byte, n int) (err error) {
	for ; err == nil; n, err = f.Read(buf) {
		if err := write(buf[:n]); err != nil {
			return err
		}
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// unchanged returns errChanged if a file's content is no longer that of o.
func (s store) unchanged(o object) error {
	now, err := s.Object(o.Ino)
	if err == nil && now.Stamp != o.Stamp {
		return errChanged
	}
	return err
}
