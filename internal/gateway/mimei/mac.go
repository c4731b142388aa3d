package mimei

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/medium/db"
	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// Mac files lie in one file system of the cluster, each under its macid in a
// directory named by the first two characters of that, so the same contents are
// there once. Behind the contents are the SHA-256 of each MiB of them; the macid is
// the digest of these and the size. So any part can be read and verified alone, and
// the list of sums is verified by the name. A file's owner is the CRC-32 of the uid
// of who brought it first.
//
//	contents | sum of MiB 0 | sum of MiB 1 | …
//	macid = digest(SHA-256("atoll mac 1\n" | size, 8 bytes, big-endian | sums))

const (
	filesName = home + ".files"
	macPiece  = 1 << 20
	macMagic  = "atoll mac 1\n"
	sumLen    = sha256.Size
	// macGrace is how long a file stays that nobody refers to.
	macGrace = 24 * time.Hour
	// maxGraceHours is as good as for ever, and fits a duration.
	maxGraceHours = 1 << 20
)

// macFile is an open Mac file.
type macFile struct {
	id   string
	size int64
	sums []byte
}

// contentSize returns how much of a stored file is contents.
func contentSize(stored int64) int64 {
	pieces := (stored + macPiece + sumLen - 1) / (macPiece + sumLen)
	return stored - pieces*sumLen
}

func macidOf(size int64, sums []byte) string {
	h := sha256.New()
	h.Write([]byte(macMagic))
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(size)))
	h.Write(sums)
	return digest(h.Sum(nil))
}

// piece reads one MiB, or what there is of it, and verifies it.
func (m *macFile) piece(ctx context.Context, t tree, ino uint64, i int64) ([]byte, error) {
	p := make([]byte, min(macPiece, m.size-i*macPiece))
	n, err := t.Read(ctx, ino, p, i*macPiece)
	if err != nil {
		return nil, err
	}
	if sum := sha256.Sum256(p); n != len(p) || !bytes.Equal(sum[:], m.sums[i*sumLen:][:sumLen]) {
		return nil, fmt.Errorf("MiB %d of Mac file %s is not what it was: %w", i, m.id, atoll.ErrCorrupt)
	}
	return p, nil
}

// openFiles opens the file system of Mac files, or makes it.
func (s *Service) openFiles(ctx context.Context) (*Visit, error) {
	v, err := s.visit(ctx, KindFS, filesName, 0)
	if errors.Is(err, atoll.ErrNotExist) {
		err = s.backend.Create(ctx, Medium{Name: filesName, Kind: KindFS, Description: "files that media of MiMei refer to; keep it"})
		if err == nil || errors.Is(err, atoll.ErrExist) {
			v, err = s.visit(ctx, KindFS, filesName, 0)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open the file system of Mac files: %w", err)
	}
	return v, nil
}

// macPath is where a Mac file lies.
func macPath(id string) string { return "/" + id[:2] + "/" + id }

// openMac finds a Mac file that the session may read, for a medium if mid is not
// empty, and verifies its sums. The caller leaves the visit.
func (s *Service) openMac(ctx context.Context, x *session, mid, id string) (v *Visit, m *macFile, ino uint64, err error) {
	missing := fail(mimei.ErrNotExist, "there is no file %q that you may read here", shorten(id))
	if !isDigest(id) {
		return nil, nil, 0, missing
	}
	may, err := s.mayReadMac(ctx, x, mid, id)
	if err == nil && !may {
		err = missing
	}
	if err != nil {
		return nil, nil, 0, err
	}
	if v, err = s.openFiles(ctx); err != nil {
		return nil, nil, 0, err
	}
	m, ino, err = tree{v.Files}.mac(ctx, id)
	if err != nil {
		v.Leave()
		if errors.Is(err, files.ErrNotExist) {
			err = missing
		}
		return nil, nil, 0, err
	}
	return v, m, ino, nil
}

// mac reads the sums of a Mac file and verifies them by its name.
func (t tree) mac(ctx context.Context, id string) (*macFile, uint64, error) {
	dir, err := t.Lookup(rootIno, id[:2])
	if err != nil {
		return nil, 0, err
	}
	a, err := t.Lookup(dir.Ino, id)
	if err != nil {
		return nil, 0, err
	}
	m := &macFile{id: id, size: contentSize(a.Size)}
	m.sums = make([]byte, a.Size-m.size)
	if _, err := t.Read(ctx, a.Ino, m.sums, m.size); err != nil {
		return nil, 0, err
	}
	if macidOf(m.size, m.sums) != id {
		return nil, 0, fmt.Errorf("the sums of Mac file %s are not what they were: %w", id, atoll.ErrCorrupt)
	}
	return m, a.Ino, nil
}

// keyUp has the users that made a Mac file.
func keyUp(id string) []byte { return []byte("up:" + id) }

// mayReadMac reports whether a session may read a Mac file: because the medium named
// refers to it, or, with none named, because its user made it, administers the
// cluster, or may read some medium that refers to it.
func (s *Service) mayReadMac(ctx context.Context, x *session, mid, id string) (may bool, err error) {
	var media []string
	if mid != "" {
		r, err := s.allowed(ctx, x, mid, mimei.RightRead)
		if err != nil {
			return false, err
		}
		media = []string{r.Mid}
	} else if x.admin {
		return true, nil
	} else {
		if media, err = s.listed(ctx, x, mimei.RightRead); err != nil {
			return false, err
		}
	}
	err = s.book(ctx, func(tx *db.Tx) error {
		if mid == "" && !x.guest {
			if may, err = tx.SHas(keyUp(id), []byte(x.uid)); may || err != nil {
				return err
			}
		}
		for _, mid := range media {
			if may, err = holds(tx, mid, id); may || err != nil {
				return err
			}
		}
		return nil
	})
	return may, err
}

// MFOpenTempFile makes an empty file of the session's own. It is gone with its
// handle, unless MFTemp2MacFile keeps it, and with its server.
func (c calls) MFOpenTempFile(ctx context.Context, sid string) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	return c.s.temporary(ctx, x)
}

// temporary makes a temporary file of a session, and returns its handle.
func (s *Service) temporary(ctx context.Context, x *session) (string, error) {
	h := &handle{session: x, file: &file{write: true}, seat: newSeat(s.openFiles)}
	v, err := h.seat.take(ctx)
	if err == nil {
		h.file.room, err = s.room(ctx, x, tree{v.Files})
	}
	if err != nil {
		h.seat.leave()
		return "", err
	}
	a, err := v.Files.Temp(rootIno, files.Make{Mode: unix.S_IFREG | 0o600, UID: x.number()})
	if err == nil {
		h.file.visit, h.file.ino = v, a.Ino
		return s.openHandle(ctx, h, nil)
	}
	h.seat.leave()
	return "", err
}

// MFTemp2MacFile keeps a temporary file for ever under the digest of its contents,
// which it returns, and ends its handle. With a mid, cur of that medium refers to it;
// else somebody has to within a day. After ErrUnavailable the handle may have ended, too.
func (c calls) MFTemp2MacFile(ctx context.Context, fsid, mid string) (string, error) {
	h, t, ino, err := c.s.file(ctx, fsid, true)
	if err != nil {
		return "", err
	}
	if h.file.path != "" {
		return "", fail(mimei.ErrArg, "the handle is of no temporary file")
	}
	thaw, err := h.freeze(t, ino)
	if err != nil {
		return "", err
	}
	defer thaw()
	var r *record
	if mid != "" {
		if _, r, err = c.s.medium(ctx, fsid, mid, mimei.RightWrite); errors.Is(err, mimei.ErrRight) {
			_, r, err = c.s.medium(ctx, fsid, mid, mimei.RightVersion)
		}
		if err != nil {
			return "", err
		}
	}
	a, err := t.Attr(ino)
	if err != nil {
		return "", err
	}
	sums, err := t.sums(ctx, ino, a.Size, &h.file.pieces)
	if err != nil {
		return "", err
	}
	m := &macFile{id: macidOf(a.Size, sums), size: a.Size, sums: sums}
	if r != nil { // backups and restores replace the references of cur
		done, err := c.s.alone(ctx, r.Mid)
		if err != nil {
			return "", err
		}
		defer done()
	}
	err = c.s.keepMac(ctx, h.session, t, ino, m, func(tx *db.Tx) error {
		if r == nil {
			return nil
		}
		_, err := load(tx, r.Mid) // it may have been deleted meanwhile
		if err == nil {
			_, err = tx.HIncrBy(keyRefs(r.Mid), []byte(m.id), 1)
		}
		return err
	})
	if err == nil {
		c.s.endHandle(ctx, h)
		return m.id, nil
	}
	if a, aerr := t.Attr(ino); aerr != nil || a.Nlink > 0 || t.shorten(ctx, ino, m.size) != nil {
		c.s.endHandle(ctx, h) // it is the Mac file already, or not what it was
	}
	return "", err
}

// keepMac makes a Mac file of a nameless one of a session, and has refer note who needs it.
func (s *Service) keepMac(ctx context.Context, x *session, t tree, ino uint64, m *macFile, refer func(*db.Tx) error) error {
	room, err := s.room(ctx, x, t)
	if err == nil {
		err = fits(m.size, room)
	}
	if err != nil {
		return err
	}
	if err := s.keeping.Acquire(ctx, 1); err != nil {
		return fmt.Errorf("wait for the cleaning of files: %w", atoll.ErrTimeout)
	}
	defer s.keeping.Release(1)
	if err := t.keep(ctx, ino, m); err != nil {
		return err
	}
	return s.note(ctx, func(tx *db.Tx) error {
		if _, err := tx.SAdd(keyUp(m.id), []byte(x.uid)); err != nil {
			return err
		}
		if err := wanted(tx, m.id); err != nil {
			return err
		}
		return refer(tx)
	})
}

func (t tree) shorten(ctx context.Context, ino uint64, size int64) error {
	_, err := t.SetAttr(context.WithoutCancel(ctx), ino, files.Set{Fields: files.SetSize, Size: size})
	return err
}

// sums returns the sums of all MiB of a file, and reads those that are not known, several at
// a time.
func (t tree) sums(ctx context.Context, ino uint64, size int64, known *pieces) ([]byte, error) {
	pieces := (size + macPiece - 1) / macPiece
	out := make([]byte, pieces*sumLen)
	g, ctx := errgroup.WithContext(ctx)
	workers := int64(max(2, runtime.NumCPU()))
	for w := range workers {
		g.Go(func() error {
			var p []byte
			for i := w; i < pieces; i += workers {
				if err := ctx.Err(); err != nil { // reading a hole does not ask
					return err
				}
				n := min(macPiece, size-i*macPiece)
				if sum, ok := known.sum(i, n); ok {
					copy(out[i*sumLen:], sum[:])
					continue
				}
				if p == nil {
					p = make([]byte, min(macPiece, size))
				}
				part := p[:n]
				if n, err := t.Read(ctx, ino, part, i*macPiece); err != nil || n != len(part) {
					return errors.Join(err, fmt.Errorf("%d of %d bytes", n, len(part)))
				}
				sum := sha256.Sum256(part)
				copy(out[i*sumLen:], sum[:])
			}
			return nil
		})
	}
	return out, g.Wait()
}

// keep gives a nameless file its name as a Mac file, durably; if there is one with
// these contents already, that stays.
func (t tree) keep(ctx context.Context, ino uint64, m *macFile) error {
	if old, _, err := t.mac(ctx, m.id); err == nil {
		if old.size != m.size || !bytes.Equal(old.sums, m.sums) {
			return fail(mimei.ErrIntegrity, "another file has the id %s", m.id)
		}
		return t.durable(ctx) // who gave it its name may not be done
	} else if !errors.Is(err, files.ErrNotExist) {
		return err
	}
	if err := t.Write(ctx, ino, m.sums, m.size, false); err != nil {
		return err
	}
	if err := t.Fsync(ctx, ino); err != nil {
		return err
	}
	dir, err := t.Make(rootIno, m.id[:2], files.Make{Mode: unix.S_IFDIR | 0o700})
	if errors.Is(err, files.ErrExist) {
		dir, err = t.Lookup(rootIno, m.id[:2])
	}
	if err != nil {
		return err
	}
	if _, err := t.Link(ino, dir.Ino, m.id); err != nil && !errors.Is(err, files.ErrExist) {
		return err
	}
	return t.durable(ctx)
}

// MFOpenMacFile opens a Mac file that a medium refers to in cur or a version; with
// mid "", one that the session's user made.
func (c calls) MFOpenMacFile(ctx context.Context, sid, mid, fileid string) (string, error) {
	x, err := c.s.session(sid)
	if err != nil {
		return "", err
	}
	if fileid, err = c.s.macidFor(ctx, fileid); err != nil {
		return "", err
	}
	if mid == "" {
		if err := c.s.madeBy(ctx, x, fileid); err != nil {
			return "", err
		}
	}
	v, m, _, err := c.s.openMac(ctx, x, mid, fileid)
	if err != nil {
		return "", err
	}
	v.Leave() // the handle makes its own
	h := &handle{session: x, mid: mid, file: &file{path: macPath(fileid), mac: m}, seat: newSeat(c.s.openFiles)}
	return c.s.openHandle(ctx, h, nil)
}

// MFIsExist reports whether a medium has a file: a macid or mid that it refers to,
// or a path in the file system of a handle.
func (c calls) MFIsExist(ctx context.Context, fsid, fileid string) (bool, error) {
	h, err := c.s.handle(fsid)
	if err != nil {
		return false, err
	}
	if len(fileid) > 0 && fileid[0] == '/' {
		_, err := c.FSStat(ctx, fsid, fsid, fileid)
		if e := (*mimei.Error)(nil); errors.As(err, &e) && e.Code == mimei.ErrNotExist || errors.Is(err, files.ErrNotDir) {
			return false, nil
		}
		return err == nil, err
	}
	if fileid, err = c.s.macidFor(ctx, fileid); err != nil {
		return false, err
	}
	return c.s.mayReadMac(ctx, h.session, h.mid, fileid)
}

// MMClean deletes the Mac files that a cleaning found some hours ago with nothing referring
// to them, unless they were wanted since, and returns how many there were. With 0 hours that
// are all that nothing refers to. The server does so each hour with a day.
func (c calls) MMClean(ctx context.Context, sid string, hours int) (int, error) {
	x, err := c.s.session(sid)
	if err != nil {
		return 0, err
	}
	if !x.admin {
		return 0, fail(mimei.ErrRight, "only administrators clean up")
	}
	if hours < 0 {
		return 0, fail(mimei.ErrArg, "%d hours: want 0 or more", hours)
	}
	c.s.noteChange(ctx, nil, fmt.Sprintf("delete the MiMei files that nothing has referred to for %dh", hours))
	return c.s.clean(ctx, time.Duration(min(hours, maxGraceHours))*time.Hour)
}

// clean deletes the Mac files that nobody has wanted for the time of grace.
// A file that is being referred to just now stays: both take turns. Any error ends
// it, for what cannot be read may refer to anything.
func (s *Service) clean(ctx context.Context, grace time.Duration) (n int, err error) {
	if _, err := s.review(ctx, ""); err != nil {
		return 0, err
	}
	v, err := s.visit(ctx, KindFS, filesName, 0)
	if errors.Is(err, atoll.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer v.Leave()
	t := tree{v.Files}
	dirs, err := t.list(rootIno)
	for _, dir := range dirs {
		if err != nil {
			break
		}
		d, derr := t.Lookup(rootIno, dir.FName)
		if derr != nil {
			return n, derr
		}
		err = t.ReadDir(d.Ino, 0, func(e *files.Entry) bool {
			if !isDigest(e.Name) {
				return true
			}
			gone, cerr := s.cleanOne(ctx, t, d.Ino, e.Name, grace)
			if gone {
				n++
			}
			derr = cerr
			return cerr == nil
		})
		err = errors.Join(err, derr)
	}
	return n, err
}

func (s *Service) cleanOne(ctx context.Context, t tree, dir uint64, id string, grace time.Duration) (bool, error) {
	if err := s.keeping.Acquire(ctx, allKeepers); err != nil {
		return false, err
	}
	defer s.keeping.Release(allKeepers)
	due := false
	err := s.note(ctx, func(tx *db.Tx) (err error) {
		due, err = unwanted(tx, id, grace, s.clock.Read())
		return err
	})
	if err != nil || !due {
		return false, err
	}
	s.log.InfoContext(ctx, "file deleted that nothing refers to", "file", id)
	if err := t.Unlink(dir, id); err != nil {
		return false, err
	}
	return true, s.note(ctx, func(tx *db.Tx) error {
		tx.Del(db.Set, keyUp(id))
		_, err := tx.HDel(keyLoose, []byte(id))
		return errors.Join(err, forgetCID(tx, id))
	})
}

// unwanted reports whether the grace of a Mac file is over. It begins when the file is first
// found with nothing referring to it, however its last reference went.
func unwanted(tx *db.Tx, id string, grace time.Duration, now clock.Reading) (bool, error) {
	who, err := referrer(tx, keyMedia, id)
	if err == nil && who == "" {
		who, err = referrer(tx, keyTrash, id)
	}
	if err != nil || who != "" {
		return false, errors.Join(err, wanted(tx, id))
	}
	v, err := tx.HGet(keyLoose, []byte(id))
	if err != nil {
		return false, err
	}
	if v == nil {
		_, err := tx.HSet(keyLoose, []byte(id), db.IntValue(tx.Now()))
		return grace == 0, err
	}
	since, err := strconv.ParseInt(string(v.Text()), 10, 64)
	found := time.UnixMilli(since)
	return grace == 0 || now.Passed(found, found.Add(grace)), err
}

// wanted gives a Mac file all of its grace again.
func wanted(tx *db.Tx, id string) error {
	_, err := tx.HDel(keyLoose, []byte(id))
	return err
}

// allKeepers is what the cleaner takes of Service.keeping, so that it is alone;
// those who make references take 1.
const allKeepers = 1 << 20
