package mimei

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/db"
	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// MMImport takes in what MMExport has written in another cluster, from the temporary file
// of a handle, and returns the medium and its new version. The medium keeps its mid; who
// brings it may administer the copy. Cur must be as the last version left it: it becomes
// the new one. When that fails, cur and the versions are what they were.
func (c calls) MMImport(ctx context.Context, fsid string) (*mimei.Imported, error) {
	return c.bring(ctx, fsid, "")
}

// bring is MMImport of one medium, or with mid "" of any.
func (c calls) bring(ctx context.Context, fsid, mid string) (*mimei.Imported, error) {
	x, err := c.s.known(fsid)
	if err != nil {
		return nil, err
	}
	h, t, ino, err := c.s.file(ctx, fsid, false)
	if err != nil {
		return nil, err
	}
	r, err := h.reader(ctx, t, ino)
	if err != nil {
		return nil, err
	}
	read := func() *items { return readItems(bufio.NewReaderSize(&seeker{reader: r}, copyPiece)) }
	signed := read()
	head, err := signed.verify(ctx)
	if err != nil {
		return nil, err
	}
	if mid != "" && head.Mid != mid {
		return nil, fail(mimei.ErrIntegrity, "the export is of medium %s, not of %s", head.Mid, shorten(mid))
	}
	if err := c.s.receive(ctx, x, head); err != nil {
		return nil, err
	}
	done, err := c.s.alone(ctx, head.Mid)
	if err != nil {
		return nil, err
	}
	defer done()
	out := &mimei.Imported{Mid: head.Mid, Ver: head.Ver}
	m := importer{s: c.s, x: x, head: head, items: read(), signed: signed.statement()}
	return out, m.run(ctx)
}

// receive makes the medium of an import if it is not there, and checks the rights on it.
func (s *Service) receive(ctx context.Context, x *session, head *heading) error {
	if head.Type < mimei.File || head.Type > mimei.FileSystem {
		return fail(mimei.ErrUnsupported, "the export is of type %d", head.Type)
	}
	here, err := s.backend.Cluster(ctx)
	if err != nil {
		return err
	}
	if head.Cluster == here.ID && head.Author != x.uid && !x.admin { // who might want it to be another's
		return fail(mimei.ErrRight, "medium %s belongs to a user of this cluster, who has to bring it back", head.Mid)
	}
	r := &record{
		Mid: head.Mid, Author: head.Author, Owner: x.name, App: head.App, Ext: head.Ext, Mark: head.Mark, Type: head.Type,
		Right: newRight(0), Created: head.Created, Members: map[string]uint64{x.uid: allRights},
	}
	err = s.create(ctx, r, func(m Medium) error {
		if err := s.mayCreate(ctx, x); err != nil {
			return err
		}
		m.Split = !head.Unified
		return s.backend.Create(ctx, m)
	})
	if err == nil {
		err = s.mayImport(ctx, x, r.Mid)
	}
	return err
}

// mayImport fails unless a session may import into a medium that is here.
func (s *Service) mayImport(ctx context.Context, x *session, mid string) error {
	_, err := s.entitled(ctx, x, mid, mimei.RightWrite|mimei.RightVersion)
	return err
}

// whole notes that cur is no part of an import any more.
func (s *Service) whole(ctx context.Context, mid string) error {
	_, err := s.change(ctx, mid, func(_ *db.Tx, r *record) error { r.Importing = false; return nil })
	return err
}

// importer brings a medium from one version to another.
type importer struct {
	s     *Service
	x     *session
	head  *heading
	items *items
	// signed is the statement that was verified. The file may have been changed since.
	signed []byte

	v     *Visit // cur
	batch []*item
	size  int // of batch
	file  *incoming
	// leaveMac leaves the file system of Mac files when file is one.
	leaveMac func()
}

// incoming is a file whose data come.
type incoming struct {
	item
	t    tree
	ino  uint64
	dir  uint64
	name string // that it has until it is complete; "" of Mac files
}

// run takes in the items. The caller is alone with the medium's versions.
func (m *importer) run(ctx context.Context) error {
	mid := m.head.Mid
	h, err := m.s.settle(ctx, mid)
	if err != nil {
		return err
	}
	if v, err := h.find(m.head.Ver); err == nil {
		if v.Props[propID] != m.head.ID {
			return fail(mimei.ErrConflict, "version %s of medium %s is here with other contents: both clusters have changed it", m.head.Ver, mid)
		}
		if h.r.Importing { // we crashed
			return m.s.unlock(ctx, mid)
		}
		return nil // it is here
	}
	number, err := strconv.ParseInt(m.head.Ver, 10, 64)
	if err != nil || number <= 0 {
		return fail(mimei.ErrArg, "the export is of version %q; want a number", shorten(m.head.Ver))
	}
	var base *Version
	if m.head.Base != "" {
		if base, err = h.find(m.head.Base); err != nil || base.Props[propID] != m.head.BaseID {
			return fail(mimei.ErrVersion, "the export continues version %s, which is not here; export all of it, or from a version that both have", m.head.Base)
		}
	}
	if err := m.untouched(ctx, h); err != nil { // before mounts are interrupted in vain
		return err
	}
	if err = m.s.lock(ctx, h.r); err == nil {
		err = m.replace(ctx, h, base, number)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	if uerr := m.s.unlock(ctx, mid); uerr != nil {
		return errors.Join(err, fmt.Errorf("unlock cur: %w", uerr))
	}
	return err
}

// replace makes cur, which is locked, the imported version.
func (m *importer) replace(ctx context.Context, h history, base *Version, number int64) error {
	if err := m.untouched(ctx, h); err != nil { // a client may have written until the lock was set
		return err
	}
	// From here on cur has nothing of its own, and may be discarded after a crash.
	if _, err := m.s.change(ctx, h.r.Mid, func(_ *db.Tx, r *record) error { r.Importing = true; return nil }); err != nil {
		return err
	}
	if err := m.fill(ctx, h, base); err != nil {
		return err
	}
	return m.keep(ctx, number)
}

// untouched fails when cur has what no version has, unless an import left it there.
func (m *importer) untouched(ctx context.Context, h history) error {
	if h.r.Importing {
		return nil
	}
	same := false
	if v := h.last(); v != nil {
		var err error
		if same, err = m.s.unchanged(ctx, h, *v); err != nil {
			return err
		}
	} else {
		v, err := m.s.visitRecord(ctx, h.r, 0)
		if err != nil {
			return err
		}
		defer v.Leave()
		if same, err = v.empty(ctx); err != nil {
			return err
		}
	}
	if !same {
		return fail(mimei.ErrConflict, `cur of medium %s has local changes; MMBackup keeps them, MMDelVers "cur" discards them`, h.r.Mid)
	}
	return nil
}

// empty reports whether nothing was put in yet.
func (v *Visit) empty(ctx context.Context) (bool, error) {
	switch {
	case v.Files != nil:
		all, err := tree{v.Files}.entries(rootIno)
		for name, a := range all {
			if "/"+name != contentName || a.Size > 0 {
				return false, err
			}
		}
		return true, err
	case v.far != nil:
		n, err := v.far.call(ctx, "DBSize", nil)
		return n == int64(0), err
	}
	n := int64(0)
	err := v.DB.View(ctx, func(tx *db.Tx) error { n = tx.Keys(db.None); return nil })
	return n == 0, err
}

// fill makes cur what the stream says.
func (m *importer) fill(ctx context.Context, h history, base *Version) (err error) {
	if base != nil {
		err = m.s.restore(ctx, h.r.Mid, base.Number)
	} else {
		err = m.s.clear(ctx, h.r)
	}
	if err != nil {
		return err
	}
	if m.v, err = m.s.visitRecord(ctx, h.r, 0); err != nil {
		return err
	}
	defer m.v.Leave()
	defer func() { err = errors.Join(err, m.drop(ctx)) }()
	for {
		i, err := m.items.next()
		if err == io.EOF {
			err = fail(mimei.ErrIntegrity, "the export was cut short while it was read")
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		if i.Op != opData {
			if err := m.complete(ctx); err != nil {
				return err
			}
		}
		if err := m.take(ctx, i); err != nil {
			return err
		}
		if i.Op == opEnd {
			break
		}
	}
	if m.v.Files != nil {
		return tree{m.v.Files}.durable(ctx)
	}
	return nil
}

// take does what an item says.
func (m *importer) take(ctx context.Context, i *item) error {
	database := m.v.Files == nil
	switch i.Op {
	case opHead:
		return nil
	case opEnd:
		if !bytes.Equal(m.items.statement(), m.signed) {
			return fail(mimei.ErrIntegrity, "the export was changed while it was read")
		}
		return m.load(ctx)
	case opKey, opMore, opDel, opTimes:
		if !database {
			break
		}
		m.batch = append(m.batch, i)
		if m.size += len(i.data) + len(i.Name); m.size < copyPiece && len(m.batch) < 1000 {
			return nil
		}
		return m.load(ctx)
	case opMac:
		return m.beginMac(ctx, i)
	case opData:
		if m.file == nil || i.Off < 0 || i.Off+int64(len(i.data)) > m.file.Size {
			return fail(mimei.ErrIntegrity, "data of no file")
		}
		return m.file.t.Write(ctx, m.file.ino, i.data, i.Off, false)
	case opDir, opFile, opLink, opRemove:
		if !database {
			return m.node(ctx, i)
		}
	}
	return fail(mimei.ErrIntegrity, "item %q in an export of type %d", shorten(i.Op), m.head.Type)
}

// load brings the keys that have gathered into the database.
func (m *importer) load(ctx context.Context) error {
	if len(m.batch) == 0 {
		return nil
	}
	err := m.v.load(ctx, m.batch)
	m.batch, m.size = nil, 0
	return err
}

func (v *Visit) load(ctx context.Context, batch []*item) error {
	if v.far == nil {
		size := 0
		for _, i := range batch {
			size += len(i.Name) + len(i.data)
		}
		if err := v.DB.Admit(ctx, int64(size)); err != nil {
			return err
		}
		return v.DB.Update(ctx, func(tx *db.Tx) error {
			for _, i := range batch {
				if err := loadKey(tx, v.DB.Split(), i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	var text []byte
	var err error
	for _, i := range batch {
		if text, err = appendItem(text, i); err != nil {
			return err
		}
	}
	_, err = v.far.ask(ctx, question{Op: opLoad, Data: text})
	return err
}

// loadKey does what an item says of a key. What it has comes from outside.
func loadKey(tx *db.Tx, split bool, i *item) error {
	if i.Op == opTimes {
		return loadFieldTimes(tx, i)
	}
	if i.Kind < db.String || i.Kind > db.ZSet || len(i.Name) > maxKey {
		return fail(mimei.ErrIntegrity, "a key of %d bytes and type %d", len(i.Name), i.Kind)
	}
	list, err := unpacked(i.data)
	if err != nil {
		return err
	}
	if i.Op != opMore {
		kind := i.Kind
		if !split {
			kind = db.None
		}
		tx.Del(kind, i.Name)
	}
	if i.Op == opDel {
		return nil
	}
	if err := loadElements(tx, split, i, list); err != nil {
		return err
	}
	if i.Expire != 0 {
		tx.Expire(i.Kind, i.Name, i.Expire)
	}
	return nil
}

func loadElements(tx *db.Tx, split bool, i *item, list [][]byte) error {
	pairs := i.Kind == db.Hash || i.Kind == db.ZSet
	if pairs && len(list)%2 != 0 || i.Kind == db.String && len(list) != 1 {
		return fail(mimei.ErrIntegrity, "key %q has %d parts", shorten(string(i.Name)), len(list))
	}
	for n := 0; n < len(list); n++ {
		name := list[n]
		if pairs {
			n++
		}
		v := db.Value(list[n])
		if i.Kind < db.Set { // sets and sorted sets have no values
			if err := checkValue(v); err != nil {
				return err
			}
		}
		if i.Kind > db.List && len(name) > maxKey {
			return fail(mimei.ErrIntegrity, "a name of %d bytes in %q", len(name), shorten(string(i.Name)))
		}
		var err error
		switch i.Kind {
		case db.String:
			tx.Set(i.Name, v, false)
		case db.List:
			_, err = tx.Push(i.Name, false, v)
		case db.Hash:
			_, err = tx.HSet(i.Name, name, v)
		case db.Set:
			_, err = tx.SAdd(i.Name, name)
		case db.ZSet:
			var score db.Score
			if score, err = scoreOf(v, split); err == nil {
				_, err = tx.ZPut(i.Name, name, score, 0)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func checkValue(v db.Value) error {
	if len(v) == 0 || v.Tag() > db.Object {
		return fail(mimei.ErrIntegrity, "a value without a type")
	}
	if _, err := v.Any(); err != nil {
		return fail(mimei.ErrIntegrity, "a value that is not of its type: %v", err)
	}
	return nil
}

func scoreOf(b []byte, split bool) (db.Score, error) {
	if len(b) != 8 {
		return 0, fail(mimei.ErrIntegrity, "a score of %d bytes", len(b))
	}
	s := db.Score(binary.BigEndian.Uint64(b))
	if !split && math.IsNaN(s.Float()) {
		return 0, fail(mimei.ErrIntegrity, "a score that is not a number")
	}
	return s, nil
}

// beginMac begins a Mac file.
func (m *importer) beginMac(ctx context.Context, i *item) error {
	v, err := m.s.openFiles(ctx)
	if err != nil {
		return err
	}
	f := &incoming{item: *i, t: tree{v.Files}}
	room, err := m.s.room(ctx, m.x, f.t)
	if err == nil {
		err = fits(i.Size, room)
	}
	var a files.Attr
	if err == nil {
		a, err = v.Files.Temp(rootIno, files.Make{Mode: unix.S_IFREG | 0o600, UID: m.x.number()})
	}
	if err != nil {
		v.Leave()
		return err
	}
	f.ino = a.Ino
	m.file = f
	m.leaveMac = v.Leave
	return nil
}

// node makes or removes what is at a path.
func (m *importer) node(ctx context.Context, i *item) error {
	t := tree{m.v.Files}
	dir, name, err := t.parent(i.Path)
	if err != nil {
		return err
	}
	if i.Op == opRemove {
		return t.removeAll(ctx, dir.Ino, name)
	}
	mode := map[string]uint32{opDir: unix.S_IFDIR, opFile: unix.S_IFREG, opLink: unix.S_IFLNK}[i.Op] | i.Mode&0o7777
	mode &^= unix.S_ISUID | unix.S_ISGID // it is root's here
	if i.Op != opFile {
		_, err := t.Make(dir.Ino, name, files.Make{Mode: mode, Target: i.Target})
		return err
	}
	f := &incoming{item: *i, t: t, dir: dir.Ino, name: unused()}
	a, err := t.Make(dir.Ino, f.name, files.Make{Mode: mode})
	if err != nil {
		return err
	}
	f.ino = a.Ino
	m.file = f
	for attr, v := range i.Attrs {
		if attr != attrMime && attr != attrType {
			return fail(mimei.ErrIntegrity, "attribute %q", shorten(attr))
		}
		if err := t.SetXattr(f.ino, attr, v, 0); err != nil {
			return err
		}
	}
	return nil
}

// complete gives the file whose data have come its name.
func (m *importer) complete(ctx context.Context) error {
	f := m.file
	if f == nil {
		return nil
	}
	set := files.Set{Fields: files.SetSize | files.SetMtime, Size: f.Size, Mtime: f.Mtime}
	if f.Op == opMac {
		set.Fields = files.SetSize
	}
	if _, err := f.t.SetAttr(ctx, f.ino, set); err != nil {
		return err
	}
	if f.Op == opMac {
		if err := m.keepMac(ctx, f); err != nil {
			return err
		}
		return m.drop(ctx)
	}
	if err := f.t.Fsync(ctx, f.ino); err != nil {
		return err
	}
	if err := f.t.Rename(f.dir, f.name, f.dir, path.Base(f.Path), 0); err != nil {
		return err
	}
	m.file = nil
	return nil
}

// keepMac keeps a Mac file, if it is what its name says.
func (m *importer) keepMac(ctx context.Context, f *incoming) error {
	sums, err := f.t.sums(ctx, f.ino, f.Size, &pieces{})
	if err != nil {
		return err
	}
	if macidOf(f.Size, sums) != f.Path {
		return fail(mimei.ErrIntegrity, "file %s does not match its name", shorten(f.Path))
	}
	mac := &macFile{id: f.Path, size: f.Size, sums: sums}
	return m.s.keepMac(ctx, m.x, f.t, f.ino, mac, func(tx *db.Tx) error { // which keeps it until a version refers to it
		_, err := tx.HSet(keyRefs(m.head.Mid), []byte(f.Path), db.IntValue(1))
		return err
	})
}

// drop gives up a file that is not complete.
func (m *importer) drop(ctx context.Context) error {
	f := m.file
	m.file = nil
	switch {
	case f == nil:
		return nil
	case f.Op == opMac:
		f.t.Forget(f.ino, 1)
		m.leaveMac()
		return nil
	}
	return f.t.Unlink(f.dir, f.name)
}

// refs returns those references of the heading that count here. A reference lets who reads the
// medium read a Mac file, so that must have come with this version or with its base, which
// is what cur refers to by now. Other media must be here, for the session to read.
func (m *importer) refs(ctx context.Context) (map[string]int, error) {
	var cur map[string]int
	err := m.s.book(ctx, func(tx *db.Tx) (err error) {
		cur, err = readRefs(tx, keyRefs(m.head.Mid))
		return err
	})
	if err != nil {
		return nil, err
	}
	out := map[string]int{}
	for id, n := range m.head.Refs {
		counts := cur[id] > 0
		if mid, _, _ := strings.Cut(id, ":"); !counts && isDigest(mid) && len(id) <= maxPart { // names mean other media there
			_, err := m.s.allowed(ctx, m.x, mid, mimei.RightRead)
			if err != nil && !errors.Is(err, mimei.ErrNotExist) && !errors.Is(err, mimei.ErrRight) {
				return nil, err
			}
			counts = err == nil
		}
		if counts && n > 0 {
			out[id] = n
		}
	}
	return out, nil
}

// keep makes the version.
func (m *importer) keep(ctx context.Context, number int64) error {
	refs, err := m.refs(ctx)
	if err == nil {
		err = m.s.note(ctx, func(tx *db.Tx) error { return writeRefs(tx, keyRefs(m.head.Mid), refs) })
	}
	if err != nil {
		return err
	}
	h, err := m.s.settle(ctx, m.head.Mid)
	if err == nil {
		_, err = m.s.take(ctx, h, m.head.Memo, number, m.head.ID, false)
	}
	return err
}
