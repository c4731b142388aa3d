package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	headerVersion, headerMarker = "X-Amz-Version-Id", "X-Amz-Delete-Marker"
	// nullVersion is the ID of a version that was stored while versioning was not enabled, or not over S3.
	nullVersion = "null"
)

var (
	errNoSuchVersion = refuse(404, "NoSuchVersion", "The key has no such version.")
	errMarker        = refuse(405, "MethodNotAllowed", "The version is a delete marker.")
	errOvertaken     = refuse(503, "SlowDown", "Another request has stored a version of the key during this one. Try again.")
	errLockState     = refuse(409, "InvalidBucketState", "Object Lock needs versioning to be enabled, and to stay so.")
)

func (s store) versioned() bool { return s.Versioning().State != fs.Unversioned }

// overtaken reports whether a change without versions has failed because its key has got one meanwhile.
func (s store) overtaken(err error) bool { return errors.Is(err, fs.ErrPerm) && s.versioned() }

// parseVersion returns the selector for a version's ID, which may be empty.
func parseVersion(id string) (uint64, error) {
	switch id {
	case "":
		return fs.LatestVersion, nil
	case nullVersion:
		return fs.NullVersion, nil
	}
	sequence, err := strconv.ParseUint(id, 16, 64)
	if err != nil || sequence <= fs.NullVersion || id != sequenceID(sequence) {
		return 0, invalidArgument("%.100q is not the ID of a version.", id)
	}
	return sequence, nil
}

func sequenceID(sequence uint64) string { return fmt.Sprintf("%016x", sequence) }

func (o object) versionID() string {
	if o.Null || o.Sequence == 0 {
		return nullVersion
	}
	return sequenceID(o.Sequence)
}

// findVersion is findKey for the version with an ID, or for the latest. A delete marker comes with an error, and is not held.
func (s store) findVersion(key, id string) (object, error) {
	selector, err := parseVersion(id)
	switch {
	case err != nil:
		return object{}, err
	case !s.versioned() && selector <= fs.NullVersion:
		return s.findKey(key)
	}
	absent, marker := errNoSuchVersion, errMarker
	if id == "" {
		absent, marker = errNoSuchKey, errNoSuchKey
	}
	if _, err := parseKey(key); err != nil {
		return object{}, absent
	}
	found, err := s.FindVersion(key, selector)
	if missing(err) {
		err = absent
	}
	if err != nil {
		return object{}, err
	}
	o, err := newObject(found)
	if found.Marker {
		err = marker
	}
	if err != nil {
		s.release(found.Ino)
	}
	return o, err
}

// findObject returns the version that the request names, and sets the headers that identify it.
func (q *request) findObject() (object, error) {
	o, err := q.store.findVersion(q.objectKey, q.query.Get("versionId"))
	q.identify(o, err)
	return o, err
}

// identify sets the headers that name the version which findVersion has returned.
func (q *request) identify(o object, err error) {
	if err == errNoSuchKey || err == errMarker {
		q.w.Header().Set(headerMarker, strconv.FormatBool(o.Marker))
	}
	if o.Marker || err == nil && q.store.versioned() {
		q.w.Header().Set(headerVersion, o.versionID())
	}
}

// announceVersion names a version that the request has stored, unless that is the null version.
func (q *request) announceVersion(o object) {
	if id := o.versionID(); id != nullVersion {
		q.w.Header().Set(headerVersion, id)
	}
}

// planVersion names the version that a request will store, for an answer whose headers cannot wait for that.
func (q *request) planVersion() (err error) {
	if q.op.name == "UploadPartCopy" || q.store.Versioning().State != fs.VersioningEnabled {
		return nil
	}
	if q.planned, err = q.store.PlanVersion(q.objectKey); err == nil {
		q.w.Header().Set(headerVersion, sequenceID(q.planned))
	}
	return err
}

// atKey calls change, and then again whenever it has made or freed the path that change has asked for.
func (s store) atKey(p path, change func() error) error {
	err := change()
	if !missing(err) && !errors.Is(err, fs.ErrIsDir) && !errors.Is(err, fs.ErrInvalid) {
		return err
	}
	return s.inDirs(p.dirs(), func(dir uint64) error {
		err := change()
		switch {
		case errors.Is(err, fs.ErrInvalid):
			return keyConflict(p.names, "a link or a special file")
		case errors.Is(err, fs.ErrIsDir):
			return s.freeName(dir, p)
		}
		return err
	})
}

// putVersion durably makes a file from temp, or for 0 a directory, the current version of a key, if the condition holds then.
// planned is as in fs.KeyTarget.
func (s store) putVersion(ctx context.Context, ino uint64, p path, l label, lock fs.ObjectLock, c condition, planned uint64) (o object, err error) {
	text := l.ofDir()
	if !p.isDir {
		if text, err = s.stamped(ino, l); err != nil {
			return o, err
		}
	}
	t := fs.KeyTarget{Key: p.key(), Parts: s.partsDir(l.upload), Planned: planned, Allow: func(old *fs.Object) error { return c.allowWrite(p, old) }}
	err = s.atKey(p, func() (err error) {
		o.Object, err = s.PutVersion(ctx, ino, text, lock, t)
		return err
	})
	if errors.Is(err, fs.ErrOvertaken) {
		err = errOvertaken
	}
	return s.synced(o.Object, err)
}

// deleteVersion deletes one version permanently, and prunes the key's directories. It does not sync.
func (s store) deleteVersion(ctx context.Context, p path, selector uint64, t fs.KeyTarget) (o object, err error) {
	err = s.atKey(p, func() (err error) {
		o.Object, err = s.DeleteVersion(ctx, selector, t)
		return err
	})
	if err == nil && o.Latest {
		s.prune(p.dirs())
	}
	return o, err
}

// putMarker hides a key's object behind a delete marker, and prunes its directories. It does not sync.
func (s store) putMarker(ctx context.Context, p path, t fs.KeyTarget) (object, error) {
	marker, err := s.PutMarker(ctx, t)
	if err == nil {
		s.prune(p.dirs())
	}
	return object{Object: marker}, err
}

func (q *request) getVersioning() error {
	status := map[fs.VersioningState]string{fs.VersioningEnabled: "Enabled", fs.VersioningSuspended: "Suspended"}[q.store.Versioning().State]
	return q.reply("VersioningConfiguration", func(d *document) { d.optional("Status", status) })
}

func (q *request) putVersioning() error {
	q.described = true
	var c struct{ Status, MfaDelete string }
	if err := q.readXML(&c, maxRulesBody); err != nil {
		return err
	}
	state, known := map[string]fs.VersioningState{"Enabled": fs.VersioningEnabled, "Suspended": fs.VersioningSuspended}[c.Status]
	switch {
	case c.MfaDelete != "" && c.MfaDelete != "Disabled":
		return notImplemented("MFA delete")
	case !known:
		return errMalformedXML
	}
	before := q.store.Versioning().State
	if err := q.setVersioning(func(v *fs.Versioning) { v.State = state }); err != nil {
		return err
	}
	if state != before {
		q.note(map[fs.VersioningState]string{fs.VersioningEnabled: "enable", fs.VersioningSuspended: "suspend"}[state] + " versioning of bucket")
	}
	return q.finish(http.StatusOK)
}

// setVersioning changes the configuration in the file system, once the bucket's record states the format that this needs.
func (q *request) setVersioning(edit func(*fs.Versioning)) error {
	if q.handle.AllowVersions == nil {
		return fs.ErrReadOnly
	}
	err := q.handle.AllowVersions(q.ctx)
	if err == nil {
		err = q.store.SetVersioning(edit)
	}
	if errors.Is(err, fs.ErrVersioningState) {
		return errLockState
	}
	return err
}
