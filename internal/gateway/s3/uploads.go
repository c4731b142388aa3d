package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// An upload is a labelled directory in uploadsDir, named by its ID. It ends when it loses its label. Its parts are
// files named by their numbers, so they count in the root's quota, and the last upload of a number wins.

const (
	maxParts = 10_000
	// uploadIDLength is that of the time in 16 hexadecimal digits and 16 random characters.
	uploadIDLength = 32
	// claimWait is how long a request waits for another that is ending the same upload.
	claimWait = 20 * time.Second
)

func uploadPath(id string) path  { return path{[]string{uploadsDir, id}, true} }
func partName(number int) string { return fmt.Sprintf("%05d", number) }

func (q *request) partNumber() (int, error) {
	n, err := strconv.Atoi(q.query.Get("partNumber"))
	if err != nil || n < 1 || n > maxParts {
		return 0, invalidArgument("The part number must be from 1 to %d.", maxParts)
	}
	return n, nil
}

// findUpload returns the upload that the request names, which must be one for its key.
func (q *request) findUpload() (object, error) {
	id := q.query.Get("uploadId")
	if len(id) != uploadIDLength {
		return object{}, errNoSuchUpload
	}
	upload, err := q.store.find(uploadPath(id))
	if err == nil {
		q.store.release(upload.Ino)
	}
	if err == errNoSuchKey || err == nil && upload.upload != q.objectKey {
		err = errNoSuchUpload
	}
	return upload, err
}

// uploadChecksum returns the algorithm and form that a new upload asks for.
func uploadChecksum(h http.Header) (c checksum, err error) {
	if c.algorithm, err = parseAlgorithm(h.Get(checksumPrefix + "Algorithm")); err != nil {
		return c, err
	}
	var forms []string // The first is the default.
	if c.algorithm != "" && c.algorithm != "CRC64NVME" {
		forms = append(forms, composite)
	}
	if c.algorithm.polynomial() != 0 {
		forms = append(forms, fullObject)
	}
	c.form = h.Get(checksumPrefix + "Type")
	if c.form == "" && len(forms) > 0 {
		c.form = forms[0]
	} else if c.form != "" && !slices.Contains(forms, c.form) {
		return c, invalidRequest("The checksum type %.20q does not go with the algorithm %q.", c.form, c.algorithm)
	}
	return c, nil
}

func (q *request) createUpload() error {
	p, err := parseNewKey(q.objectKey)
	if err != nil {
		return err
	}
	if p.isDir {
		return errDirContent
	}
	l, err := q.newLabel()
	if err != nil {
		return err
	}
	if l.checksum, err = uploadChecksum(q.header); err != nil {
		return err
	}
	lock, err := q.requestedLock()
	if err != nil {
		return err
	}
	l.upload, l.headers = q.objectKey, append(l.headers, lockHeaders(lock)...)
	id := fmt.Sprintf("%016x%s", time.Now().UnixNano(), rand.Text())[:uploadIDLength]
	if _, err := q.store.putDir(uploadPath(id), l, condition{}); err != nil { // A retry at worst leaves an empty upload to expire.
		return err
	}
	if c := l.checksum; c.algorithm != "" {
		q.w.Header().Set(checksumPrefix+"Algorithm", string(c.algorithm))
		q.w.Header().Set(checksumPrefix+"Type", c.form)
	}
	return q.reply("InitiateMultipartUploadResult", func(d *document) {
		d.text("Bucket", q.bucketName)
		d.text("Key", q.objectKey)
		d.text("UploadId", id)
	})
}

func (q *request) uploadPart() error {
	content, err := q.openPayload(maxUpload)
	if err != nil {
		return err
	}
	part, err := q.storePart(content)
	if err != nil {
		return err
	}
	q.w.Header().Set("Etag", part.quotedETag())
	if part.checksum.value != "" {
		q.w.Header().Set(part.checksum.algorithm.header(), part.checksum.value)
	}
	return q.finish(http.StatusOK)
}

// storePart durably makes content the part that the request names.
func (q *request) storePart(content *payload) (_ object, err error) {
	defer func() {
		if missing(err) {
			err = errNoSuchUpload
		}
	}()
	number, err := q.partNumber()
	if err != nil {
		return object{}, err
	}
	upload, err := q.findUpload()
	if err == nil {
		err = content.compute(upload.checksum.algorithm)
	}
	if err != nil {
		return object{}, err
	}
	file, err := q.store.Temp(upload.Ino, fs.Make{Mode: 0o600, UID: upload.UID, GID: upload.GID})
	if err != nil {
		return object{}, err
	}
	defer q.store.release(file.Ino)
	if err := q.receive(content, file.Ino); err != nil {
		return object{}, err
	}
	text, err := q.store.stamped(file.Ino, label{digests: digests{etag: content.etag(), checksum: content.checksum}})
	if err != nil {
		return object{}, err
	}
	q.committed = true
	part, err := q.store.Publish(q.ctx, file.Ino, text, fs.Target{Dir: upload.Ino, Name: partName(number), SkipTrash: true})
	return q.store.synced(part, err)
}

// claimUpload makes the caller the only one who may end an upload, until release.
func (s store) claimUpload(ctx context.Context, id string) (release func(), err error) {
	wait, cancel := context.WithTimeout(ctx, claimWait)
	defer cancel()
	if release, err = s.Claim(wait, id); err != nil {
		return nil, cmp.Or(ctx.Err(), error(errContended))
	}
	return release, nil
}

func (q *request) abortUpload() error {
	release, err := q.store.claimUpload(q.ctx, q.query.Get("uploadId"))
	if err != nil {
		return err
	}
	defer release()
	if _, err := q.findUpload(); err != nil {
		return err
	}
	q.committed = true
	if err := q.store.discardUpload(q.query.Get("uploadId")); err != nil {
		return err
	}
	return q.finish(http.StatusNoContent)
}

// discardUpload durably ends an upload and deletes its parts, also those that arrive meanwhile. The caller has claimed it.
func (s store) discardUpload(id string) error {
	dirs, err := s.descend(uploadPath(id).names)
	if err == nil {
		err = s.Relabel(dirs[2].Ino, false, func(fs.Object) (string, error) { return "", nil })
	}
	for try := 0; err == nil; try++ {
		err = s.eachEntry(dirs[2].Ino, "", func(name string, _ object) error {
			if err := s.RemoveObject(fs.Target{Dir: dirs[2].Ino, Name: name, SkipTrash: true}); !missing(err) {
				return err
			}
			return nil
		})
		if err == nil {
			if err = s.Prune(dirs[1].Ino, id); !errors.Is(err, fs.ErrNotEmpty) || try == maxRaces {
				break
			}
			err = nil
		}
	}
	if err != nil && !missing(err) {
		return err
	}
	s.prune([]string{uploadsDir})
	return s.SyncObjects()
}

// eachEntry visits a directory in byte order from a name on, until visit returns an error or errStop.
func (s store) eachEntry(dir uint64, from string, visit func(name string, o object) error) error {
	for {
		batch, err := s.Sorted(dir, from, lastBatch)
		for i := 0; i < len(batch) && err == nil; i++ {
			var found fs.Object
			if found, err = s.current(dir, batch[i]); missing(err) {
				err = nil
			} else if err == nil {
				o, _ := newObject(found) // An entry with a damaged label must not hide the others.
				err = visit(strings.TrimSuffix(batch[i].Name, "/"), o)
			}
		}
		if err == errStop {
			return nil
		}
		if err != nil || len(batch) < lastBatch {
			return err
		}
		from = batch[lastBatch-1].Name + "\x00"
	}
}

// eachUpload visits the directories of uploads, also of those that have ended and so have no label.
func (s store) eachUpload(visit func(id string, upload object) error) error {
	dirs, err := s.descend([]string{uploadsDir})
	if missing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.eachEntry(dirs[1].Ino, "", visit)
}

func (q *request) listParts() error {
	limit, badLimit := q.number("max-parts", maxPage, maxPage)
	after, badMarker := q.number("part-number-marker", 0, maxParts)
	if err := cmp.Or(badLimit, badMarker, q.reserve(int64(limit)*entryMemory)); err != nil {
		return err
	}
	upload, err := q.findUpload()
	if err != nil {
		return err
	}
	parts, count, last, truncated := &document{}, 0, after, false
	err = q.store.eachEntry(upload.Ino, partName(after+1), func(name string, part object) error {
		truncated = count == limit
		if truncated {
			return errStop
		}
		last, _ = strconv.Atoi(name)
		count++
		parts.element("Part", func() {
			parts.number("PartNumber", int64(last))
			parts.time("LastModified", part.modified())
			parts.text("ETag", part.quotedETag())
			parts.number("Size", part.Size)
			part.checksum.write(parts)
		})
		return nil
	})
	if err = cmp.Or(err, q.store.SyncObjects()); err != nil {
		return err
	}
	return q.reply("ListPartsResult", func(d *document) {
		d.text("Bucket", q.bucketName)
		d.text("Key", q.objectKey)
		q.writeUpload(d, q.query.Get("uploadId"), upload.checksum)
		d.number("PartNumberMarker", int64(after))
		d.number("NextPartNumberMarker", int64(last))
		d.number("MaxParts", int64(limit))
		d.flag("IsTruncated", truncated)
		d.Write(parts.Bytes())
	})
}

func (q *request) writeUpload(d *document, id string, c checksum) {
	d.text("UploadId", id)
	d.user("Initiator", q.bucket.Owner)
	d.user("Owner", q.bucket.Owner)
	d.text("StorageClass", "STANDARD")
	d.optional("ChecksumAlgorithm", string(c.algorithm))
	d.optional("ChecksumType", c.form)
}

// listedUpload is an upload, or without an ID a common prefix.
type listedUpload struct {
	key, id  string
	begun    int64
	checksum checksum
}

// firstUploads returns one entry more than a page has, if there are as many. It reads all uploads, and keeps few.
func (s store) firstUploads(l listing, afterID string) (list []listedUpload, err error) {
	keepFirst := func() {
		slices.SortFunc(list, func(a, b listedUpload) int { return cmp.Or(strings.Compare(a.key, b.key), strings.Compare(a.id, b.id)) })
		list = slices.Compact(list)
		list = list[:min(len(list), l.limit+1)]
	}
	err = s.eachUpload(func(id string, upload object) error {
		u := listedUpload{upload.upload, id, upload.Btime, upload.checksum}
		if u.key == "" || !strings.HasPrefix(u.key, l.prefix) {
			return nil
		}
		if group := l.commonPrefix(u.key); group != "" {
			u = listedUpload{key: group}
		}
		laterOfSameKey := u.key == l.after && afterID != "" && u.id > afterID
		if u.key > l.after || laterOfSameKey {
			list = append(list, u)
			if len(list) > 2*maxPage {
				keepFirst()
			}
		}
		return nil
	})
	keepFirst()
	return list, cmp.Or(err, s.SyncObjects())
}

func (q *request) listUploads() error {
	l, err := q.parseListing("key-marker", "max-uploads")
	if err != nil {
		return err
	}
	list, err := q.store.firstUploads(l, q.query.Get("upload-id-marker"))
	if err != nil {
		return err
	}
	truncated := len(list) > l.limit && l.limit > 0
	list = list[:min(len(list), l.limit)]
	return q.reply("ListMultipartUploadsResult", func(d *document) {
		d.text("Bucket", q.bucketName)
		d.text("Prefix", l.encode(l.prefix))
		d.text("KeyMarker", l.encode(l.after))
		d.text("UploadIdMarker", q.query.Get("upload-id-marker"))
		if truncated {
			d.key("NextKeyMarker", l.encode(list[len(list)-1].key))
			d.text("NextUploadIdMarker", list[len(list)-1].id)
		}
		d.number("MaxUploads", int64(l.limit))
		d.optional("Delimiter", l.encode(l.delimiter))
		d.optional("EncodingType", q.query.Get("encoding-type"))
		d.flag("IsTruncated", truncated)
		var prefixes []string
		for _, u := range list {
			if u.id == "" {
				prefixes = append(prefixes, u.key)
				continue
			}
			d.element("Upload", func() {
				d.key("Key", l.encode(u.key))
				q.writeUpload(d, u.id, u.checksum)
				d.time("Initiated", unixTime(u.begun))
			})
		}
		writePrefixes(d, l, prefixes)
	})
}
