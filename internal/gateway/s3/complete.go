package s3

import (
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"strconv"
	"strings"
)

const (
	// minPart is the least size of every part but the last.
	minPart         = 5 << 20
	maxCompleteBody = 4 << 20
)

// statedPart is a part as a completion lists it.
type statedPart struct {
	PartNumber int
	ETag       string
	Checksums  []struct {
		XMLName xml.Name
		Value   string `xml:",chardata"`
	} `xml:",any"`
}

func (q *request) completeUpload() error {
	var list struct {
		Parts []statedPart `xml:"Part"`
	}
	if err := q.readXML(&list, maxCompleteBody); err != nil {
		return err
	}
	if len(list.Parts) == 0 || len(list.Parts) > maxParts {
		return errMalformedXML
	}
	release, err := q.store.claimUpload(q.ctx, q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	defer release()
	o, err := q.completed(list.Parts)
	if err == errNoSuchUpload {
		o, err = q.assemble(list.Parts)
	}
	if err == nil {
		err = q.store.discardUpload(q.query.Get("uploadId"))
	}
	if err != nil {
		return err
	}
	q.announceVersion(o)
	q.announceExpiry(o)
	return q.reply("CompleteMultipartUploadResult", func(d *document) {
		d.text("Location", q.location())
		d.text("Bucket", q.bucketName)
		d.text("Key", q.objectKey)
		d.text("ETag", o.quotedETag())
		o.checksum.write(d)
		d.optional("ChecksumType", o.checksum.form)
	})
}

// location returns the URL of the request's object.
func (q *request) location() string {
	path := "/" + escape(q.objectKey, true)
	if !q.virtualHost {
		path = "/" + q.bucketName + path
	}
	if q.r.Host == "" { // HTTP/1.0 needs no host.
		return path
	}
	return q.scheme() + "://" + q.r.Host + path
}

// completed returns the object if this upload has made it of these parts, and otherwise errNoSuchUpload.
func (q *request) completed(stated []statedPart) (object, error) {
	o, err := q.store.findVersion(q.objectKey, "")
	if err == nil {
		q.store.release(o.Ino)
	}
	ofThisUpload := o.upload != "" && o.upload == q.query.Get("uploadId") && o.etag == multipartETag(stated)
	if err == errNoSuchKey || err == nil && !ofThisUpload {
		err = errNoSuchUpload
	}
	return o, err
}

func multipartETag(parts []statedPart) string {
	sum := md5.New()
	for _, part := range parts {
		raw, _ := hex.DecodeString(strings.Trim(part.ETag, `"`)) // A malformed one matches no part.
		sum.Write(raw)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

// assemble makes the object of the stated parts.
func (q *request) assemble(stated []statedPart) (object, error) {
	upload, err := q.findUpload()
	if err != nil {
		return object{}, err
	}
	parts, err := q.findParts(upload, stated)
	defer func() {
		for _, part := range parts {
			q.store.release(part.Ino)
		}
	}()
	if err != nil {
		return object{}, err
	}
	whole, size := digests{etag: multipartETag(stated)}, int64(0)
	for i, part := range parts {
		if part.Size < minPart && i < len(parts)-1 {
			return object{}, refuse(400, "EntityTooSmall", "Every part but the last needs at least 5 MiB.")
		}
		if i == 0 || part.Size != parts[i-1].Size {
			whole.parts = append(whole.parts, partRun{size: part.Size})
		}
		whole.parts[len(whole.parts)-1].count++
		size += part.Size
	}
	if stated := q.header.Get("X-Amz-Mp-Object-Size"); stated != "" && stated != strconv.FormatInt(size, 10) {
		return object{}, invalidRequest("The parts have %d bytes, not x-amz-mp-object-size.", size)
	}
	if whole.checksum, err = q.wholeChecksum(upload.checksum, parts); err != nil {
		return object{}, err
	}
	if whole.checksum.algorithm != "" {
		whole.partSums = string(partSums(parts))
	}
	headers, lock, err := splitLock(upload.headers)
	if err != nil {
		return object{}, err
	}
	return q.storeObject(label{upload: q.query.Get("uploadId"), headers: headers, tags: upload.tags}, lock, func(ino uint64) (digests, error) {
		at := int64(0)
		for _, part := range parts {
			if err := q.share(part, ino, at); err != nil {
				return whole, err
			}
			at += part.Size
		}
		return whole, nil
	})
}

// findParts returns the stated parts. The caller releases them, also after an error.
func (q *request) findParts(upload object, stated []statedPart) (parts []object, err error) {
	for i, s := range stated {
		if i > 0 && s.PartNumber <= stated[i-1].PartNumber {
			return parts, refuse(400, "InvalidPartOrder", "The parts must be in ascending order.")
		}
		invalid := func() error {
			return refuse(400, "InvalidPart", "Part %d was not uploaded, or has another ETag or checksum.", s.PartNumber)
		}
		found, err := q.store.FindObject(upload.Ino, partName(s.PartNumber))
		if missing(err) {
			err = invalid()
		}
		if err != nil {
			return parts, err
		}
		part, err := newObject(found)
		parts = append(parts, part)
		if err != nil {
			return parts, err
		}
		if part.etag != strings.Trim(s.ETag, `"`) || part.stamp != part.Stamp {
			return parts, invalid()
		}
		for _, sum := range s.Checksums {
			if name, ok := strings.CutPrefix(sum.XMLName.Local, "Checksum"); ok && sum.Value != "" && (checksum{algorithm(name), fullObject, sum.Value}) != part.checksum {
				return parts, invalid()
			}
		}
	}
	return parts, nil
}

// wholeChecksum computes the checksum that the upload asked for, and compares it with the one that the request states.
func (q *request) wholeChecksum(c checksum, parts []object) (checksum, error) {
	stated, err := statedChecksum(q.header)
	if err != nil {
		return c, err
	}
	form := q.header.Get(checksumPrefix + "Type")
	if c.algorithm == "" && stated.algorithm.polynomial() != 0 && form != composite { // The parts may have had checksums anyway.
		c = stated
	}
	otherAlgorithm := stated.algorithm != "" && stated.algorithm != c.algorithm
	otherForm := form != "" && c.form != "" && form != c.form
	if otherAlgorithm || otherForm {
		return c, invalidRequest("The checksum is not of the algorithm and type with which the upload was created.")
	}
	if c.algorithm == "" {
		return c, nil
	}
	for _, part := range parts {
		if part.checksum.algorithm != c.algorithm {
			return c, invalidRequest("The parts were uploaded without a %s.", c.algorithm)
		}
	}
	c = c.combine(parts)
	if bare, _, _ := strings.Cut(c.value, "-"); stated.value != "" && stated.value != c.value && stated.value != bare {
		return c, refuse(400, "BadDigest", "The parts do not match the %s.", c.algorithm)
	}
	return c, nil
}
