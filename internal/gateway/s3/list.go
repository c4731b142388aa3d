package s3

import (
	"context"
	"encoding/base64"
	"strings"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	maxPage = 1000
	// entryMemory is about what one entry of a page takes, together with its XML.
	entryMemory = 1 << 10
)

// listing asks for one page.
type listing struct {
	prefix, delimiter string
	after             string
	limit             int
	encode            func(string) string
}

// commonPrefix returns the group that a key is rolled up into, or "".
func (l listing) commonPrefix(key string) string {
	if i := strings.Index(key[len(l.prefix):], l.delimiter); i >= 0 && l.delimiter != "" {
		return key[:len(l.prefix)+i+len(l.delimiter)]
	}
	return ""
}

// listed is what a page shows of an object.
type listed struct {
	key, etag   string
	size, mtime int64
}

type page struct {
	objects   []listed
	prefixes  []string
	last      string
	truncated bool
}

// notText finds a key or prefix that is not in UTF-8, which a mount can make.
func (p page) notText() (key string, found bool) {
	for _, o := range p.objects {
		if !utf8.ValidString(o.key) {
			return o.key, true
		}
	}
	for _, prefix := range p.prefixes {
		if !utf8.ValidString(prefix) {
			return prefix, true
		}
	}
	return "", false
}

// list returns a page of objects and common prefixes.
func (s store) list(ctx context.Context, l listing) (p page, err error) {
	if l.limit == 0 {
		return p, nil
	}
	w := &walker{store: s, ctx: ctx, prefix: l.prefix, from: l.after + "\x00", skipTrash: true}
	w.visit = func(key string, found *fs.Object) error {
		if !found.IsKey() {
			return nil
		}
		group := l.commonPrefix(key)
		if group != "" && group <= l.after {
			return w.skip(group)
		}
		p.truncated = len(p.objects)+len(p.prefixes) == l.limit
		if p.truncated {
			return errStop
		}
		if group != "" {
			p.prefixes, p.last = append(p.prefixes, group), group
			return w.skip(group)
		}
		o, err := newObject(*found)
		p.objects, p.last = append(p.objects, listed{key, o.quotedETag(), o.Size, o.Mtime}), key
		return err
	}
	if err := w.run(); err != nil {
		return p, err
	}
	return p, s.SyncObjects()
}

// parseListing reads the parameters that all listings of keys share.
func (q *request) parseListing(marker, limit string) (l listing, err error) {
	l = listing{prefix: q.query.Get("prefix"), delimiter: q.query.Get("delimiter"), after: q.query.Get(marker)}
	switch q.query.Get("encoding-type") {
	case "":
		l.encode = func(s string) string { return s }
	case "url":
		l.encode = func(s string) string { return escape(s, true) }
	default:
		return l, invalidArgument("encoding-type must be url.")
	}
	if l.limit, err = q.number(limit, maxPage, maxPage); err != nil {
		return l, err
	}
	size := int64(l.limit) * entryMemory
	if q.key == nil && size > smallBuffer && !q.claim.TrySpare(size) { // Strangers must not make users wait.
		return l, refuse(503, "SlowDown", "The server has no memory to spare for anonymous listings. Try again, or ask for fewer keys.")
	}
	return l, q.reserve(size)
}

// replyPage answers with a page. head adds the elements that differ between the listings, and entry those of an object.
func (q *request) replyPage(root, element string, l listing, head func(*document, page), entry func(*document)) error {
	p, err := q.store.list(q.ctx, l)
	if err != nil {
		return err
	}
	if key, found := p.notText(); found && q.query.Get("encoding-type") == "" {
		return errNotText(key)
	}
	defer q.claim.WatchStall(q.interruptWrite)()
	return q.reply(root, func(d *document) {
		d.Grow(256 * len(p.objects))
		q.writePageHead(d, l, p.truncated, func() { head(d, p) })
		for _, o := range p.objects {
			d.element(element, func() {
				d.key("Key", l.encode(o.key))
				d.time("LastModified", unixTime(o.mtime))
				d.text("ETag", o.etag)
				d.number("Size", o.size)
				d.text("StorageClass", "STANDARD")
				entry(d)
			})
		}
		writePrefixes(d, l, p.prefixes)
	})
}

func errNotText(key string) error {
	return invalidArgument("The name %.100q is not in UTF-8. List it with encoding-type=url.", key)
}

func (q *request) writePageHead(d *document, l listing, truncated bool, markers func()) {
	d.text("Name", q.bucketName)
	markers()
	d.number("MaxKeys", int64(l.limit))
	d.optional("Delimiter", l.encode(l.delimiter))
	d.optional("EncodingType", q.query.Get("encoding-type"))
	d.flag("IsTruncated", truncated)
}

func writePrefixes(d *document, l listing, prefixes []string) {
	for _, prefix := range prefixes {
		d.element("CommonPrefixes", func() { d.key("Prefix", l.encode(prefix)) })
	}
}

func (q *request) listObjects() error {
	if q.query.Get("list-type") == "2" {
		return q.listObjectsV2()
	}
	l, err := q.parseListing("marker", "max-keys")
	if err != nil {
		return err
	}
	return q.replyPage("ListBucketResult", "Contents", l, func(d *document, p page) {
		prefix := l.prefix
		if q.query.Get("encoding-type") != "" { // Some SDKs decode this element and some do not, so only what decoding changes is escaped.
			prefix = strings.NewReplacer("%", "%25", "+", "%2B").Replace(prefix)
		}
		d.text("Prefix", prefix)
		d.text("Marker", l.encode(l.after))
		if p.truncated {
			d.key("NextMarker", l.encode(p.last))
		}
	}, func(d *document) { d.user("Owner", q.bucket.Owner) })
}

func (q *request) listObjectsV2() error {
	l, err := q.parseListing("start-after", "max-keys")
	if err != nil {
		return err
	}
	if token := q.query.Get("continuation-token"); token != "" {
		after, err := base64.RawURLEncoding.DecodeString(token)
		if err != nil {
			return invalidArgument("The continuation token is not one of this server's.")
		}
		l.after = string(after)
	}
	owners := q.query.Get("fetch-owner") == "true"
	return q.replyPage("ListBucketResult", "Contents", l, func(d *document, p page) {
		d.text("Prefix", l.encode(l.prefix))
		d.optional("StartAfter", l.encode(q.query.Get("start-after")))
		if q.query.Has("continuation-token") {
			d.text("ContinuationToken", q.query.Get("continuation-token"))
		}
		if p.truncated {
			d.text("NextContinuationToken", base64.RawURLEncoding.EncodeToString([]byte(p.last)))
		}
		d.number("KeyCount", int64(len(p.objects)+len(p.prefixes)))
	}, func(d *document) {
		if owners {
			d.user("Owner", q.bucket.Owner)
		}
	})
}
