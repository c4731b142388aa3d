package fs

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scene is a small tree whose index a test damages: d with the files a and b and the empty
// directory e.
type scene struct {
	*batch
	t          *testing.T
	f          *FS
	d, e, a, b uint64
}

// edit changes the record of an inode, and nothing else.
func (s *scene) edit(ino uint64, fn func(*record)) {
	k := key1(keyInode, ino)
	v, err := s.ix.get(k.one())
	no(s.t, err)
	r, err := decodeRecord(v)
	no(s.t, err)
	fn(&r)
	s.set(k.one(), r.append(nil))
}

// extent returns where a file is.
func (s *scene) extent(ino uint64) (e extent) {
	s.edit(ino, func(r *record) {
		list, err := decodeExtents(r.tail, 0)
		no(s.t, err)
		e = list[0]
	})
	return e
}

func (s *scene) put(k key, v []byte) { s.set(k.two(), v) }
func (s *scene) unname(dir uint64, name string) {
	k := key2(keyEntry, dir, cookieOf(name))
	s.delete(k.two())
}

func (s *scene) name(dir uint64, name string, ino uint64, mode uint32) {
	s.put(key2(keyEntry, dir, cookieOf(name)), appendEntry(nil, entry{ino: ino, kind: uint8(mode >> 12), name: name}))
}

func (s *scene) total(id uint64) {
	k := key1(keyTally, id)
	s.note(s.batch.b.Merge(k.one(), tally{all: Usage{Size: 1}}.append(nil), nil))
}

// damages are what may be wrong with an index, and what Check is to say of it.
var damages = []struct {
	name, want string
	do         func(s *scene)
}{
	{"dangling entry", "which does not exist", func(s *scene) { s.name(s.d, "a", 99, modeReg) }},
	{"entry in a file", "which is not a directory", func(s *scene) { s.name(s.a, "x", s.b, modeReg) }},
	{"entry of another type", "has type", func(s *scene) { s.name(s.d, "a", s.a, modeLink) }},
	{"file without a name", "names", func(s *scene) { s.unname(s.d, "a") }},
	{"links of a file", "names", func(s *scene) { s.edit(s.a, func(r *record) { r.nlink++ }) }},
	{"links of a directory", "links", func(s *scene) { s.edit(s.d, func(r *record) { r.nlink++ }) }},
	{"entries", "entries", func(s *scene) { s.edit(s.d, func(r *record) { r.entries++ }) }},
	{"parent", "is in", func(s *scene) { s.edit(s.e, func(r *record) { r.parent = Root }) }},
	{"ring of directories", "cannot be reached", func(s *scene) {
		s.unname(Root, "d")
		s.name(s.e, "d", s.d, modeDir)
		s.edit(s.e, func(r *record) { r.nlink, r.entries = 3, 1 })
		s.edit(s.d, func(r *record) { r.parent = s.e })
	}},
	{"orphan with a name", "is to be deleted", func(s *scene) { k := key1(keyOrphan, s.a); s.set(k.one(), nil) }},
	{"places of names", "names in directory", func(s *scene) { s.put(key2(keyNames, s.a, s.e), count(1)) }},
	{"places of names missing", "does not know", func(s *scene) { s.edit(s.a, func(r *record) { r.flags |= flagLinked }) }},
	{"attribute", "which has none", func(s *scene) { s.set(attrKey(s.a, "user.x"), nil) }},
	{"pages", "pages and has", func(s *scene) { s.edit(s.a, func(r *record) { r.pages++ }) }},
	{"size", "behind its end", func(s *scene) { s.edit(s.a, func(r *record) { r.size = 1 }) }},
	{"extents of nobody", "extents of inode", func(s *scene) { s.put(key2(keyExtents, 99, 0), appendExtents(nil, []extent{s.extent(s.a)}, 0)) }},
	{"extents overlap", "several users", func(s *scene) {
		s.edit(s.b, func(r *record) { r.tail = appendExtents(nil, []extent{s.extent(s.a)}, 0) })
	}},
	{"extent is free", "two users", func(s *scene) { s.f.room.put(s.batch, keyFree, run{s.extent(s.a).at + 1, 1}) }},
	{"pages lost", "no user", func(s *scene) { s.edit(s.a, func(r *record) { r.pages, r.tail = 0, nil }) }},
	{"totals of a directory", "below it", func(s *scene) { s.total(s.d) }},
	{"totals of an empty one", "below it", func(s *scene) { s.total(s.e) }},
	{"totals of a user", "user 0", func(s *scene) { s.total(OfUser(0)) }},
}

// Check finds each kind of damage, and says what it is.
func TestCheckFindsDamage(t *testing.T) {
	tiertest.Standard(t)
	for _, d := range damages {
		t.Run(d.name, func(t *testing.T) {
			u := fresh(t, Options{WriteDelay: time.Hour})
			s := &scene{t: t, f: u.f, d: made(t, u, Root, "d", modeDir, 0)}
			s.e = made(t, u, s.d, "e", modeDir, 0)
			s.a, s.b = made(t, u, s.d, "a", modeReg, 3*pageSize), made(t, u, s.d, "b", modeReg, 3*pageSize)
			no(t, u.f.Sync(t.Context()))
			no(t, u.f.Check(t.Context()))
			s.batch = u.f.index.batch()
			d.do(s)
			no(t, s.commit())
			if err := u.f.Check(t.Context()); !errors.Is(err, atoll.ErrCorrupt) || !strings.Contains(err.Error(), d.want) {
				t.Errorf("found %v, want %q", err, d.want)
			}
			u.f.Abort()
		})
	}
}
