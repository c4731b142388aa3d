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

// removeKey deletes an object if the condition holds. A key that cannot exist is as good as deleted.
func (q *request) removeKey(key string, c deleteCondition) error {
	p, err := parseKey(key)
	if err != nil {
		return nil
	}
	if _, err := q.store.Attr(fs.Root); err != nil { // A file system that has closed is found out while a retry is still safe.
		return err
	}
	q.committed = true
	return q.store.remove(p, c.check)
}

func (q *request) deleteObject() error {
	if err := q.removeKey(q.objectKey, deleteConditionOf(q.header)); err != nil {
		return err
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
			Version string  `xml:"VersionId"`
			Other   unknown `xml:",any"`
		} `xml:"Object"`
	}
	if err := q.readXML(&batch, maxBatchBody); err != nil {
		return err
	}
	if len(batch.Objects) == 0 || len(batch.Objects) > maxBatch {
		return refuse(400, "MalformedXML", "A request can delete 1 to %d keys.", maxBatch)
	}
	failures := make([]error, len(batch.Objects))
	for i, o := range batch.Objects {
		err := q.permit(q.bucket, objectScope, true, trimSlashes(o.Key))
		switch {
		case err != nil:
		case o.Version != "" && o.Version != nullVersion:
			err = notImplemented("versions of objects")
		case len(o.Other) > 0:
			err = o.Other.refuse("a deletion")
		default:
			err = q.removeKey(trimSlashes(o.Key), o.deleteCondition)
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
