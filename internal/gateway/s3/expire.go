package s3

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// clockProbation is how long a reading of the clock counts as unverified.
const clockProbation = time.Hour

// Clock follows the rule of host.Overdue without a record of each object: a machine may start with any date, so
// something is due only if a reading from at least an hour ago says so too. The zero value is ready.
type Clock struct {
	// Evidence postpones what is due by the time that the cluster has not seen pass.
	Evidence clock.Reading

	now, recent, old time.Time
}

// Read takes a reading, whose monotonic part shows how old the others are.
func (c *Clock) Read(now time.Time) {
	c.now = now
	if c.recent.IsZero() || now.Sub(c.recent) >= clockProbation {
		c.old, c.recent = c.recent, now
	}
}

// passed reports whether a time has certainly come for an inode. One that was created after it is proof enough.
// Its age counts from dated, in nanoseconds since 1970.
func (c Clock) passed(at time.Time, o object, dated int64) bool {
	deadline := c.Evidence.Deadline(time.Unix(0, dated), at)
	return !c.now.Before(deadline) && (!c.old.Before(deadline) || !time.Unix(0, o.Btime).Before(at))
}

// Expire deletes the objects and aborts the uploads of a bucket that are due by a clock. It does nothing
// if another server is the bucket's primary. unfinished says that uploads remain for a later pass.
func (g *Gateway) Expire(ctx context.Context, name string, clock Clock) (unfinished bool, err error) {
	b, err := g.Backend.Find(ctx, name)
	if err != nil {
		return false, err
	}
	handle, err := g.Backend.Open(ctx, nil, b, true)
	if err != nil {
		return false, err
	}
	defer func() { handle.Leave(transient(err)) }()
	if handle.Primary != nil {
		return false, nil
	}
	s := store{handle.Files}
	err = s.eachUpload(func(id string, upload object) error {
		due := b.Rules.abandonment(upload)
		if upload.Label == "" { // A crash has interrupted its removal, unless it is being created.
			due = time.Unix(0, upload.Ctime).Add(time.Hour)
		}
		if !clock.passed(due, upload, upload.Btime) || !upload.IsDir() {
			unfinished = unfinished || upload.IsDir()
			return ctx.Err()
		}
		release, err := s.claimUpload(ctx, id)
		if err != nil { // A completion is under way.
			unfinished = true
			return ctx.Err()
		}
		defer release()
		return s.discardUpload(id)
	})
	if slices.ContainsFunc(b.Rules.Lifecycle, func(r lifecycleRule) bool { return r.Expiration != nil }) {
		err = errors.Join(err, g.expireObjects(ctx, s, b, clock))
	}
	if s.versioned() && slices.ContainsFunc(b.Rules.Lifecycle, expiresVersions) {
		err = errors.Join(err, g.expireVersions(ctx, s, b, clock))
	}
	return unfinished, cmp.Or(err, s.SaveArrival(), s.SyncObjects())
}

func (g *Gateway) expireObjects(ctx context.Context, s store, b Bucket, clock Clock) error {
	due := func(key string, o object, arrival int64) bool {
		at, id := b.Rules.expiry(key, o, arrival)
		dated := max(arrival, o.Btime)
		if !o.IsDir() {
			dated = max(dated, o.Ctime)
		}
		return id != "" && clock.passed(at, o, dated)
	}
	whole, err := s.Arrival(nil)
	if err != nil {
		return err
	}
	var objects, bytes int64
	defer func() {
		if objects > 0 && g.Log != nil {
			g.Log.Info("expired objects deleted", "bucket", b.Name, "objects", objects, "bytes", bytes)
		}
	}()
	w := &walker{store: s, ctx: ctx, visit: func(key string, found *fs.Object) error {
		if o, err := newObject(*found); err != nil || !found.IsKey() || !due(key, o, whole) {
			return nil
		}
		current, err := g.Backend.Find(ctx, b.Name) // The rules may be withdrawn during a long pass.
		if err != nil || current.ID != b.ID {
			return cmp.Or(err, errStop)
		}
		b = current
		if s.versioned() {
			err = s.hideExpired(ctx, key, due)
		} else {
			err = s.expire(key, due)
		}
		if err == errPrecondition || missing(err) || errors.Is(err, fs.ErrPerm) { // An immutable file does not hold up the others.
			return nil
		}
		if err == nil {
			objects, bytes = objects+1, bytes+found.Size
		}
		return err
	}}
	return w.run()
}

// locateKey returns a key's path, its directories from the root on, and a time by which they had arrived there.
func (s store) locateKey(key string) (p path, dirs []fs.Attr, arrival int64, err error) {
	if p, err = parseKey(key); err != nil {
		return p, nil, 0, fs.ErrNotExist
	}
	if dirs, err = s.descend(p.dirs()); err == nil {
		arrival, err = s.Arrival(dirs[1:])
	}
	return p, dirs, arrival, err
}

// expire deletes an object if it is due at that moment, and otherwise returns errPrecondition. It does not sync.
func (s store) expire(key string, due func(key string, o object, arrival int64) bool) error {
	for range maxRaces {
		renames := s.DirRenames()
		p, dirs, arrival, err := s.locateKey(key)
		if err != nil {
			return err
		}
		remove := s.RemoveObject
		if p.isDir {
			remove = s.Unlabel
		}
		err = remove(fs.Target{Dir: dirs[len(p.parents())].Ino, Name: p.name(), Allow: func(found *fs.Object) error {
			o, err := newObject(*found)
			switch {
			case err != nil || !found.IsKey() || found.IsDir() != p.isDir || !due(key, o, arrival):
				return errPrecondition
			case s.DirRenames() != renames: // The object may have another key by now.
				return errContended
			}
			return nil
		}})
		if err == nil {
			s.prune(p.dirs())
		}
		if err != errContended {
			return err
		}
	}
	return errPrecondition // The next pass tries again.
}
