package http

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	pathpkg "path"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// maxObjectVersions is how many versions of an object one answer has.
	maxObjectVersions = 1000
	// maxKeysSearched is how many keys one request for deleted objects looks at.
	maxKeysSearched = 1000
)

type objectVersion struct {
	ID     string    `json:"id"`
	Time   time.Time `json:"time"`
	Size   int64     `json:"size"`
	Marker bool      `json:"marker,omitempty"`
	Mode   string    `json:"mode,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	Hold   bool      `json:"hold,omitempty"`
}

type retention struct {
	Mode  string `json:"mode"`
	Days  uint16 `json:"days,omitempty"`
	Years uint16 `json:"years,omitempty"`
}

// objectVersions reports whether the file system has S3's versioning, and lists the newest versions of the key that is the path.
func (q *request) objectVersions() error {
	if q.r.URL.Query().Get("object-versions") == "deleted" {
		return q.deletedObjects()
	}
	config := q.c.Versioning()
	out := struct {
		Versioning bool            `json:"versioning"`
		Suspended  bool            `json:"suspended,omitempty"`
		ObjectLock bool            `json:"object_lock,omitempty"`
		Default    retention       `json:"default_retention,omitzero"`
		Versions   []objectVersion `json:"versions"`
		More       bool            `json:"more,omitempty"`
	}{
		Versioning: config.State != fs.Unversioned, Suspended: config.State == fs.VersioningSuspended, ObjectLock: config.ObjectLock,
		Versions: []objectVersion{},
	}
	if config.Mode != 0 {
		out.Default = retention{config.Mode.String(), config.Days, config.Years}
	}
	if !out.Versioning || q.path == "" {
		return q.answer(out)
	}
	list, err := q.c.Versions(q.path, fs.LatestVersion, maxObjectVersions+1)
	if err != nil {
		return q.about(q.path, err)
	}
	out.More = len(list) > maxObjectVersions
	for _, o := range list[:min(len(list), maxObjectVersions)] {
		v := objectVersion{ID: fmt.Sprintf("%016x", o.Sequence), Time: time.Unix(0, cmp.Or(o.Since, o.Mtime)).UTC(), Size: o.Size, Marker: o.Marker, Hold: o.Lock.Hold}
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

// deletedObjects lists the keys below the path whose latest version is a delete marker. The path need not exist, since a
// directory goes with its last object. An answer without "next" is the last.
func (q *request) deletedObjects() error {
	type deleted struct {
		Path    string    `json:"path"`
		RawPath []byte    `json:"raw_path,omitempty"`
		Time    time.Time `json:"time"`
	}
	out := struct {
		Deleted []deleted `json:"deleted"`
		Next    string    `json:"next,omitempty"` // This is the escaped value of the parameter "from".
	}{Deleted: []deleted{}}
	prefix := strings.TrimPrefix(q.path+"/", "/")
	keys, err := q.c.VersionedKeys(prefix+q.r.URL.Query().Get("from"), maxKeysSearched+1)
	if err != nil {
		return q.about(q.path, err)
	}
	for i, key := range keys {
		path, below := strings.CutPrefix(key, prefix)
		if !below {
			break
		}
		if i == maxKeysSearched {
			out.Next = url.QueryEscape(path)
			break
		}
		latest, err := q.c.Versions(key, fs.LatestVersion, 1)
		if err != nil {
			return q.about(key, err)
		}
		if len(latest) > 0 && latest[0].Marker && !strings.HasSuffix(key, "/") {
			e := files.Entry{Path: path}
			e.Pack()
			out.Deleted = append(out.Deleted, deleted{e.Path, e.RawPath, time.Unix(0, latest[0].Mtime).UTC()})
		}
	}
	return q.answer(out)
}

// isVersioned returns files.Entry.Versioned for something at a path below the request's. That takes a lookup, so a
// request has to ask for it.
func (q *request) isVersioned(path string, a *fs.Attr) (bool, error) {
	if q.c.Versioning().State == fs.Unversioned || !q.r.URL.Query().Has("versioned") {
		return false, nil
	}
	if !a.IsDir() {
		kept, err := q.c.Kept(a.Ino)
		if errors.Is(err, fs.ErrStale) || errors.Is(err, fs.ErrNotExist) { // It was deleted meanwhile.
			return false, nil
		}
		return kept, err
	}
	prefix := strings.TrimPrefix(pathpkg.Join(q.path, path)+"/", "/")
	keys, err := q.c.VersionedKeys(prefix, 1)
	return len(keys) > 0 && strings.HasPrefix(keys[0], prefix), err
}
