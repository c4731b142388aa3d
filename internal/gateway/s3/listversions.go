package s3

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// listedVersion is what a page shows of a version, or without an ID of a common prefix.
type listedVersion struct {
	listed
	id             string
	position       string // position continues a listing, even after the version was deleted.
	marker, latest bool
}

// nextKeys returns the keys and common prefixes that follow l.after: all, or at least the first l.limit+1.
//
// A file that S3 has not versioned is found at its path, and any other version by its key's record. A file can only go
// from the first kind to the second, so reading in that order misses none (OB4).
func (s store) nextKeys(ctx context.Context, l listing) ([]string, error) {
	l.limit++
	p, err := s.list(ctx, l)
	keys := p.prefixes
	for _, o := range p.objects {
		keys = append(keys, o.key)
	}
	w := &walker{from: max(l.after+"\x00", l.prefix)}
	for found, size := 0, firstBatch; err == nil && found < l.limit; {
		var batch []string
		if batch, err = s.VersionedKeys(w.from, size); len(batch) == 0 {
			break
		}
		size = min(4*size, lastBatch)
		for i := 0; i < len(batch) && err == nil; i++ {
			key := batch[i]
			switch {
			case key < w.from:
				size = firstBatch // A batch is wasted on the keys of a common prefix.
				continue
			case !strings.HasPrefix(key, l.prefix):
				err = errStop
				continue
			}
			w.from = key + "\x00"
			if top, _, _ := strings.Cut(key, "/"); isReserved(top) { // Release 0.5.0 took a share's state for objects.
				continue
			}
			if group := l.commonPrefix(key); group != "" {
				key, err = group, w.skip(group)
			}
			if key > l.after {
				keys, found = append(keys, key), found+1
			}
		}
	}
	if err != nil && err != errStop {
		return nil, err
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	return keys[:min(len(keys), l.limit)], nil
}

// listVersions returns one entry more than a page has, if there are as many. It begins in the key l.after, behind the
// version after, unless that is fs.LatestVersion.
func (s store) listVersions(ctx context.Context, l listing, after uint64) (list []listedVersion, err error) {
	add := func(key string, after uint64) error {
		if l.commonPrefix(key) != "" {
			list = append(list, listedVersion{listed: listed{key: key}})
			return nil
		}
		versions, err := s.Versions(key, after, l.limit+1-len(list))
		for i := 0; i < len(versions) && err == nil; i++ {
			var o object
			o, err = newObject(versions[i])
			position := sequenceID(cmp.Or(o.Sequence, math.MaxUint64)) // A mount's file comes before all versions.
			list = append(list, listedVersion{listed{key, o.quotedETag(), o.Size, o.Mtime}, o.versionID(), position, o.Marker, o.Latest})
		}
		return err
	}
	if _, bad := parseKey(l.after); bad == nil && after != fs.LatestVersion && strings.HasPrefix(l.after, l.prefix) && l.commonPrefix(l.after) == "" {
		err = add(l.after, after)
	}
	for more := true; more && err == nil && len(list) <= l.limit; { // It repeats only if keys are deleted meanwhile.
		var keys []string
		keys, err = s.nextKeys(ctx, l)
		more = len(keys) > l.limit
		for i := 0; i < len(keys) && err == nil && len(list) <= l.limit; i++ {
			l.after, err = keys[i], add(keys[i], fs.LatestVersion)
		}
	}
	if err != nil {
		return nil, err
	}
	return list, s.SyncObjects()
}

func (q *request) listVersions() error {
	l, err := q.parseListing("key-marker", "max-keys")
	if err != nil {
		return err
	}
	if !q.store.versioned() {
		return q.listNullVersions(l)
	}
	after, err := parseVersion(q.query.Get("version-id-marker"))
	if err == nil && after != fs.LatestVersion && l.after == "" {
		err = invalidArgument("version-id-marker needs key-marker.")
	}
	if err != nil {
		return err
	}
	list, err := q.store.listVersions(q.ctx, l, after)
	if err != nil {
		return err
	}
	truncated := len(list) > l.limit && l.limit > 0
	list = list[:min(len(list), l.limit)]
	for _, v := range list {
		if !utf8.ValidString(v.key) && q.query.Get("encoding-type") == "" {
			return errNotText(v.key)
		}
	}
	defer q.claim.WatchStall(q.interruptWrite)()
	return q.reply("ListVersionsResult", func(d *document) {
		d.Grow(400 * len(list))
		q.writePageHead(d, l, truncated, func() {
			var last listedVersion
			if truncated {
				last = list[len(list)-1]
			}
			q.writeMarkers(d, l, last.key, last.position)
		})
		q.writeVersions(d, l, list)
	})
}

func (q *request) writeVersions(d *document, l listing, list []listedVersion) {
	var prefixes []string
	for _, v := range list {
		element := "Version"
		switch {
		case v.id == "":
			prefixes = append(prefixes, v.key)
			continue
		case v.marker:
			element = "DeleteMarker"
		}
		d.element(element, func() {
			d.key("Key", l.encode(v.key))
			d.text("VersionId", v.id)
			d.flag("IsLatest", v.latest)
			d.time("LastModified", unixTime(v.mtime))
			if !v.marker {
				d.text("ETag", v.etag)
				d.number("Size", v.size)
				d.text("StorageClass", "STANDARD")
			}
			d.user("Owner", q.bucket.Owner)
		})
	}
	writePrefixes(d, l, prefixes)
}

// writeMarkers says where a page of versions begins, and unless nextKey is empty, where the next does.
func (q *request) writeMarkers(d *document, l listing, nextKey, nextID string) {
	d.text("Prefix", l.encode(l.prefix))
	d.text("KeyMarker", l.encode(l.after))
	d.text("VersionIdMarker", q.query.Get("version-id-marker"))
	if nextKey != "" {
		d.key("NextKeyMarker", l.encode(nextKey))
		d.text("NextVersionIdMarker", cmp.Or(nextID, nullVersion))
	}
}

// listNullVersions answers for a bucket that never had versioning. Tools that empty a bucket list it this way.
func (q *request) listNullVersions(l listing) error {
	return q.replyPage("ListVersionsResult", "Version", l, func(d *document, p page) {
		if !p.truncated {
			p.last = ""
		}
		q.writeMarkers(d, l, p.last, nullVersion)
	}, func(d *document) {
		d.text("VersionId", nullVersion)
		d.flag("IsLatest", true)
		d.user("Owner", q.bucket.Owner)
	})
}
