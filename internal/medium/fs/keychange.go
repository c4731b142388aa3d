package fs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The calls of this file change one key of a bucket with versioning, in one batch. They bypass the trash, and do not
// wait for the disks. One that needs the key's path returns ErrNotExist if a directory of that is missing, ErrIsDir if
// a directory has the name, and ErrInvalid if a special file has.

// maxKeyRaces bounds how often a call begins again because a mount has changed its key.
const maxKeyRaces = 100

var (
	errKeyChanged = fmt.Errorf("a mount keeps changing the key: %w", atoll.ErrBusy)
	// errLinked says that a file with several names was to become a version.
	errLinked = errors.New("the file has several names")
	// errUnwritten says that a file was to become a version before a mount's data were written.
	errUnwritten = errors.New("the file may have data in memory")
	errAdoption  = fmt.Errorf("a mount's file would become a version: %w", atoll.ErrDenied)
)

// ErrOvertaken refuses a version whose key has got another since PlanVersion.
var ErrOvertaken = fmt.Errorf("the key has a newer version than the planned one: %w", atoll.ErrConflict)

// KeyTarget is a key that is to change.
type KeyTarget struct {
	Key string
	// Allow and Parts are as in Target.
	Allow func(*Object) error
	Parts uint64
	// Bypass overrides a retention in governance mode. Bypassed, unless nil, is set if that was needed.
	Bypass   bool
	Bypassed *bool
	// SpareFile makes DeleteVersion return ErrDenied where it would turn a mount's file into a version.
	SpareFile bool
	// OwnPermissions keeps PutVersion from giving the file those of the version that it replaces.
	OwnPermissions bool
	// Planned, unless 0, is from PlanVersion. PutVersion gives it to the new version, or returns ErrOvertaken.
	Planned uint64
}

func (t KeyTarget) allow(k *keyChange, in, newest *inode) error {
	switch {
	case t.Allow == nil:
		return nil
	case in == nil:
		return t.Allow(nil)
	}
	o := k.describe(in, newest)
	if c := k.copied; o.Ino == c.Ino && o.Stamp == c.Stamp && o.Size == c.Size && o.Mtime == k.original.Mtime {
		o.Attr, o.Stamp, o.Label = k.original.Attr, k.original.Stamp, k.original.Label // A condition is about the file that the caller knew.
		o.DateAsVersion(k.renamed)
	}
	return t.Allow(&o)
}

func (t KeyTarget) noteBypass(bypassed bool) {
	if bypassed && t.Bypassed != nil {
		*t.Bypassed = true
	}
}

// groundwork is what earlier tries of a change have done to the file at the key's path.
type groundwork struct {
	original, copied Object // A file with several names was replaced by a copy.
	written          uint64 // This file's data were written.
}

// keyChange is a change under way. It has made all its checks when it calls begin.
type keyChange struct {
	*keyView
	*groundwork
	b       *batch
	adopted uint64 // This file has become a version.
	planned uint64 // Unless this is 0, the next version gets it as its sequence number.
	change  Change
}

// PlanVersion returns a sequence number for a version that must be named before it is stored. It reserves nothing.
func (c *Client) PlanVersion(key string) (sequence uint64, err error) {
	err = c.readKey(key, func(k *keyView) error {
		sequence = k.nextSequence() + 1 // A mount's file may have to become a version first.
		return nil
	})
	return sequence, err
}

// PutVersion makes a file from Temp the current version of a key. For a key that ends in a slash, ino is 0 and the
// directory must exist. Allow gets the current object, if there is one.
func (c *Client) PutVersion(ctx context.Context, ino uint64, label string, lock ObjectLock, t KeyTarget) (o Object, err error) {
	defer c.f.did(opMake, time.Now())
	if err := c.admitVersion(ctx, ino, label, t); err != nil {
		return o, err
	}
	err = c.changeKey(ctx, t.Key, func(k *keyChange) error {
		var in *inode
		null, err := k.loadReplaced()
		if err == nil && !k.isDir {
			in, err = k.pin(ino)
		}
		if err := cmp.Or(err, k.lock()); err != nil {
			return err
		}
		if in != nil && (!in.temp || !in.orphan || in.rec.Sequence != 0) || lock != (ObjectLock{}) && !c.Versioning().ObjectLock {
			return ErrInvalid
		}
		if err := cmp.Or(k.checkPath(), t.allow(k, k.current, nil), k.checkReplacing(null), k.plan(t.Planned)); err != nil {
			return err
		}
		var kept *permissions
		if in != nil && k.current != nil && !t.OwnPermissions {
			p, err := k.f.permissionsOf(k.current)
			if err != nil {
				return err
			}
			kept = &p
		}
		k.vacatePath(null)
		lock.since = k.f.opts.Clock.Now().UnixNano()
		v := Version{Sequence: k.add(k.suspended()), Lock: lock}
		if in != nil {
			in.named(k.b)
			in.rec.nlink = 1
			in.touch(true, true)
		}
		if kept != nil {
			in.takePermissions(k.b, *kept)
		}
		k.install(in, v, label)
		o = k.describe(k.current, nil)
		return nil
	})
	return o, err
}

// admitVersion charges a new version, and writes its data.
func (c *Client) admitVersion(ctx context.Context, ino uint64, label string, t KeyTarget) error {
	f := c.f
	if len(label) > MaxLabel {
		return ErrAttrTooBig
	}
	if err := c.admitName(len(label) + 2*len(t.Key)); err != nil {
		return err
	}
	if ino == 0 {
		return c.affordEmpty()
	}
	dir, name, err := f.parentOf(t.Key)
	if err != nil || dir == 0 {
		return cmp.Or(err, ErrNotExist)
	}
	if err := c.affordObject(ino, label, Target{Dir: dir, Name: name, Parts: t.Parts, keepsOld: true}); err != nil {
		return err
	}
	return f.store(ctx, ino, func(ctx context.Context, in *inode) error {
		in.mu.Lock()
		in.synced = true
		in.mu.Unlock()
		return f.writeInode(ctx, in)
	})
}

// affordEmpty charges the quotas for a version without data.
func (c *Client) affordEmpty() error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	return cmp.Or(c.f.purse.pay(1), c.f.afford(c.f.ctx, Root, 0, 0, 1))
}

// PutMarker makes a delete marker the latest version of a key. Allow gets the version that was the latest, if there
// is one. A marker that hides an object needs no free space, unless that is a mount's file which must first be written or copied.
func (c *Client) PutMarker(ctx context.Context, t KeyTarget) (o Object, err error) {
	defer c.f.did(opRemove, time.Now())
	errUnpaid, paid := errors.New("the marker hides nothing"), false
	put := func(k *keyChange) error {
		newest, errNewest := k.load(LatestVersion)
		null, err := k.loadReplaced()
		if err := cmp.Or(errNewest, err, k.lock()); err != nil {
			return err
		}
		latest := cmp.Or(k.current, newest)
		if err := cmp.Or(t.allow(k, latest, newest), k.checkReplacing(null)); err != nil {
			return err
		}
		if k.current == nil && !paid {
			return errUnpaid
		}
		k.vacatePath(null)
		marker := k.newFile(latest)
		marker.rec.Version = Version{Sequence: k.add(k.suspended()), Marker: true}
		k.keep(marker)
		o = k.describe(marker, marker)
		return nil
	}
	if err = c.changeKey(ctx, t.Key, put); err != errUnpaid {
		return o, err
	}
	if err := cmp.Or(c.admitName(2*len(t.Key)), c.affordEmpty()); err != nil {
		return o, err
	}
	paid = true
	err = c.changeKey(ctx, t.Key, put)
	return o, err
}

// DeleteVersion deletes a version permanently, unless it is locked, and returns it. If it was the latest, the next takes
// its place. The zero Object stands for a version that does not exist. Allow gets the version.
func (c *Client) DeleteVersion(ctx context.Context, selector uint64, t KeyTarget) (o Object, err error) {
	defer c.f.did(opRemove, time.Now())
	err = c.changeKey(ctx, t.Key, func(k *keyChange) error {
		top, errTop := k.noncurrent(math.MaxUint64, 2)
		loaded, err := k.load(selector)
		if err := cmp.Or(errTop, err, k.lock()); err != nil {
			return err
		}
		in := k.choose(selector, loaded)
		if in == nil {
			return nil
		}
		top = append(top, nil, nil)
		next := top[0]
		if next == in {
			next = top[1]
		}
		// A mount may remove a file that is no version, which must not uncover one.
		uncovers := next != nil && !next.rec.Marker
		returns, adopts := uncovers && (k.current == nil || in == k.current), k.hasPlain() && (uncovers || in == k.current)
		bypassed, err := k.f.permitDeletion(in.rec.Lock, t.Bypass)
		err = cmp.Or(t.allow(k, in, top[0]), err)
		switch {
		case err != nil:
		case in == k.current:
			err = k.checkCurrent()
		case adopts && t.SpareFile:
			err = errAdoption
		case adopts:
			err = k.checkKeeping()
		}
		if err == nil && returns {
			err = k.checkPath()
		}
		if err != nil {
			return err
		}
		o = k.describe(in, top[0])
		t.noteBypass(bypassed)
		if k.begin(); adopts {
			k.adopt()
		}
		if k.destroy(in); returns {
			k.bringBack(next)
		}
		return nil
	})
	return o, err
}

// SetObjectLock changes the lock of a version that is no delete marker. It returns ErrNotExist if there is no such
// version. edit must not call the file system. The call needs no free space.
func (c *Client) SetObjectLock(ctx context.Context, selector uint64, t KeyTarget, edit func(*ObjectLock) error) (o Object, err error) {
	defer c.f.did(opXattr, time.Now())
	err = c.changeKey(ctx, t.Key, func(k *keyChange) error {
		loaded, err := k.load(selector)
		if err := cmp.Or(err, k.lock()); err != nil {
			return err
		}
		in := k.choose(selector, loaded)
		switch {
		case !c.Versioning().ObjectLock:
			return ErrInvalid
		case in == nil || in.rec.Marker:
			return ErrNotExist
		}
		lock, bypassed := in.rec.Lock, false
		if err = edit(&lock); err == nil {
			lock, bypassed, err = k.f.permitChange(in.rec.Lock, lock, t.Bypass)
		}
		if err == nil && in.rec.Sequence == 0 {
			err = k.checkKeeping()
		}
		if err != nil {
			return err
		}
		t.noteBypass(bypassed)
		if k.begin(); in == k.current {
			k.adopt()
		}
		in.rec.Lock, in.published = lock, 0
		in.put(k.b)
		o = k.describe(in, nil)
		return nil
	})
	if err == nil { // Another call may have made it a version, and not have written a mount's data yet.
		err = c.writeVersion(ctx, o.Ino)
	}
	return o, err
}

// changeKey calls change, which checks and fills a batch, until no mount gets in its way.
func (c *Client) changeKey(ctx context.Context, key string, change func(*keyChange) error) error {
	defer c.settle()
	if c.Versioning().State == Unversioned {
		return ErrUnsupported
	}
	var done groundwork
	for range maxKeyRaces {
		dir, name, err := c.f.parentOf(key)
		if err != nil {
			return err
		}
		adopted, err := c.tryChange(key, dir, name, &done, change)
		switch err {
		case errLinked:
			err = cmp.Or(c.separate(ctx, dir, name, &done), errKeyChanged)
		case errUnwritten:
			err = cmp.Or(c.writeVersion(ctx, done.written), errKeyChanged)
		}
		if err == nil && adopted != 0 { // A mount may have written more meanwhile.
			err = c.writeVersion(ctx, adopted)
		}
		if err != errKeyChanged {
			return err
		}
	}
	return errKeyChanged
}

func (c *Client) tryChange(key string, dir uint64, name string, done *groundwork, change func(*keyChange) error) (adopted uint64, err error) {
	f := c.f
	var seen []uint64
	if dir != 0 {
		if err := c.revokeLeases(c.entryKeys(dir, name, true)...); err != nil {
			return 0, err
		}
		if a, err := f.trash.c.Lookup(dir, name); err == nil { // That client holds nothing.
			seen = []uint64{a.Ino}
		}
	}
	if err := c.beginOn(seen...); err != nil {
		return 0, err
	}
	defer c.end()
	f.history.mu.Lock()
	k := &keyChange{groundwork: done}
	if k.keyView, err = f.viewKey(key, true); err == nil && k.dir != nil && (k.dir.ino != dir || k.isOtherFile(seen)) {
		err = errKeyChanged // Mounts may have leases on what is there now.
	}
	if err == nil {
		err = change(k)
	}
	if err == errUnwritten {
		done.written = k.current.ino // The caller writes it next, or gives up.
	}
	if k.b != nil {
		err = k.commit()
	}
	k.close()
	f.history.mu.Unlock()
	if err == nil && k.change != (Change{}) {
		c.tell(k.change)
	}
	return k.adopted, err
}

// isOtherFile reports whether the path has an inode that the caller has not seen, while a mount may have a lease on it.
func (k *keyChange) isOtherFile(seen []uint64) bool {
	return k.f.leases.used.Load() && k.at != nil && (seen == nil || seen[0] != k.at.ino)
}

// writeVersion writes what a mount has left in memory of a file that becomes a version.
func (c *Client) writeVersion(ctx context.Context, ino uint64) error {
	if err := c.Barrier(ctx, ino); err != ErrStale {
		return err
	}
	return nil
}

// separate replaces a file that has several names by a copy, so that its other names stay writable.
func (c *Client) separate(ctx context.Context, dir uint64, name string, done *groundwork) error {
	old, err := c.FindObject(dir, name)
	if err != nil {
		return failure(err)
	}
	defer c.Forget(old.Ino, 1)
	a, err := c.Temp(dir, Make{Mode: old.Mode & 0o777, UID: old.UID, GID: old.GID})
	if err != nil {
		return err
	}
	defer c.Forget(a.Ino, 1)
	if old.Size > 0 {
		_, err = c.Copy(ctx, old.Ino, 0, a.Ino, 0, old.Size)
	}
	if err := cmp.Or(err, c.KeepAttributes(old.Ino, a.Ino, false), c.RestoreObject(a.Ino, old)); err != nil {
		return err
	}
	copied, err := c.Publish(ctx, a.Ino, old.Label, Target{Dir: dir, Name: name, SkipTrash: true, copiesOld: true, Allow: func(now *Object) error {
		if now == nil || now.Ino != old.Ino || now.Stamp != old.Stamp {
			return errKeyChanged
		}
		return nil
	}})
	if err == nil {
		done.original, done.copied = old, copied
		_, err = c.SetAttr(ctx, a.Ino, Set{Fields: SetMtime, Mtime: old.Mtime})
	}
	if err == ErrPerm { // Another call has versioned the key. An immutable file is found out again.
		return nil
	}
	return err
}

func (k *keyChange) suspended() bool {
	return k.f.history.config.Load().State == VersioningSuspended
}

// loadReplaced pins the noncurrent version that a new one may replace.
func (k *keyChange) loadReplaced() (*inode, error) {
	if !k.suspended() {
		return nil, nil
	}
	return k.load(NullVersion)
}

// checkPath returns nil if a version can be put at the key's path, once the current one has left.
func (k *keyChange) checkPath() error {
	switch {
	case k.dir == nil || k.isDir && (k.at == nil || !k.at.isDir()):
		return ErrNotExist
	case !k.dir.keepsPath():
		return errKeyChanged
	case k.isDir:
		return k.f.forbid(k.at, anyFlag)
	case k.at != nil && k.at.isDir():
		return ErrIsDir
	case k.at != nil && k.current == nil:
		return ErrInvalid
	}
	return k.f.forbid(k.dir, Immutable)
}

// checkCurrent returns nil if the object at the path, if any, may become a version or leave.
func (k *keyChange) checkCurrent() error {
	in := k.current
	switch {
	case in == nil:
		return nil
	case !k.dir.keepsPath():
		return errKeyChanged
	}
	if err := cmp.Or(k.f.forbid(k.dir, anyFlag), k.f.forbidStored(in)); err != nil {
		return err
	}
	if !in.isDir() && in.rec.nlink > 1 {
		return errLinked
	}
	return nil
}

// checkKeeping is checkCurrent for an object that stays as a version, so a crash must not find it without its data.
func (k *keyChange) checkKeeping() error {
	err := k.checkCurrent()
	if err == nil && k.hasPlain() && !k.isDir && k.current.ino != k.written {
		return errUnwritten
	}
	return err
}

// checkReplacing returns nil if vacatePath may run.
func (k *keyChange) checkReplacing(null *inode) error {
	if !k.suspended() {
		return k.checkKeeping()
	}
	if in := k.choose(NullVersion, null); in != nil {
		if _, err := k.f.permitDeletion(in.rec.Lock, false); err != nil {
			return err
		}
	}
	return k.checkCurrent()
}

func (k *keyChange) begin() { k.b = k.f.index.batch() }

func (k *keyChange) commit() error {
	if k.rec.count == 0 {
		k.b.delete(recordKey(k.key))
	} else {
		k.b.set(recordKey(k.key), k.rec.encode())
	}
	return k.b.commit()
}

// nextSequence returns a number for the key's next version. It is partly random, so that a restore does not repeat it.
func (k *keyView) nextSequence() uint64 {
	return max(k.rec.last, uint64(max(time.Now().UnixNano(), NullVersion))) + 1 + rand.Uint64N(1<<20)
}

// plan lets the version that follows vacatePath get a sequence number, unless that is 0.
func (k *keyChange) plan(sequence uint64) error {
	if k.planned = sequence; sequence == 0 {
		return nil
	}
	if k.hasPlain() {
		k.planned--
	}
	if k.planned <= max(k.rec.last, NullVersion) {
		return ErrOvertaken
	}
	return nil
}

// add counts a new version and returns its sequence number.
func (k *keyChange) add(null bool) uint64 {
	k.rec.last = cmp.Or(k.planned, k.nextSequence())
	if k.planned != 0 {
		k.planned++
	}
	k.rec.count++
	if null {
		k.rec.null = k.rec.last
	}
	return k.rec.last
}

// adopt makes the object at the path the null version, unless it is a version.
func (k *keyChange) adopt() {
	if !k.hasPlain() {
		return
	}
	in := k.current
	if !k.isDir { // Its ctime will say since when it is noncurrent, so the other times keep its date.
		o := in.object()
		if in.ino == k.copied.Ino {
			o = k.original
		}
		o.DateAsVersion(k.renamed)
		in.rec.mtime, in.rec.btime = o.Since, min(in.rec.btime, o.Since)
	}
	in.rec.Sequence, in.rec.implicit, k.adopted = k.add(true), false, in.ino
	in.single(k.b)
	in.put(k.b)
	k.change.Ino = in.ino
}

// vacatePath begins the batch, and frees the path for a new version. null is what loadReplaced has returned.
func (k *keyChange) vacatePath(null *inode) {
	k.begin()
	null = k.choose(NullVersion, null)
	if k.adopt(); null != nil && k.suspended() {
		k.destroy(null)
	}
	in := k.current
	if in == nil {
		return
	}
	if k.isDir { // The directory stays, so a file takes its version.
		in = k.newFile(k.current)
		in.rec.Version, in.rec.label, in.rec.btime = k.current.rec.Version, k.current.rec.label, k.current.rec.btime
	}
	k.vacate()
	k.keep(in)
}

// newFile returns an empty file with the owner of like, which may be nil.
func (k *keyChange) newFile(like *inode) *inode {
	in, now := newInode(k.f.newIno(k.b)), time.Now().UnixNano()
	in.rec = record{mode: modeReg | 0o600, nlink: 1, atime: now, mtime: now, ctime: now, btime: now}
	if like != nil {
		in.rec.uid, in.rec.gid = like.rec.uid, like.rec.gid
	}
	return in
}

// keep stores a noncurrent version. Its ctime says since when it is one.
func (k *keyChange) keep(in *inode) {
	in.rec.parent, in.published = Root, 0
	in.touch(false, true)
	in.put(k.b)
	k.b.set(historyKey(k.key, in.rec.Sequence), count(int64(in.ino)))
}

// vacate takes the current version from the path.
func (k *keyChange) vacate() {
	in := k.current
	k.current = nil
	if k.isDir {
		in.rec.Version, in.rec.label, in.rec.implicit, in.published = Version{}, "", true, 0
		in.put(k.b)
		return
	}
	k.f.dropName(k.b, k.dir, k.entry.cookie)
	k.b.dropSorted(k.dir.ino, k.entry)
	k.changeEntries(-1)
	k.change.Child = in.ino
}

func (k *keyChange) changeEntries(by int64) {
	k.dir.rec.entries += by
	k.dir.touch(true, true)
	k.dir.put(k.b)
	k.change.Parent, k.change.Name, k.change.Ino = k.dir.ino, k.name, k.dir.ino
}

// install puts a version at the free path: a file, or for nil the key's directory.
func (k *keyChange) install(in *inode, v Version, label string) {
	if in == nil {
		in = k.at
	} else {
		k.f.enterName(k.b, k.dir, k.entry.cookie, k.name, in)
		k.changeEntries(1)
		in.rec.parent = k.dir.ino
		in.touch(false, true)
	}
	in.rec.Version, in.rec.label, in.rec.implicit, in.published = v, label, false, 0
	in.put(k.b)
	k.current = in
}

// bringBack makes a noncurrent version the current one.
func (k *keyChange) bringBack(in *inode) {
	k.b.delete(historyKey(k.key, in.rec.Sequence))
	if !k.isDir {
		k.install(in, in.rec.Version, in.rec.label)
		return
	}
	k.install(nil, in.rec.Version, in.rec.label)
	k.unname(in)
}

// destroy deletes a version.
func (k *keyChange) destroy(in *inode) {
	k.rec.count--
	if k.rec.null == in.rec.Sequence {
		k.rec.null = 0
	}
	if in == k.current {
		k.vacate()
	} else {
		k.b.delete(historyKey(k.key, in.rec.Sequence))
		k.b.deleted += int64(len(k.key)) + 18
	}
	if !in.isDir() {
		k.unname(in)
	}
}

func (k *keyChange) unname(in *inode) {
	k.b.note(k.f.unname(in, &inode{ino: in.rec.parent}, k.b)) // Of a file's directory, only the number is needed.
	if in.ino == k.change.Child {
		k.change.Gone = in.ino
	}
}
