package mimei

import (
	"context"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"math"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// Media of MiMei lie in the directory "mimei" under their mid. What is known of
// them apart from their contents is in a database beside them.
const (
	home = "mimei/"
	// SystemName is the name of that database. The server that has it open has the
	// sessions of the cluster, too.
	SystemName = home + ".system"
)

// The keys of the system database:
//
//	seed          string  of which the keys of users are made
//	media         hash    mid: record
//
// Those of references are in refs.go and trash.go, that of imports in importlock.go.
var (
	keySeed  = []byte("seed")
	keyMedia = []byte("media")
)

// record is what is known of a medium. It is never changed in place.
type record struct {
	Mid     string            `json:"mid"`
	Name    string            `json:"name"`   // of the medium, if that was not made by MMCreate
	ID      string            `json:"id"`     // of that medium, since names are used again
	Author  string            `json:"author"` // uid
	Owner   string            `json:"owner"`  // name of that user
	App     string            `json:"app"`
	Ext     string            `json:"ext"`
	Mark    string            `json:"mark"`
	Type    byte              `json:"type"`
	Right   uint64            `json:"right"`
	Members map[string]uint64 `json:"members"`
	Created time.Time         `json:"created"`
	// Last is the highest version given out, as MiMei counts them.
	Last int64 `json:"last"`
	// Parent is the version that cur grew from when its references were last put
	// right, and Restoring one that it is being made of, or was when we crashed.
	Parent    uint64 `json:"parent"`
	Restoring uint64 `json:"restoring"`
	// Importing says that cur is a part of what is being imported, or was when we crashed.
	Importing bool `json:"importing"`
	// Trashing is the id of the medium that MMDelete last began to move to the trash.
	Trashing string `json:"trashing"`
}

func (r *record) name() string {
	if r.Name != "" {
		return r.Name
	}
	return home + r.Mid
}

func (r *record) kind() Kind {
	if r.Type == mimei.Database {
		return KindDB
	}
	return KindFS
}

// openSystem opens the system database, or makes it.
func (s *Service) openSystem(ctx context.Context) (*Visit, error) {
	v, err := s.backend.Visit(ctx, KindDB, SystemName, 0) // nowhere else: who has it has the sessions
	if errors.Is(err, atoll.ErrNotExist) {
		err = s.backend.Create(ctx, Medium{Name: SystemName, Kind: KindDB, Split: true, Description: "what MiMei knows of its media; keep it"})
		if err == nil || errors.Is(err, atoll.ErrExist) {
			v, err = s.backend.Visit(ctx, KindDB, SystemName, 0)
		}
	}
	if there := (*Elsewhere)(nil); errors.As(err, &there) {
		return nil, fail(mimei.ErrUnavailable, "another server has just taken over the sessions; call again")
	}
	if err != nil {
		return nil, fmt.Errorf("open the database of MiMei: %w", err)
	}
	s.mu.Lock()
	clear(s.mu.records) // another server may have changed them
	s.mu.Unlock()
	return v, nil
}

// Home reports whether this server has the sessions of the cluster.
func (s *Service) Home() bool {
	v, err := s.system.current()
	return v != nil && err == nil
}

// displaced reports whether another server has the sessions. If so, it ends those that are left here, because their
// clients can no longer close their handles.
func (s *Service) displaced(ctx context.Context) bool {
	if s.otherHome == nil || s.Home() || !s.otherHome(ctx) {
		return false
	}
	s.expire(ctx, time.Unix(0, math.MaxInt64))
	return true
}

// book runs fn on the system database, to read.
func (s *Service) book(ctx context.Context, fn func(*db.Tx) error) error {
	v, err := s.system.take(ctx)
	if err != nil {
		return err
	}
	return v.DB.View(ctx, fn)
}

// note runs fn on the system database.
func (s *Service) note(ctx context.Context, fn func(*db.Tx) error) error {
	v, err := s.system.take(ctx)
	if err != nil {
		return err
	}
	return v.DB.Update(ctx, fn)
}

// record finds what is known of a medium. ErrNotExist.
func (s *Service) record(ctx context.Context, mid string) (*record, error) {
	if _, err := s.system.take(ctx); err != nil { // which forgets what is out of date
		return nil, err
	}
	s.mu.Lock()
	r := s.mu.records[mid]
	s.mu.Unlock()
	if r != nil {
		return r, nil
	}
	err := s.book(ctx, func(tx *db.Tx) (err error) {
		r, err = load(tx, mid)
		return err
	})
	if errors.Is(err, mimei.ErrNotExist) { // it may have been taken out of the trash
		if back, err := s.review(ctx, mid+":"); err != nil {
			return nil, err
		} else if back {
			return s.change(ctx, mid, func(_ *db.Tx, r *record) error { r.Trashing = ""; return nil })
		}
	}
	if err != nil {
		return nil, err
	}
	s.remember(r)
	return r, nil
}

// maxRecords bounds the records in memory.
const maxRecords = 100_000

func (s *Service) remember(r *record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.records) >= maxRecords {
		clear(s.mu.records)
	}
	s.mu.records[r.Mid] = r
}

// load reads a record. ErrNotExist.
func load(tx *db.Tx, mid string) (*record, error) {
	v, err := tx.HGet(keyMedia, []byte(mid))
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, fail(mimei.ErrNotExist, "there is no medium %q", shorten(mid))
	}
	x, err := v.Any()
	if err != nil {
		return nil, err
	}
	r := &record{}
	if err := value.Assign(r, x); err != nil {
		return nil, fmt.Errorf("record of medium %s: %v: %w", mid, err, atoll.ErrCorrupt)
	}
	return r, nil
}

func store(tx *db.Tx, r *record) error { return storeObject(tx, keyMedia, r.Mid, r) }

// storeObject writes a struct to a field of a hash.
func storeObject(tx *db.Tx, key []byte, field string, object any) error {
	x, err := value.Plain(object)
	if err != nil {
		return err
	}
	v, err := db.ValueOf(x)
	if err != nil {
		return err
	}
	_, err = tx.HSet(key, []byte(field), v)
	return err
}

// change changes a record. fn gets a copy, and may use the transaction.
func (s *Service) change(ctx context.Context, mid string, fn func(*db.Tx, *record) error) (*record, error) {
	var r *record
	err := s.note(ctx, func(tx *db.Tx) (err error) {
		if r, err = load(tx, mid); err != nil {
			return err
		}
		if r.Members = maps.Clone(r.Members); r.Members == nil {
			r.Members = map[string]uint64{}
		}
		if err := fn(tx, r); err != nil {
			return err
		}
		if err := store(tx, r); err != nil {
			return err
		}
		s.remember(r) // in the turn, so that the last change stays
		return nil
	})
	if err != nil {
		s.forget(mid)
		return nil, err
	}
	return r, nil
}

func (s *Service) forget(mid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.records, mid)
}

// digest is the form of all ids: 27 characters for the first 160 bits of a hash.
func digest(sum []byte) string { return base64.RawURLEncoding.EncodeToString(sum[:20]) }

// isDigest reports whether an id has that form.
func isDigest(id string) bool {
	b, err := base64.RawURLEncoding.Strict().DecodeString(id)
	return err == nil && len(b) == 20
}

// key returns the key pair of a user, which follows from the cluster's seed.
func (s *Service) key(ctx context.Context, name string) (ed25519.PrivateKey, error) {
	s.mu.Lock()
	seed := s.mu.seed
	s.mu.Unlock()
	if seed == nil {
		err := s.note(ctx, func(tx *db.Tx) error {
			v, err := tx.Get(keySeed)
			if err == nil && v == nil {
				fresh := make([]byte, ed25519.SeedSize)
				rand.Read(fresh)
				v = db.Raw(fresh)
				tx.Set(keySeed, v, false)
			}
			seed = v.Text()
			return err
		})
		if err != nil {
			return nil, err
		}
		s.mu.Lock()
		s.mu.seed = seed
		s.mu.Unlock()
	}
	account, err := s.backend.Account(ctx, name)
	if err != nil {
		return nil, err
	}
	mac := hmac.New(sha256.New, seed)
	mac.Write([]byte(name))
	if account != "" { // A person who chooses a former user's name must not get that user's uid, and so its rights.
		mac.Write([]byte("\x00" + account))
	}
	return ed25519.NewKeyFromSeed(mac.Sum(nil)), nil
}

// uid returns the id of a user: the digest of its public key.
func (s *Service) uid(ctx context.Context, name string) (string, error) {
	key, err := s.key(ctx, name)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
	return digest(sum[:]), nil
}

// is reports whether the record is of a medium. The first records had no ID.
func (r *record) is(m Medium) bool { return r.ID == m.ID || r.ID == "" }

// adopt returns the record of a medium that was made by another door, and whose mid is
// its name. Those doors also give the name to other media, and the medium to other
// owners; then the record there is, old, is void. Only the owner, grantees and administrators get a new one.
func (s *Service) adopt(ctx context.Context, x *session, name string, old *record) (*record, error) {
	missing := fail(mimei.ErrNotExist, "there is no medium %q", shorten(name))
	if old == nil && (x.guest || isDigest(name) || name == rootMid || strings.HasPrefix(name, home)) {
		return nil, missing
	}
	m, err := s.backend.Find(ctx, name)
	gone := errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid)
	if err != nil && !gone {
		return nil, err
	}
	if old != nil && (gone && old.ID != "" || !gone && !old.is(m)) {
		if old, err = s.putAside(ctx, old); err != nil {
			return nil, err
		}
	}
	kept := old != nil && old.is(m) && old.Owner == m.Owner
	switch {
	case gone:
		return nil, missing
	case !kept && !auth.Principal{Name: x.name, Admin: x.admin}.May(auth.Manage, m.Owner):
		who, err := s.grantee(ctx, x)
		if err != nil {
			return nil, err
		}
		if grantedRights(who, m.Name, m.ID, m.Owner) == 0 {
			return nil, missing
		}
	case kept && old.ID != "":
		return old, nil
	}
	uid, err := s.uid(ctx, m.Owner)
	if err != nil {
		return nil, err
	}
	r := &record{Mid: name, Name: name, ID: m.ID, Author: uid, Owner: m.Owner, Type: mimei.Database, Right: newRight(0), Created: time.Now().UTC()}
	if m.Kind == KindFS {
		r.Type = mimei.FileSystem
	}
	err = s.note(ctx, func(tx *db.Tx) error {
		switch old, err := load(tx, name); {
		case errors.Is(err, mimei.ErrNotExist):
			tx.Del(db.Hash, keyRefs(name))
			tx.Del(db.Hash, keyVers(name))
		case err != nil:
			return err
		case !old.is(m):
			return fail(mimei.ErrConflict, "the name %q is passing to another medium just now; call again", shorten(name))
		case old.Owner == m.Owner: // another was quicker, or it is one of the first
			r, old.ID = old, m.ID
		default:
			r.Created, r.Last, r.Parent, r.Restoring = old.Created, old.Last, old.Parent, old.Restoring
		}
		s.remember(r)
		return store(tx, r)
	})
	if err != nil {
		s.forget(name)
		return nil, err
	}
	return r, nil
}
