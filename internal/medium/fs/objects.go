package fs

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// An object is a file or directory of a bucket together with its label, which the S3 gateway defines. The
// calls that change objects do not wait for the disks: SyncObjects does.

// MaxLabel is the longest label in bytes.
const MaxLabel = 8 << 10

// Object is one state of an inode.
type Object struct {
	Attr
	// Stamp changes with a file's data, in a bucket. It is 0 if they have not changed there. For a directory, see Arrival.
	Stamp uint64
	Label string
	// Implicit says that a directory exists only for the objects below it. Entries counts a directory's names.
	Implicit bool
	Entries  int64

	// Since, unless 0, is when a file became the current version of its key. See DateAsVersion.
	Since int64

	Version
	// Only the calls that take a key set these fields. Sole says that the key has no other version.
	Null, Latest, Sole bool
}

// IsKey reports whether an inode is an object. A directory is one if it was put as a key, or if
// someone made it on purpose and it would otherwise not show.
func (o *Object) IsKey() bool {
	dirShows := o.Label != "" || o.Sequence != 0 || !o.Implicit && o.Entries == 0
	return o.IsRegular() || o.IsDir() && dirShows
}

// IsRegular reports whether the inode is a regular file.
func (a *Attr) IsRegular() bool { return a.Mode&typeMask == modeReg }

// object describes a locked inode.
func (in *inode) object() Object {
	return Object{Attr: in.attr(), Stamp: in.rec.stamp, Label: in.rec.label, Implicit: in.rec.implicit, Entries: in.rec.entries, Version: in.rec.Version}
}

// Object returns the present state of an inode.
func (c *Client) Object(ino uint64) (Object, error) {
	if err := c.awaitWrites(ino); err != nil {
		return Object{}, err
	}
	if err := c.f.enter(); err != nil {
		return Object{}, err
	}
	defer c.f.exit()
	in, err := c.f.get(ino)
	if err != nil {
		return Object{}, err
	}
	in.mu.Lock()
	o := in.object()
	c.f.release(in)
	return o, c.f.index.confirm(nil)
}

// FindObject returns what a name means, and holds it until Forget. It first waits until the object's name and label are
// durable, so that a crash cannot take back what a reader has seen.
func (c *Client) FindObject(parent uint64, name string) (Object, error) {
	defer c.f.did(opLookup, time.Now())
	if err := c.awaitWritesTo(parent, name); err != nil {
		return Object{}, err
	}
	f := c.f
	if err := f.enter(); err != nil {
		return Object{}, err
	}
	defer f.exit()
	dir, in, _, err := f.lockEntry(parent, name)
	if err != nil {
		return Object{}, err
	}
	if in.published == 0 {
		in.published = f.index.done.Load()
	}
	o, durable := in.object(), f.index.synced.Load() >= in.published
	c.Hold(o.Ino)
	f.release(in)
	f.release(dir)
	if err = f.index.confirm(nil); err == nil && !durable {
		err = c.SyncObjects()
	}
	if err != nil {
		c.Forget(o.Ino, 1)
	}
	return o, err
}

// SyncObjects makes all changes of names and labels so far durable. It needs no free space if there were none.
func (c *Client) SyncObjects() error {
	if !c.f.index.Prepared() {
		return c.f.index.confirm(nil)
	}
	return c.f.syncNames()
}

// Claim waits until no other caller holds a name, which means nothing to the file system, and holds it until release.
func (c *Client) Claim(ctx context.Context, name string) (release func(), err error) {
	claims, released := &c.f.index.bucket.claims, make(chan struct{})
	for {
		other, taken := claims.LoadOrStore(name, released)
		if !taken {
			return func() {
				claims.Delete(name)
				close(released)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// MakeImplicit makes a directory that Prune may remove, until it is given a mode, an owner, an extended
// attribute or a quota, which its successor would lack.
func (c *Client) MakeImplicit(parent uint64, name string, m Make) (Attr, error) {
	if err := c.f.BecomeBucket(); err != nil {
		return Attr{}, err
	}
	m.Mode, m.implicit = m.Mode|modeDir, true
	return c.Make(parent, name, m)
}

// makeExplicit keeps Prune from removing a directory. The caller has begun a change.
func (f *FS) makeExplicit(ino uint64) error {
	dir, err := f.dir(ino)
	if err != nil {
		return err
	}
	defer f.release(dir)
	if !dir.rec.implicit {
		return nil
	}
	if dir.gone() {
		return ErrStale
	}
	dir.rec.implicit = false
	b := f.index.batch()
	dir.put(b)
	return b.commit()
}

// Prune removes a directory if it is implicit, empty and without a quota, in one step. Otherwise it returns ErrNotEmpty.
func (c *Client) Prune(parent uint64, name string) error {
	return c.remove(parent, name, true, c.f.prunable)
}

func (f *FS) prunable(dir *inode) error {
	if !dir.rec.implicit || f.quotas.has(dir.ino) {
		return ErrNotEmpty
	}
	return nil
}

// Target is a name that is to change.
type Target struct {
	Dir  uint64
	Name string
	// Allow, unless nil, may refuse the change. It gets what the name means, or nil, while nothing else can change
	// that. It may be called more than once, and must not call the file system.
	Allow func(old *Object) error
	// SkipTrash deletes the old file even if the file system keeps what is removed.
	SkipTrash bool
	// Parts, unless 0, is a directory whose files the caller deletes next. Quotas count them as gone.
	Parts uint64

	keepsOld  bool // The old file becomes a noncurrent version.
	copiesOld bool // The new file is a copy of the old one, which may therefore be from before versioning.
}

// allow asks about a locked inode, which may be nil.
func (t Target) allow(in *inode) error {
	switch {
	case t.Allow == nil:
		return nil
	case in == nil:
		return t.Allow(nil)
	}
	o := in.object()
	return t.Allow(&o)
}

// buryTarget is bury, unless the change is bound to be refused.
func (c *Client) buryTarget(t Target) error {
	if t.SkipTrash || c.Trash() == 0 {
		return nil
	}
	old, err := c.FindObject(t.Dir, t.Name)
	if err != nil {
		return failure(err)
	}
	c.Forget(old.Ino, 1)
	if t.Allow != nil && t.Allow(&old) != nil {
		return nil
	}
	return c.bury(t.Dir, t.Name)
}

// RemoveObject is Unlink with a condition.
func (c *Client) RemoveObject(t Target) error {
	if err := c.buryTarget(t); err != nil {
		return err
	}
	return c.remove(t.Dir, t.Name, false, t.allow)
}

// Publish gives a file from Temp its label and its name, in place of any other file, whose permissions it takes. Data, label and name
// appear together, also after a crash. It returns ErrNotExist or ErrStale if the directory was removed.
func (c *Client) Publish(ctx context.Context, ino uint64, label string, t Target) (Object, error) {
	defer c.f.did(opMake, time.Now())
	defer c.settle()
	f := c.f
	if len(label) > MaxLabel {
		return Object{}, ErrAttrTooBig
	}
	if err := cmp.Or(checkName(t.Name), f.BecomeBucket()); err != nil {
		return Object{}, err
	}
	if err := c.admitName(len(label)); err != nil {
		return Object{}, err
	}
	if err := c.affordObject(ino, label, t); err != nil { // A refusal must come before the old file gets a name in the trash.
		return Object{}, err
	}
	if err := c.buryTarget(t); err != nil {
		return Object{}, err
	}
	if err := c.revokeLeases(c.entryKeys(t.Dir, t.Name, true)...); err != nil {
		return Object{}, err
	}
	if err := c.begin(); err != nil {
		return Object{}, err
	}
	defer c.end()
	in, err := f.get(ino)
	if err != nil {
		return Object{}, err
	}
	defer f.put(in)
	if err := in.token(ctx); err != nil {
		return Object{}, err
	}
	defer func() { <-in.flushing }()
	in.mu.Lock()
	in.synced = true
	inline := f.small(in)
	in.mu.Unlock()
	if !inline {
		if err := f.writeOut(ctx, []*inode{in}); err != nil {
			return Object{}, err
		}
	}
	o, change, err := f.publish(in, label, t)
	if err == nil {
		c.tell(change)
	}
	return o, err
}

// affordObject charges the quotas for a file from Temp, less what each gets back for the file that it replaces.
func (c *Client) affordObject(ino uint64, label string, t Target) error {
	f := c.f
	if err := f.purse.pay(1 + int64(len(label))); err != nil || !f.quotas.any.Load() {
		return err
	}
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	a, err := c.attr(ino)
	if err != nil {
		return err
	}
	var old Attr
	if dir, in, _, err := f.lockEntry(t.Dir, t.Name); err == nil {
		old = in.attr()
		f.release(in)
		f.release(dir)
	} else if err != ErrNotExist {
		return err
	}
	list, err := f.limits(t.Dir, a.UID)
	if err != nil {
		return err
	}
	parts, partLimits, err := c.partsUsage(t.Parts)
	if err != nil {
		return err
	}
	kept := t.keepsOld || !t.SkipTrash && c.Trash() > 0 // Versions and the trash count for the root and for the file's owner.
	for _, l := range list {
		freed := old.Nlink == 1 && !old.IsDir()
		if l.id == Root || l.id&userBit != 0 {
			countsOld := l.id == Root || old.UID == a.UID
			freed = freed && !kept && countsOld
		}
		blocks, files := a.Blocks, int64(1)
		if freed {
			blocks, files = max(blocks-old.Blocks, 0), 0
		}
		if slices.Contains(partLimits, l) {
			blocks, files = max(blocks-parts.Bytes/512, 0), 0
		}
		if err := f.pay(f.ctx, l, blocks*512, files); err != nil {
			return err
		}
	}
	return nil
}

// partsUsage returns what the files in a directory, which may be 0, take, and the quotas in which they count.
func (c *Client) partsUsage(dir uint64) (u Usage, list []*limit, err error) {
	if dir == 0 {
		return u, nil, nil
	}
	var uid uint32
	err = c.f.trash.c.ReadDirAttr(dir, 2, func(_ *Entry, a *Attr) bool { // That client holds nothing.
		u.Bytes, uid = u.Bytes+a.Blocks*512, a.UID
		return true
	})
	if err == nil {
		list, err = c.f.limits(dir, uid)
	}
	return u, list, err
}

// publish is the step of Publish that takes the locks. The caller holds the token of in.
func (f *FS) publish(in *inode, label string, t Target) (Object, Change, error) {
	m := move{f: f, in: in, newName: t.Name}
	in.pins.Add(1) // m.unlock gives back one pin of each inode.
	defer m.unlock()
	if err := m.lockTarget(t.Dir); err != nil {
		return Object{}, Change{}, err
	}
	dir, old := m.to, m.victim
	var err error
	switch {
	case dir.gone():
		err = ErrNotExist
	case !in.temp || !in.orphan:
		err = ErrInvalid
	case old == nil:
		err = f.forbid(dir, Immutable)
	case old.isDir():
		err = ErrIsDir
	case t.copiesOld && old.rec.Sequence == 0:
		err = cmp.Or(f.forbid(dir, anyFlag), f.forbidStored(old))
	default:
		err = cmp.Or(f.forbid(dir, anyFlag), f.forbid(old, anyFlag))
	}
	if err == nil {
		err = t.allow(old)
	}
	var kept permissions
	if err == nil && old != nil {
		kept, err = f.permissionsOf(old)
	}
	if err != nil {
		return Object{}, Change{}, err
	}
	b, change := f.index.batch(), Change{Parent: dir.ino, Name: t.Name, Ino: dir.ino}
	if old == nil {
		dir.rec.entries++
	} else {
		in.takePermissions(b, kept)
		b.note(f.unname(old, dir, b))
		change.Child = old.ino
		if old.gone() {
			change.Gone = old.ino
		}
	}
	if f.small(in) {
		f.keepInline(in)
	}
	in.named(b)
	f.enterName(b, dir, m.ve.cookie, t.Name, in)
	in.rec.parent, in.rec.nlink, in.rec.label = dir.ino, 1, label
	in.touch(true, true)
	dir.touch(true, true)
	in.put(b)
	dir.put(b)
	err = b.commit()
	in.published = f.index.done.Load()
	return in.object(), change, err
}

// lockTarget is lock for a file that has no name yet.
func (m *move) lockTarget(parent uint64) (err error) {
	f := m.f
	find := func() (entry, error) {
		e, err := f.find(m.to, m.newName)
		if err == ErrNotExist {
			return entry{cookie: e.cookie}, nil
		}
		return e, err
	}
	if m.to, err = f.dir(parent); err != nil {
		return err
	}
	m.from = m.to
	m.from.pins.Add(1)
	for {
		seen, err := find()
		if err == nil && seen.ino != 0 {
			m.victim, err = f.get(seen.ino)
		}
		m.to.mu.Unlock()
		if err != nil {
			return err
		}
		m.lockAll()
		if m.ve, err = find(); err != nil || m.ve.ino == seen.ino {
			return err
		}
		m.unlockAll()
		if m.victim != nil {
			f.put(m.victim)
			m.victim = nil
		}
		m.to.mu.Lock()
	}
}

// Relabel replaces an inode's label by what edit returns. edit runs while nothing else can change the inode, and must
// not call the file system. A directory becomes implicit without a label, and stops being so with one. Unless grows
// is set, the call needs no free space. It returns ErrStale for an inode without a name. The ctime stays, so
// that new tags do not delay an expiry.
func (c *Client) Relabel(ino uint64, grows bool, edit func(Object) (string, error)) error {
	return c.relabel(ino, grows, c.f.forbidStored, edit)
}

// RestrictLabel is Relabel for an edit that only takes rights away, which an immutable file allows too.
func (c *Client) RestrictLabel(ino uint64, edit func(string) string) error {
	return c.relabel(ino, false, func(*inode) error { return nil }, func(o Object) (string, error) { return edit(o.Label), nil })
}

func (c *Client) relabel(ino uint64, grows bool, allow func(*inode) error, edit func(Object) (string, error)) error {
	defer c.f.did(opXattr, time.Now())
	defer c.settle()
	f := c.f
	err := f.BecomeBucket()
	if err == nil && grows {
		err = c.admitName(0)
	}
	if err == nil {
		err = c.beginOn(ino)
	}
	if err != nil {
		return err
	}
	defer c.end()
	in, err := f.get(ino)
	if err != nil {
		return err
	}
	in.mu.Lock()
	defer f.release(in)
	if in.gone() {
		return ErrStale
	}
	if err := allow(in); err != nil {
		return err
	}
	label, err := edit(in.object())
	if err != nil {
		return err
	}
	if label == "" && in.rec.Sequence != 0 {
		return ErrPerm
	}
	if len(label) > MaxLabel {
		return ErrAttrTooBig
	}
	if grows {
		if err := f.purse.pay(int64(len(label))); err != nil {
			return err
		}
	}
	in.rec.label, in.rec.implicit = label, in.isDir() && label == ""
	b := f.index.batch()
	in.put(b)
	if err := b.commit(); err != nil {
		return err
	}
	in.published = f.index.done.Load()
	c.tell(Change{Ino: ino})
	return nil
}
