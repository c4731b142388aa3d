package s3

import (
	"net/http"
	"slices"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// maxBatch is how many keys one request may delete.
	maxBatch     = 1000
	maxBatchBody = 2 << 20
)

// removeKey deletes an object, or one version of it, if the condition holds. A key that cannot exist is as good as
// deleted. In a bucket with versioning, it returns the version that it has deleted or the marker that it has put.
func (q *request) removeKey(key, id string, c deleteCondition) (o object, err error) {
	selector, err := parseVersion(id)
	p, badKey := parseKey(key)
	if err != nil || badKey != nil {
		return o, err
	}
	if _, err := q.store.Attr(fs.Root); err != nil { // A file system that has closed is found out while a retry is still safe.
		return o, err
	}
	q.committed = true
	if !q.store.versioned() {
		if selector <= fs.NullVersion {
			err = q.store.remove(p, c.check)
		}
		if !q.store.overtaken(err) {
			return o, err
		}
	}
	t := q.keyTarget(key)
	t.Allow = func(found *fs.Object) error {
		if found != nil {
			o, _ := newObject(*found) // The file system has the lock, so a damaged label does not matter.
			return c.check(o)
		}
		if _, badKey := parseNewKey(key); badKey != nil || c != (deleteCondition{}) {
			return errNoSuchKey
		}
		return nil
	}
	if id != "" {
		if o, err = q.store.deleteVersion(q.ctx, p, selector, t); err == nil && o.Ino != 0 && !o.Marker {
			q.count("permanently delete a version of an object in bucket")
		}
		return o, err
	}
	if o, err = q.store.putMarker(q.ctx, p, t); err == errNoSuchKey {
		return o, nil
	}
	return o, err
}

func (q *request) deleteObject() error {
	o, err := q.removeKey(q.objectKey, q.query.Get("versionId"), deleteConditionOf(q.header))
	if err != nil {
		return err
	}
	if o.Ino != 0 {
		q.w.Header().Set(headerVersion, o.versionID())
	}
	if o.Marker {
		q.w.Header().Set(headerMarker, "true")
	}
	if err := q.store.SyncObjects(); err != nil {
		return err
	}
	return q.finish(http.StatusNoContent)
}

func (q *request) deleteObjects() error {
	var batch struct {
		Quiet   bool
		Objects []struct {
			deleteCondition
			Key     string
			Version string `xml:"VersionId"`
		} `xml:"Object"`
	}
	if err := q.readXML(&batch, maxBatchBody); err != nil {
		return err
	}
	if len(batch.Objects) == 0 || len(batch.Objects) > maxBatch {
		return refuse(400, "MalformedXML", "A request can delete 1 to %d keys.", maxBatch)
	}
	failures, markers := make([]error, len(batch.Objects)), make([]string, len(batch.Objects))
	for i, o := range batch.Objects {
		err := q.permit(q.bucket, objectScope, true, trimSlashes(o.Key))
		if err == nil {
			var changed object
			if changed, err = q.removeKey(trimSlashes(o.Key), o.Version, o.deleteCondition); err == nil && changed.Marker {
				markers[i] = changed.versionID()
			}
		}
		failures[i] = err
		if transient(err) {
			return err
		}
	}
	if i := slices.IndexFunc(failures, func(err error) bool { return err != nil && describe(err).status == http.StatusInternalServerError }); i >= 0 {
		q.Log.WarnContext(q.ctx, "S3 request failed", "op", q.op.name, "id", q.id, "err", failures[i])
	}
	if err := q.store.SyncObjects(); err != nil {
		return err
	}
	return q.reply("DeleteResult", func(d *document) {
		for i, o := range batch.Objects {
			identify := func() {
				d.text("Key", o.Key)
				d.optional("VersionId", o.Version)
				if markers[i] != "" {
					d.flag("DeleteMarker", true)
					d.text("DeleteMarkerVersionId", markers[i])
				}
			}
			if failures[i] != nil {
				d.element("Error", func() {
					identify()
					d.text("Code", describe(failures[i]).code)
					d.text("Message", describe(failures[i]).message)
				})
			} else if !batch.Quiet {
				d.element("Deleted", identify)
			}
		}
	})
}
