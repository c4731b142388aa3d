package mimei

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// Properties of versions: what MiMei calls them, and the digest of the references
// that belong to them. So content and references are one version at one moment.
const (
	propVer  = "mimei.ver"
	propRefs = "mimei.refs"
	propID   = "mimei.id" // the same in all clusters that have the version
)

// history is the versions of a medium under the numbers of MiMei, which has no
// gaps after restores.
type history struct {
	State
	r *record
}

func (s *Service) history(ctx context.Context, r *record) (history, error) {
	st, err := s.backend.State(asServer(ctx), r.name()) // references need the versions of any medium (G1)
	return history{st, r}, err
}

// label is what MiMei calls a version: its number, or, of one that was made by
// another door, that door's with a "v" before it.
func label(v Version) string {
	if v.Props[propVer] != "" {
		return v.Props[propVer]
	}
	return "v" + strconv.FormatUint(v.Number, 10)
}

// last returns the newest version, nil if there is none.
func (h history) last() *Version {
	if len(h.Versions) == 0 {
		return nil
	}
	return &h.Versions[len(h.Versions)-1]
}

// find finds a version by what MiMei calls it. ErrVersion.
func (h history) find(ver string) (*Version, error) {
	for i := range h.Versions {
		v := &h.Versions[i]
		if ver == "release" && v.Number == h.Release || label(*v) == ver {
			return v, nil
		}
	}
	if v := h.last(); v != nil && (ver == "last" || ver == "") {
		return v, nil
	}
	return nil, fail(mimei.ErrVersion, "medium %s has no version %q", h.r.Mid, shorten(ver))
}

// version finds a version of a medium.
func (s *Service) version(ctx context.Context, r *record, ver string) (*Version, error) {
	h, err := s.history(ctx, r)
	if err != nil {
		return nil, err
	}
	return h.find(ver)
}

// versionNumber returns the number of a version, or 0 for "cur" and "".
func (s *Service) versionNumber(ctx context.Context, r *record, ver string) (uint64, error) {
	if ver == "" || ver == "cur" {
		return 0, nil
	}
	v, err := s.version(ctx, r, ver)
	if err != nil {
		return 0, err
	}
	return v.Number, nil
}

// next is the number that the next version gets.
func (h history) next() int64 {
	n := h.r.Last
	for _, v := range h.Versions {
		if k, err := strconv.ParseInt(v.Props[propVer], 10, 64); err == nil {
			n = max(n, k)
		}
	}
	return n + 1
}

// turn is taken by who changes the versions of a medium.
type turn struct {
	taken chan struct{}
	users int // who have it or wait for it; guarded by Service.mu
}

// alone keeps others from changing the versions of a medium until done is called.
func (s *Service) alone(ctx context.Context, mid string) (done func(), err error) {
	s.mu.Lock()
	t := s.mu.turns[mid]
	if t == nil {
		t = &turn{taken: make(chan struct{}, 1)}
		s.mu.turns[mid] = t
	}
	t.users++
	s.mu.Unlock()
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if t.users--; t.users == 0 {
			delete(s.mu.turns, mid)
		}
	}
	select {
	case t.taken <- struct{}{}:
		return func() { <-t.taken; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, fmt.Errorf("wait for other changes of versions: %w", atoll.ErrTimeout)
	}
}

// revise opens the versions of a medium for a change. done ends it.
func (s *Service) revise(ctx context.Context, sid, mid string) (h history, done func(), err error) {
	_, r, err := s.medium(ctx, sid, mid, mimei.RightVersion)
	if err != nil {
		return h, nil, err
	}
	if done, err = s.alone(ctx, r.Mid); err != nil {
		return h, nil, err
	}
	if h, err = s.settle(ctx, r.Mid); err != nil {
		done()
	}
	return h, done, err
}

// MMBackup makes a version of what is committed, with the references, and returns
// its number. Options: delref=true takes the references from cur, rmlastver=true
// deletes the version before unless it is released or referred to, ifchanged=true
// makes none when nothing has changed.
func (c calls) MMBackup(ctx context.Context, sid, mid, memo string, opt ...string) (string, error) {
	for _, o := range opt {
		if !slices.Contains([]string{"", "delref=true", "delref=false", "rmlastver=true", "rmlastver=false", "ifchanged=true", "ifchanged=false"}, o) {
			return "", fail(mimei.ErrArg, "option %q: want delref=true, rmlastver=true or ifchanged=true", shorten(o))
		}
	}
	if len(memo) > maxMemo {
		return "", fail(mimei.ErrTooLarge, "the memo may have %d bytes", maxMemo)
	}
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil {
		return "", err
	}
	defer done()
	old := h.last()
	if old != nil && slices.Contains(opt, "ifchanged=true") {
		same, err := c.s.unchanged(ctx, h, *old)
		if err != nil {
			return "", err
		}
		if same {
			return label(*old), nil
		}
	}
	v, err := c.s.backup(ctx, h, memo, slices.Contains(opt, "delref=true"))
	if err != nil {
		return "", err
	}
	if old != nil && old.Number != h.Release && slices.Contains(opt, "rmlastver=true") {
		done, err := c.s.unneeded(ctx, h.r, []Version{*old})
		if err == nil {
			defer done()
			err = c.s.drop(ctx, h.r, old.Number)
		}
		if err != nil && !errors.Is(err, mimei.ErrReferenced) {
			return "", err
		}
	}
	return label(v), nil
}

const maxMemo = 4096

// backup makes a version.
func (s *Service) backup(ctx context.Context, h history, memo string, clearRefs bool) (Version, error) {
	return s.take(ctx, h, memo, h.next(), newID(), clearRefs)
}

// take makes a version with this number and id.
func (s *Service) take(ctx context.Context, h history, memo string, number int64, id string, clearRefs bool) (Version, error) {
	refid, err := s.freezeRefs(ctx, h.r.Mid)
	if err != nil {
		return Version{}, err
	}
	v := Version{Props: map[string]string{propVer: strconv.FormatInt(number, 10), propRefs: refid, propID: id}}
	if v.Number, err = s.backend.Backup(s.delegate(ctx, h.r), h.r.name(), memo, v.Props); err != nil {
		return Version{}, err
	}
	_, err = s.change(ctx, h.r.Mid, func(tx *db.Tx, r *record) error {
		r.Last, r.Parent, r.Importing = max(r.Last, number), v.Number, false
		if clearRefs {
			tx.Del(db.Hash, keyRefs(r.Mid))
		}
		return bind(tx, r.Mid, v.Number, refid)
	})
	return v, err
}

// MMRelease makes a version the released one, and returns its number. With ver
// "cur" it makes one first.
func (c calls) MMRelease(ctx context.Context, sid, mid, ver string) (string, error) {
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil {
		return "", err
	}
	defer done()
	var v Version
	if ver == "cur" {
		v, err = c.s.backup(ctx, h, "", false)
	} else if found, ferr := h.find(ver); ferr == nil {
		v = *found
	} else {
		err = ferr
	}
	if err != nil {
		return "", err
	}
	return label(v), c.s.backend.Release(c.s.delegate(ctx, h.r), h.r.name(), v.Number)
}

// MMRestore makes cur what it was at a version, references included. Option:
// backup=true makes a version of cur before.
func (c calls) MMRestore(ctx context.Context, sid, mid, ver string, opt ...string) error {
	for _, o := range opt {
		if o != "" && o != "backup=true" && o != "backup=false" {
			return fail(mimei.ErrArg, "option %q: want backup=true", shorten(o))
		}
	}
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil || ver == "cur" {
		if err == nil {
			done()
		}
		return err
	}
	defer done()
	v, err := h.find(ver)
	if err != nil {
		return err
	}
	if slices.Contains(opt, "backup=true") {
		if _, err := c.s.backup(ctx, h, "before the restore of "+label(*v), false); err != nil {
			return err
		}
	}
	if err := c.s.restore(ctx, h.r.Mid, v.Number); err != nil || !h.r.Importing {
		return err
	}
	return c.s.whole(ctx, h.r.Mid)
}

// restore makes a version the present state. That it is under way is written down
// first: when we crash in between, the references of both states are kept.
func (s *Service) restore(ctx context.Context, mid string, number uint64) error {
	r, err := s.change(ctx, mid, func(_ *db.Tx, r *record) error {
		r.Restoring = number
		return nil
	})
	if err != nil {
		return err
	}
	if err := s.backend.Restore(s.delegate(ctx, r), r.name(), number); err != nil {
		return err
	}
	_, err = s.change(ctx, mid, func(tx *db.Tx, r *record) error {
		r.Restoring, r.Parent = 0, number
		return thawRefs(tx, mid, number)
	})
	return err
}

// MMDelVers deletes versions and returns how many there were; "cur" takes back
// what has changed since the last. A released version is not deleted, nor one that
// is referred to by its number unless "force=true" is among them, nor are the others then.
func (c calls) MMDelVers(ctx context.Context, sid, mid string, vers ...string) (int64, error) {
	if len(vers) == 0 {
		return 0, fail(mimei.ErrArg, "name the versions; MMDelete deletes the medium")
	}
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil {
		return 0, err
	}
	defer done()
	var drop []Version
	undo := false
	for _, ver := range vers {
		if ver == "cur" {
			undo = true
			continue
		}
		v, err := h.find(ver)
		if err != nil || ver == "" || slices.ContainsFunc(drop, func(d Version) bool { return d.Number == v.Number }) {
			continue
		}
		if v.Number == h.Release {
			return 0, fail(mimei.ErrReleased, "version %s is released; release another first", label(*v))
		}
		drop = append(drop, *v)
	}
	if !slices.Contains(vers, "force=true") {
		done, err := c.s.unneeded(ctx, h.r, drop)
		if err != nil {
			return 0, err
		}
		defer done()
	}
	if undo {
		if err := c.s.discard(ctx, h); err != nil {
			return 0, err
		}
	}
	// Numbers are never used again, also when the highest goes.
	if _, err := c.s.change(ctx, h.r.Mid, func(_ *db.Tx, r *record) error { r.Last = h.next() - 1; return nil }); err != nil {
		return 0, err
	}
	for i, v := range drop {
		if err := c.s.drop(ctx, h.r, v.Number); err != nil {
			return int64(i), err
		}
	}
	return int64(len(drop)), nil
}

// unneeded fails with ErrReferenced if a medium refers to one of some versions. Else none
// begins to until done is called.
func (s *Service) unneeded(ctx context.Context, r *record, vers []Version) (done func(), err error) {
	if err := s.dropping.Acquire(ctx, 1); err != nil {
		return nil, fmt.Errorf("wait for references to versions: %w", atoll.ErrTimeout)
	}
	done = func() { s.dropping.Release(1) }
	for _, v := range vers {
		who, err := s.referrer(ctx, r.Mid+":"+label(v))
		if err == nil && who != "" {
			err = fail(mimei.ErrReferenced, "medium %s refers to version %s; force=true deletes it all the same", who, label(v))
		}
		if err != nil {
			done()
			return nil, err
		}
	}
	return done, nil
}

// drop deletes a version, then what its references held.
func (s *Service) drop(ctx context.Context, r *record, number uint64) error {
	if err := s.backend.DeleteVersion(s.delegate(ctx, r), r.name(), number); err != nil {
		return err
	}
	return s.note(ctx, func(tx *db.Tx) error {
		_, err := tx.HDel(keyVers(r.Mid), keyNumber(number))
		return err
	})
}

// discard makes cur the last version, or empty.
func (s *Service) discard(ctx context.Context, h history) (err error) {
	if v := h.last(); v != nil {
		err = s.restore(ctx, h.r.Mid, v.Number)
	} else {
		err = s.clear(ctx, h.r)
	}
	if err != nil {
		return err
	}
	return s.whole(ctx, h.r.Mid)
}

// clear makes cur empty.
func (s *Service) clear(ctx context.Context, r *record) error {
	v, err := s.visitRecord(ctx, r, 0)
	if err != nil {
		return err
	}
	defer v.Leave()
	if v.DB != nil {
		_, err = v.DB.Clear(ctx)
	} else if v.Files == nil {
		_, err = v.far.call(ctx, "Flush", nil)
	} else {
		err = tree{v.Files}.clear(ctx, r.Type == mimei.File)
	}
	if err != nil {
		return err
	}
	return s.note(ctx, func(tx *db.Tx) error { tx.Del(db.Hash, keyRefs(r.Mid)); return nil })
}

// unchanged reports whether cur and its references are what they were at a version.
func (s *Service) unchanged(ctx context.Context, h history, v Version) (bool, error) {
	refid, err := s.freezeRefs(ctx, h.r.Mid)
	if err != nil || refid != v.Props[propRefs] {
		return false, err
	}
	same := true
	err = s.compare(ctx, h.r, v.Number, 0, func(mimei.Change) bool { same = false; return false })
	return same, err
}

// compare calls fn for what differs between two versions, 0 for cur, until it
// returns false.
func (s *Service) compare(ctx context.Context, r *record, from, to uint64, fn func(mimei.Change) bool) error {
	if from == to {
		return nil
	}
	if from == 0 { // the other way round, as cur may be open elsewhere
		return s.compare(ctx, r, to, 0, func(c mimei.Change) bool {
			c.Old, c.New = c.New, c.Old
			return fn(c)
		})
	}
	a, err := s.visitRecord(ctx, r, from)
	if err != nil {
		return err
	}
	defer a.Leave()
	b, err := s.visitRecord(ctx, r, to)
	if err != nil {
		return err
	}
	defer b.Leave()
	return s.differ(ctx, r.name(), from, a, b, fn)
}

// differ is compare for what is open: version from of a medium as a, and b.
func (s *Service) differ(ctx context.Context, name string, from uint64, a, b *Visit, fn func(mimei.Change) bool) error {
	if far := b.far; far != nil && b.Files == nil {
		answer, err := far.ask(ctx, question{Op: opDiff, Name: name, To: from})
		for _, c := range answer.Changes {
			if !fn(c) {
				break
			}
		}
		return err
	}
	if a.Files != nil {
		return (&trees{a: tree{a.Files}, b: tree{b.Files}, fn: fn, dirs: true}).compare(ctx, "", rootIno, rootIno)
	}
	return db.Diff(ctx, a.DB, b.DB, func(c db.Change) bool {
		kind := c.New
		if kind == db.None {
			kind = c.Old
		}
		return fn(mimei.Change{Type: kind.String(), Name: string(c.Name), Old: c.Old != db.None, New: c.New != db.None})
	})
}

// maxChanges bounds what MMDiff lists.
const maxChanges = 1_000_000

// MMDiff lists the keys that differ between two versions; "cur" is one, too.
func (c calls) MMDiff(ctx context.Context, sid, mid, v1, v2 string) ([]mimei.Change, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightRead)
	if err != nil {
		return nil, err
	}
	h, err := c.s.history(ctx, r)
	if err != nil {
		return nil, err
	}
	var numbers [2]uint64
	for i, ver := range []string{v1, v2} {
		if ver == "cur" {
			continue
		}
		v, err := h.find(ver)
		if err != nil {
			return nil, err
		}
		numbers[i] = v.Number
	}
	out := []mimei.Change{}
	err = c.s.compare(ctx, r, numbers[0], numbers[1], func(x mimei.Change) bool {
		out = append(out, x)
		return len(out) <= maxChanges
	})
	if len(out) > maxChanges {
		return nil, fail(mimei.ErrTooLarge, "more than %d keys differ", maxChanges)
	}
	return out, err
}

// MMClone makes a medium of the caller's that begins as a version of another, with
// the same appid and ext, and returns its mid.
func (c calls) MMClone(ctx context.Context, sid, mid, ver, mark string) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	_, from, err := c.s.mediumToPassOn(ctx, sid, mid)
	if err != nil {
		return "", err
	}
	v, err := c.s.version(ctx, from, ver)
	if err != nil {
		return "", err
	}
	r := &record{
		Mid: midOf(x.uid, from.App, from.Ext, mark), Author: x.uid, Owner: x.name, App: from.App, Ext: from.Ext, Mark: mark,
		Type: from.Type, Right: newRight(0), Created: time.Now().UTC(),
	}
	if _, err := c.s.record(ctx, r.Mid); err == nil {
		return "", fail(mimei.ErrExist, "medium %s is there; choose another mark", r.Mid)
	}
	if err := c.s.mayCreate(ctx, x); err != nil {
		return "", err
	}
	return r.Mid, c.s.create(ctx, r, func(m Medium) error {
		// The references first: they must be there before what needs them.
		err := c.s.note(ctx, func(tx *db.Tx) error {
			refs, err := boundRefs(tx, from.Mid, v.Number)
			if err != nil {
				return err
			}
			return writeRefs(tx, keyRefs(r.Mid), refs)
		})
		if err != nil {
			return err
		}
		err = c.s.backend.Clone(c.s.delegate(ctx, from), from.name(), v.Number, m)
		if errors.Is(err, atoll.ErrExist) { // of a try that we crashed in
			if err = c.s.backend.Remove(ctx, m.Name); err == nil {
				err = c.s.backend.Clone(c.s.delegate(ctx, from), from.name(), v.Number, m)
			}
		}
		return err
	})
}
