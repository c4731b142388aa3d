package mimei

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// References are the ids of files and media that a medium needs; what is referred
// to by cur or by a version is not deleted. Each version has a set of them, named
// by its digest, so that versions with the same references share it. They are
// in the database mimei/.system, with the Mac files that nothing refers to:
//
//	refs:<mid>    hash    id: how often cur refers to it
//	vers:<mid>    hash    number of a version: refid
//	set:<refid>   hash    the references of versions; never changed
//	loose         hash    macid: when the cleaner first found it so, in ms since 1970

var keyLoose = []byte("loose")

func keyRefs(mid string) []byte      { return []byte("refs:" + mid) }
func keyVers(mid string) []byte      { return []byte("vers:" + mid) }
func keySet(refid string) []byte     { return []byte("set:" + refid) }
func keyNumber(number uint64) []byte { return strconv.AppendUint(nil, number, 10) }

// readRefs reads a hash of references.
func readRefs(tx *db.Tx, key []byte) (map[string]int, error) {
	out := map[string]int{}
	err := tx.Each(db.Hash, key, db.Bound{}, db.Bound{}, false, func(id []byte, v db.Value) bool {
		out[string(id)], _ = strconv.Atoi(string(v.Text()))
		return true
	})
	return out, err
}

func writeRefs(tx *db.Tx, key []byte, refs map[string]int) error {
	tx.Del(db.Hash, key)
	for id, n := range refs {
		if _, err := tx.HSet(key, []byte(id), db.IntValue(int64(n))); err != nil {
			return err
		}
	}
	return nil
}

// refidOf is the digest of some references.
func refidOf(refs map[string]int) string {
	lines := make([]string, 0, len(refs))
	for id, n := range refs {
		lines = append(lines, fmt.Sprintf("%s %d\n", id, n))
	}
	slices.Sort(lines)
	sum := sha256.Sum256([]byte(strings.Join(lines, "")))
	return digest(sum[:])
}

// freezeRefs keeps the references of cur as a set, and returns its digest.
func (s *Service) freezeRefs(ctx context.Context, mid string) (refid string, err error) {
	err = s.note(ctx, func(tx *db.Tx) error {
		refid, err = freeze(tx, mid)
		return err
	})
	return refid, err
}

func freeze(tx *db.Tx, mid string) (string, error) {
	refs, err := readRefs(tx, keyRefs(mid))
	if err != nil {
		return "", err
	}
	refid := refidOf(refs)
	if len(refs) > 0 && !tx.Exists(db.Hash, keySet(refid)) {
		err = writeRefs(tx, keySet(refid), refs)
	}
	return refid, err
}

// bind says which references a version has.
func bind(tx *db.Tx, mid string, number uint64, refid string) error {
	v, err := db.ValueOf(refid)
	if err == nil {
		_, err = tx.HSet(keyVers(mid), keyNumber(number), v)
	}
	return err
}

// boundRefs returns the references of a version.
func boundRefs(tx *db.Tx, mid string, number uint64) (map[string]int, error) {
	v, err := tx.HGet(keyVers(mid), keyNumber(number))
	if err != nil || v == nil {
		return nil, err
	}
	return readRefs(tx, keySet(string(v.Text())))
}

// thawRefs gives cur the references of a version.
func thawRefs(tx *db.Tx, mid string, number uint64) error {
	refs, err := boundRefs(tx, mid, number)
	if err != nil {
		return err
	}
	return writeRefs(tx, keyRefs(mid), refs)
}

// settle compares what is known of a medium's references with its versions, since
// these can also be made, restored and deleted by other doors, and since we may
// have crashed between two steps. Where it is not clear which references are
// needed it keeps them all. The caller is alone with the versions.
func (s *Service) settle(ctx context.Context, mid string) (history, error) {
	r, err := s.record(ctx, mid)
	if err != nil {
		return history{}, err
	}
	h, err := s.history(ctx, r)
	if err != nil {
		return h, err
	}
	known := map[string]int{}
	err = s.book(ctx, func(tx *db.Tx) error {
		bound, err := tx.Members(db.Hash, keyVers(mid))
		for _, n := range bound {
			known[string(n)] = 1
		}
		return err
	})
	if err != nil {
		return h, err
	}
	clear := r.Restoring == 0 && r.Parent == h.Parent && len(known) == len(h.Versions)
	for _, v := range h.Versions {
		clear = clear && known[string(keyNumber(v.Number))] != 0
	}
	if clear {
		return h, nil
	}
	h.r, err = s.change(ctx, mid, func(tx *db.Tx, r *record) error { return reconcile(tx, r, h) })
	return h, err
}

// reconcile does the work of settle.
func reconcile(tx *db.Tx, r *record, h history) error {
	cur, err := readRefs(tx, keyRefs(r.Mid))
	if err != nil {
		return err
	}
	keep := func(number uint64) error {
		refs, err := boundRefs(tx, r.Mid, number)
		for id, n := range refs {
			cur[id] = max(cur[id], n)
		}
		return err
	}
	if r.Restoring != 0 || r.Parent != h.Parent {
		if err := keep(r.Restoring); err != nil {
			return err
		}
		if err := keep(h.Parent); err != nil {
			return err
		}
		if err := writeRefs(tx, keyRefs(r.Mid), cur); err != nil {
			return err
		}
		r.Restoring, r.Parent = 0, h.Parent
	}
	bound, err := tx.Members(db.Hash, keyVers(r.Mid))
	if err != nil {
		return err
	}
	for _, v := range h.Versions {
		n := keyNumber(v.Number)
		if i := slices.IndexFunc(bound, func(b []byte) bool { return string(b) == string(n) }); i >= 0 {
			bound = slices.Delete(bound, i, i+1)
			continue
		}
		refid := v.Props[propRefs]
		if refid == "" {
			if refid, err = freeze(tx, r.Mid); err != nil {
				return err
			}
		}
		if err := bind(tx, r.Mid, v.Number, refid); err != nil {
			return err
		}
	}
	for _, n := range bound { // versions that are gone
		if _, err := tx.HDel(keyVers(r.Mid), n); err != nil {
			return err
		}
	}
	return nil
}

// MMAddRef adds references to cur: to Mac files, and to media or versions of them
// ("mid:ver"). It returns for how many that was possible, and an error if for none.
func (c calls) MMAddRef(ctx context.Context, sid, mid string, fileids ...string) (int, error) {
	if len(fileids) == 0 {
		return 0, fail(mimei.ErrArg, "refer to what? name a file or medium at least")
	}
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil {
		return 0, err
	}
	defer done()
	x, err := c.s.session(sid)
	if err != nil {
		return 0, err
	}
	if slices.ContainsFunc(fileids, func(id string) bool { return strings.Contains(id, ":") }) {
		if err := c.s.dropping.Acquire(ctx, allKeepers); err != nil {
			return 0, fmt.Errorf("wait for the deletion of versions: %w", atoll.ErrTimeout)
		}
		defer c.s.dropping.Release(allKeepers)
	}
	if err := c.s.keeping.Acquire(ctx, 1); err != nil {
		return 0, fmt.Errorf("wait for the cleaning of files: %w", atoll.ErrTimeout)
	}
	defer c.s.keeping.Release(1)
	var there []string
	var last error
	for _, id := range fileids {
		if id, err = c.s.macidFor(ctx, id); err != nil {
			return 0, err
		}
		if err := c.s.reachable(ctx, x, id); err != nil {
			last = err
			continue
		}
		there = append(there, id)
	}
	if len(there) == 0 {
		return 0, last
	}
	return len(there), c.s.note(ctx, func(tx *db.Tx) error {
		for _, id := range there {
			if _, err := tx.HIncrBy(keyRefs(h.r.Mid), []byte(id), 1); err != nil {
				return err
			}
			if err := wanted(tx, id); err != nil {
				return err
			}
		}
		return nil
	})
}

// reachable reports whether a session may refer to an id.
func (s *Service) reachable(ctx context.Context, x *session, id string) error {
	mid, ver, versioned := strings.Cut(id, ":")
	r, err := s.allowed(ctx, x, mid, mimei.RightRead)
	if versioned && err == nil {
		_, err = s.version(ctx, r, ver)
	}
	if e := (*mimei.Error)(nil); versioned || !errors.As(err, &e) || e.Code != mimei.ErrNotExist {
		return err
	}
	v, _, _, err := s.openMac(ctx, x, "", id) // no medium, so a file
	if err == nil {
		v.Leave()
	}
	return err
}

// MMDelRef takes references from cur, and returns how many there were.
func (c calls) MMDelRef(ctx context.Context, sid, mid string, fileids ...string) (int, error) {
	h, done, err := c.s.revise(ctx, sid, mid)
	if err != nil {
		return 0, err
	}
	defer done()
	ids := make([]string, len(fileids))
	for i, id := range fileids {
		if ids[i], err = c.s.macidFor(ctx, id); err != nil {
			return 0, err
		}
	}
	count := 0
	err = c.s.note(ctx, func(tx *db.Tx) error {
		key := keyRefs(h.r.Mid)
		for _, id := range ids {
			v, err := tx.HGet(key, []byte(id))
			if err != nil {
				return err
			}
			if v == nil {
				continue
			}
			count++
			n, err := tx.HIncrBy(key, []byte(id), -1)
			if err == nil && n <= 0 {
				_, err = tx.HDel(key, []byte(id))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return count, err
}

// MMGetRef returns the references of cur, or of a version.
func (c calls) MMGetRef(ctx context.Context, sid, mid string, ver ...string) (map[string]int, error) {
	if len(ver) == 0 {
		ver = []string{"cur"}
	}
	all, err := c.MMGetRefs(ctx, sid, mid, ver[0])
	return all[ver[0]], err
}

// MMGetRefs returns the references of versions by what they were called; of all
// and cur if none is named.
func (c calls) MMGetRefs(ctx context.Context, sid, mid string, vers ...string) (map[string]map[string]int, error) {
	_, r, err := c.s.medium(ctx, sid, mid, mimei.RightRead)
	if err != nil {
		return nil, err
	}
	done, err := c.s.alone(ctx, r.Mid)
	if err != nil {
		return nil, err
	}
	defer done()
	h, err := c.s.settle(ctx, r.Mid)
	if err != nil {
		return nil, err
	}
	if len(vers) == 0 {
		vers = []string{"cur"}
		for _, v := range h.Versions {
			vers = append(vers, label(v))
		}
	}
	out := map[string]map[string]int{}
	return out, c.s.book(ctx, func(tx *db.Tx) (err error) {
		for _, ver := range vers {
			if ver == "cur" || ver == "" {
				out[ver], err = readRefs(tx, keyRefs(r.Mid))
			} else if v, ferr := h.find(ver); ferr == nil {
				out[ver], err = boundRefs(tx, r.Mid, v.Number)
			} else {
				err = ferr
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// referrer returns a medium that refers to an id in cur or a version, or "".
func (s *Service) referrer(ctx context.Context, id string) (who string, err error) {
	err = s.book(ctx, func(tx *db.Tx) error {
		who, err = referrer(tx, keyMedia, id)
		return err
	})
	return who, err
}

// referrer is that for the media whose records are under a key.
func referrer(tx *db.Tx, key []byte, id string) (string, error) {
	media, err := tx.Members(db.Hash, key)
	if err != nil {
		return "", err
	}
	for _, mid := range media {
		if held, err := holds(tx, string(mid), id); err != nil || held && string(mid) != id {
			return string(mid), err
		}
	}
	return "", nil
}

// holds reports whether cur or a version of a medium refers to an id.
func holds(tx *db.Tx, mid, id string) (bool, error) {
	found, err := refers(tx, keyRefs(mid), id)
	if found || err != nil {
		return found, err
	}
	var sets []string
	err = tx.Each(db.Hash, keyVers(mid), db.Bound{}, db.Bound{}, false, func(_ []byte, v db.Value) bool {
		if refid := string(v.Text()); !slices.Contains(sets, refid) {
			sets = append(sets, refid)
		}
		return true
	})
	for _, refid := range sets {
		if err == nil && !found {
			found, err = refers(tx, keySet(refid), id)
		}
	}
	return found, err
}

// refers reports whether some references have an id, or a version of it.
func refers(tx *db.Tx, key []byte, id string) (found bool, err error) {
	from, to := db.Bound{Name: []byte(id)}, db.Bound{Name: []byte(id + ";"), Open: true} // ";" follows ":"
	err = tx.Each(db.Hash, key, from, to, false, func(ref []byte, _ db.Value) bool {
		found = string(ref) == id || strings.HasPrefix(string(ref), id+":")
		return !found
	})
	return found, err
}
