package s3

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The label of an object, a part or an upload lies in its inode, which the index's checksums cover. A number is an
// unsigned varint, a text its length and its bytes, and a list its length and its elements.
//
//	1 byte   magic "O"
//	1 byte   version (1)
//	number   the file's change stamp to which the next six fields belong; of a directory,
//	         when it was put, in nanoseconds since 1970, or 0
//	text     ETag, without quotes
//	text     checksum's algorithm
//	text     checksum's form: FULL_OBJECT or COMPOSITE
//	text     checksum's value
//	list     sizes of the parts, in runs: size (number), how many (number)
//	text     checksums of the parts, in binary and one after the other, or nothing
//	text     of an object, the ID of the upload that made it; of an upload, its key
//	list     headers and metadata: name (text), value (text)
//	list     tags: key (text), value (text)
//
// A file system that is no bucket, but may have format 3 in its working state or a version, has the property atoll.bucket.was=true
// in its record: a former bucket, its clones, and whatever has received a bucket's pages. Its copies and mirrors state level 6.
// One that may have format 4 has atoll.bucket.was=versions, even as a bucket, and they state level 8.
//
// A bucket's rules are JSON in the property atoll.bucket.rules of its record in the catalog:
//
//	policy      the bucket policy as it was sent
//	public      what that allows anyone: prefix, exact (only that very key or prefix), list (else read)
//	cors        rules: id, origins, methods, headers, expose, maxAge
//	lifecycle   rules: id, status, prefix, filter, expiration, abort; from level 8: noncurrent (days, newer), markers
//	tags        key, value
//	publicAcl   from level 7: the bucket's ACL is public-read; its entry in public has the field acl
//	block       from level 7: the public access block: blockAcls, ignoreAcls, blockPolicy, ignorePolicy
//	suspended   from level 7: the policy's entries of public, while ignorePolicy is set
//	objectLock  from level 8: true while the bucket has Object Lock, so that it must not be removed or rolled back
//
// An object with the ACL public-read has that value for X-Amz-Acl among the headers of its label. While the rules allow such
// objects, public has an entry for the empty key, with exact and acl. An upload has the X-Amz-Object-Lock- headers of its object among its own.
const (
	labelMagic   = 'O'
	labelVersion = 1
)

// pair is a tag, or a header with its name in canonical form.
type pair struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// partRun stands for consecutive parts of equal size.
type partRun struct{ size, count int64 }

// digests describe one content.
type digests struct {
	etag     string
	checksum checksum
	parts    []partRun
	partSums string
}

type label struct {
	stamp uint64
	digests
	upload        string
	headers, tags []pair
}

func (l *label) encode() string {
	b := binary.AppendUvarint([]byte{labelMagic, labelVersion}, l.stamp)
	text := func(all ...string) {
		for _, s := range all {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
	}
	text(l.etag, string(l.checksum.algorithm), l.checksum.form, l.checksum.value)
	b = binary.AppendUvarint(b, uint64(len(l.parts)))
	for _, run := range l.parts {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(run.size)), uint64(run.count))
	}
	text(l.partSums, l.upload)
	for _, list := range [][]pair{l.headers, l.tags} {
		b = binary.AppendUvarint(b, uint64(len(list)))
		for _, p := range list {
			text(p.Key, p.Value)
		}
	}
	return string(b)
}

// ofDir encodes the label for a directory that is put now. The directory may be much older than its key.
func (l *label) ofDir() string {
	l.stamp = uint64(time.Now().UnixNano())
	return l.encode()
}

// decodeLabel is the inverse of encode. An inode without a label has the zero one.
func decodeLabel(text string) (l label, err error) {
	switch {
	case text == "":
		return l, nil
	case len(text) < 2 || text[0] != labelMagic:
		return l, fmt.Errorf("an object's label has no magic: %w", atoll.ErrCorrupt)
	case text[1] != labelVersion:
		return l, fmt.Errorf("an object's label has version %d: %w", text[1], atoll.ErrVersion)
	}
	d := labelDecoder{rest: text[2:]}
	l.stamp, l.etag = d.number(), d.text()
	l.checksum = checksum{algorithm(d.text()), d.text(), d.text()}
	for n := d.number(); n > 0 && !d.broken; n-- {
		l.parts = append(l.parts, partRun{int64(d.number()), int64(d.number())})
	}
	l.partSums, l.upload, l.headers, l.tags = d.text(), d.text(), d.pairs(), d.pairs()
	if d.broken || d.rest != "" {
		return label{}, fmt.Errorf("an object's label of %d bytes: %w", len(text), atoll.ErrCorrupt)
	}
	return l, nil
}

type labelDecoder struct {
	rest   string
	broken bool
}

func (d *labelDecoder) number() uint64 {
	v, n := binary.Uvarint([]byte(d.rest[:min(len(d.rest), binary.MaxVarintLen64)]))
	if n <= 0 {
		d.broken = true
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

func (d *labelDecoder) text() (s string) {
	n := d.number()
	if n > uint64(len(d.rest)) {
		d.broken = true
		return ""
	}
	s, d.rest = d.rest[:n], d.rest[n:]
	return s
}

func (d *labelDecoder) pairs() (list []pair) {
	for n := d.number(); n > 0 && !d.broken; n-- {
		list = append(list, pair{d.text(), d.text()})
	}
	return list
}
