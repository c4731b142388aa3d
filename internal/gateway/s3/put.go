package s3

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	metaPrefix = "X-Amz-Meta-"
	// maxUpload bounds one PUT or part, and maxMetadata the names and values of an object's metadata.
	maxUpload   = 5 << 30
	maxMetadata = 2 << 10
)

var errDirContent = invalidArgument("A key that ends in a slash is a directory, and cannot have content.")

// storedHeaders returns the standard headers that an object keeps.
func storedHeaders() []string {
	return []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language", "Content-Type", "Expires"}
}

// headersToStore returns the headers and metadata that a request gives an object.
func headersToStore(h http.Header) (list []pair, err error) {
	standard, size := storedHeaders(), 0
	for name, values := range h {
		value := strings.Join(values, ",")
		switch {
		case strings.HasPrefix(name, metaPrefix):
			size += len(name) - len(metaPrefix) + len(value)
		case name == "Content-Encoding":
			codings := slices.DeleteFunc(strings.Split(value, ","), func(c string) bool { return strings.TrimSpace(c) == "aws-chunked" })
			value = strings.TrimSpace(strings.Join(codings, ","))
			if value == "" {
				continue
			}
		case value == "" || !slices.Contains(standard, name):
			continue
		}
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) { // A form or a URL can carry anything.
			return nil, invalidArgument("%.100q cannot be sent as a header.", name)
		}
		list = append(list, pair{name, value})
	}
	if size > maxMetadata {
		return nil, refuse(400, "MetadataTooLarge", "The metadata exceed %d bytes.", maxMetadata)
	}
	slices.SortFunc(list, func(a, b pair) int { return strings.Compare(a.Key, b.Key) })
	return list, nil
}

// newLabel returns the headers and tags that the request gives an object.
func (q *request) newLabel() (l label, err error) {
	if l.headers, err = headersToStore(q.header); err != nil {
		return l, err
	}
	l.headers = q.bucket.withACL(l.headers, q.header.Get(headerACL))
	if l.tags, err = parseTagHeader(q.header.Get("X-Amz-Tagging")); err != nil {
		return l, err
	}
	const digestsSize = 256
	if len(l.encode())+digestsSize > fs.MaxLabel {
		return l, fs.ErrAttrTooBig
	}
	return l, nil
}

func (q *request) putObject() error {
	l, err := q.newLabel()
	if err != nil {
		return err
	}
	content, err := q.openPayload(maxUpload)
	if err != nil {
		return err
	}
	asked, err := parseAlgorithm(q.header.Get(checksumPrefix + "Algorithm"))
	if err := cmp.Or(err, content.compute(cmp.Or(content.checksum.algorithm, asked))); err != nil {
		return err
	}
	o, err := q.storePayload(content, l)
	if err != nil {
		return err
	}
	q.describeStored(o)
	return q.finish(http.StatusOK)
}

// describeStored sets the headers that answer an upload.
func (q *request) describeStored(o object) {
	q.w.Header().Set("Etag", o.quotedETag())
	o.checksum.setHeaders(q.w.Header())
	q.announceExpiry(o)
}

// storePayload makes content the object with the request's key.
func (q *request) storePayload(content *payload, l label) (object, error) {
	lock, err := q.requestedLock()
	if err != nil {
		return object{}, err
	}
	return q.storeObject(l, lock, func(ino uint64) (digests, error) {
		err := q.receive(content, ino)
		return digests{etag: content.etag(), checksum: content.checksum}, err
	})
}

// storeObject has write fill a new file, and makes that the object with the request's key. For a directory, write gets 0.
func (q *request) storeObject(l label, lock fs.ObjectLock, write func(ino uint64) (digests, error)) (object, error) {
	p, err := parseNewKey(q.objectKey)
	if err != nil {
		return object{}, err
	}
	var ino uint64
	if !p.isDir {
		if ino, err = q.store.temp(p, q.condition()); err != nil {
			return object{}, err
		}
		defer q.store.release(ino)
	}
	if l.digests, err = write(ino); err != nil {
		return object{}, err
	}
	q.committed = true
	if !q.store.versioned() {
		var o object
		if p.isDir {
			o, err = q.store.putDir(p, l, q.condition())
		} else {
			o, err = q.store.publish(q.ctx, ino, p, l, q.condition())
		}
		if !q.store.overtaken(err) {
			return o, err
		}
	}
	lock = q.store.Versioning().WithDefault(lock, q.Clock.Now(), q.LongestLock())
	o, err := q.store.putVersion(q.ctx, ino, p, l, lock, q.condition(), q.planned)
	q.announceVersion(o)
	return o, err
}

// receive writes and verifies content, and confirms that the key is still valid.
func (q *request) receive(content *payload, ino uint64) error {
	buf, release := q.buffer(content.size)
	defer release()
	copies := q.header.Get(headerCopySource) != ""
	err := content.consume(buf, func(piece []byte, off int64) error {
		if ino == 0 {
			return errDirContent
		}
		if err := q.ctx.Err(); err != nil {
			return err
		}
		if err := q.store.Write(q.ctx, ino, piece, off, false); err != nil || !copies {
			return err
		}
		return q.keepAlive()
	})
	if err != nil {
		return err
	}
	return q.confirmKey(q.ctx)
}
