package s3

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// clockDoubt is how long a reading of the clock is doubted.
const clockDoubt = time.Hour

// Clock follows the rule of host.Overdue without a record of each object: a machine may start with any date, so
// something is due only if a reading from at least an hour ago says so too. The zero value is ready.
type Clock struct{ now, recent, old time.Time }

// Read takes a reading, whose monotonic part tells how old the others are.
func (c *Clock) Read(now time.Time) {
	if c.now = now; c.recent.IsZero() || now.Sub(c.recent) >= clockDoubt {
		c.old, c.recent = c.recent, now
	}
}

// passed reports whether a time has certainly come for an inode. One that was created after it is proof enough.
func (c Clock) passed(at time.Time, o object) bool {
	return !c.now.Before(at) && (!c.old.Before(at) || !time.Unix(0, o.Btime).Before(at))
}

// Expire deletes the objects and aborts the uploads of a bucket that are due by a clock. It does nothing
// if another server is the bucket's primary. unfinished says that uploads remain for a later pass.
func (g *Gateway) Expire(ctx context.Context, name string, clock Clock) (unfinished bool, err error) {
	b, err := g.Backend.Find(ctx, name)
	if err != nil {
		return false, err
	}
	visit, err := g.Backend.Open(ctx, nil, b, true)
	if err != nil {
		return false, err
	}
	defer func() { visit.Leave(transient(err)) }()
	if visit.Primary != nil {
		return false, nil
	}
	s := store{visit.Files}
	err = s.eachUpload(func(id string, upload object) error {
		due := b.Rules.abandonment(upload)
		if upload.Label == "" { // A crash has interrupted its removal, unless it is being created.
			due = time.Unix(0, upload.Ctime).Add(time.Hour)
		}
		if !clock.passed(due, upload) || !upload.IsDir() {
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
	return unfinished, cmp.Or(err, s.SyncObjects())
}

func (g *Gateway) expireObjects(ctx context.Context, s store, b Bucket, clock Clock) error {
	due := func(key string, o object) bool {
		at, id := b.Rules.expiry(key, o)
		return id != "" && clock.passed(at, o)
	}
	w := &walker{store: s, ctx: ctx, visit: func(key string, found *fs.Object) error {
		if o, err := newObject(*found); err != nil || !isKey(found) || o.IsDir() && o.Label == "" || !due(key, o) {
			return nil
		}
		current, err := g.Backend.Find(ctx, b.Name) // The rules may be withdrawn during a long pass.
		if err != nil || current.ID != b.ID {
			return cmp.Or(err, errStop)
		}
		b = current
		p, err := parseKey(key)
		if err != nil {
			return nil
		}
		err = s.remove(p, func(o object) error {
			if !due(key, o) { // It was replaced meanwhile.
				return errPrecondition
			}
			return nil
		})
		if err == errPrecondition || errors.Is(err, fs.ErrPerm) { // An immutable file does not hold up the others.
			return nil
		}
		return err
	}}
	return w.run()
}
