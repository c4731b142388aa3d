package http

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// maxObjectVersions is how many versions of an object one answer has.
const maxObjectVersions = 1000

type objectVersion struct {
	ID     string    `json:"id"`
	Time   time.Time `json:"time"`
	Size   int64     `json:"size"`
	Marker bool      `json:"marker,omitempty"`
	Mode   string    `json:"mode,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	Hold   bool      `json:"hold,omitempty"`
}

// objectVersions tells whether the file system has S3's versioning, and lists the newest versions of the key that is the path.
func (q *request) objectVersions() error {
	out := struct {
		Versioning bool            `json:"versioning"`
		Versions   []objectVersion `json:"versions"`
		More       bool            `json:"more,omitempty"`
	}{Versioning: q.c.Versioning().State != fs.Unversioned, Versions: []objectVersion{}}
	if !out.Versioning || q.path == "" {
		return q.answer(out)
	}
	list, err := q.c.Versions(q.path, fs.LatestVersion, maxObjectVersions+1)
	if err != nil {
		return q.about(q.path, err)
	}
	out.More = len(list) > maxObjectVersions
	for _, o := range list[:min(len(list), maxObjectVersions)] {
		v := objectVersion{ID: fmt.Sprintf("%016x", o.Sequence), Time: time.Unix(0, o.Mtime).UTC(), Size: o.Size, Marker: o.Marker, Hold: o.Lock.Hold}
		if o.Null {
			v.ID = "null"
		}
		if o.Lock.Mode != 0 {
			v.Mode, v.Until = o.Lock.Mode.String(), time.Unix(0, o.Lock.Until).UTC()
		}
		out.Versions = append(out.Versions, v)
	}
	return q.answer(out)
}
