package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// Encryption says which cluster key wraps the keys of media. It is zero until encryption is
// turned on, which is permanent: from then on no medium is created without a key.
type Encryption struct {
	Key crypt.KeyID `json:"key"`
	// Former lists the keys that some media's keys may still be wrapped with, during a rotation.
	Former []crypt.KeyID `json:"former,omitempty"`
	// Retired lists the last keys that rotations have replaced. Release 0.5.0 drops it at a rotation.
	Retired []crypt.KeyID `json:"retired,omitempty"`
	Rev     int64         `json:"-"`
}

// maxRetiredKeys bounds Encryption.Retired.
const maxRetiredKeys = 256

// Needed lists the keys that a server must have to open every medium.
func (e Encryption) Needed() []crypt.KeyID {
	if e.Key == "" {
		return nil
	}
	return append([]crypt.KeyID{e.Key}, e.Former...)
}

// ErrKeyChanged says that a medium's key is not wrapped with the cluster's present key.
// Nothing was written. Its kind is atoll.ErrConflict.
var ErrKeyChanged = fmt.Errorf("the cluster's key: %w", atoll.ErrConflict)

// NeedsKeys reports whether a server with these roles becomes the primary of media.
func NeedsKeys(roles []string) bool {
	return slices.ContainsFunc(roles, func(role string) bool { return role != "node" })
}

// ServersWithout names the running servers that need keys and lack this one.
func (st *State) ServersWithout(id crypt.KeyID) (names []string) {
	for _, p := range st.Processes {
		if NeedsKeys(p.Roles) && !slices.Contains(p.Keys, id) {
			names = append(names, strings.TrimSpace(p.Host+" "+p.API))
		}
	}
	slices.Sort(names)
	return names
}

// SetKeys records which cluster keys the process now has.
func (s *Session) SetKeys(ctx context.Context, ids []crypt.KeyID) error {
	return s.record(ctx, func(p *Process) { p.Keys = ids })
}

// Encryption reads the current encryption record from etcd; State may lag behind it.
func (c *client) Encryption(ctx context.Context) (e Encryption, err error) {
	e.Rev, err = c.readOptional(ctx, keyEncryption, &e)
	if err != nil {
		return Encryption{}, fmt.Errorf("read the cluster's key id: %w", err)
	}
	return e, nil
}

// EnableEncryption turns encryption on with the given key, unless it is on, and returns the record in force.
// It returns crypt.ErrKey while a running server lacks the key.
func (c *Catalog) EnableEncryption(ctx context.Context, id crypt.KeyID) (Encryption, error) {
	st := c.State()
	if st.Encryption.Key != "" {
		return st.Encryption, nil
	}
	if names := st.ServersWithout(id); len(names) > 0 {
		return Encryption{}, fmt.Errorf("encryption begins when all servers have cluster key %s; restart these with it: %s: %w",
			id, strings.Join(names, ", "), crypt.ErrKey)
	}
	if err := c.putEncryption(ctx, Encryption{Key: id}); err != nil && !errors.Is(err, ErrKeyChanged) {
		return Encryption{}, fmt.Errorf("turn encryption on: %w", err)
	}
	return c.Encryption(ctx)
}

// putEncryption replaces the record that was read at e.Rev.
func (c *Catalog) putEncryption(ctx context.Context, e Encryption) error {
	ctx, done := bound(ctx)
	defer done()
	res, err := c.putStateAt(ctx, keyEncryption, e.Rev, e)
	if err == errRaced {
		c.await(ctx, res.Got[0].Mod)
		return ErrKeyChanged
	}
	return err
}

// keyInForce returns a transaction condition that the cluster key is unchanged. It fails with ErrKeyChanged unless key
// is wrapped with that key, or both are absent.
func (c *Tree) keyInForce(key crypt.Wrapped) (Cmp, error) {
	e := c.State().Encryption
	if key.KeyID() != e.Key {
		return Cmp{}, ErrKeyChanged
	}
	return Cmp{Key: keyEncryption, Rev: e.Rev}, nil
}

// createKeyed is like create, but requires the medium to have a key if and only if the cluster has one.
func (c *Tree) createKeyed(ctx context.Context, w string, m Medium) (Txn, error) {
	cond, err := c.keyInForce(m.Key)
	if err != nil {
		return Txn{}, err
	}
	t, err := c.create(ctx, w, m)
	t.If = append(t.If, cond)
	return t, err
}

// AddMediumKey gives a key to a medium that has none, and notes that it holds plaintext. One that has a key
// stays as it is. It may fail with ErrKeyChanged.
func (c *Catalog) AddMediumKey(ctx context.Context, id atoll.MediumID, key crypt.Wrapped) error {
	cond, err := c.keyInForce(key)
	if err != nil {
		return err
	}
	return c.addKey(ctx, id, key, cond)
}

// PutFoundKey is like AddMediumKey, for a key that was found on the nodes and is missing from a restored catalog
// backup. Any cluster key may wrap it.
func (c *Catalog) PutFoundKey(ctx context.Context, id atoll.MediumID, key crypt.Wrapped) error {
	return c.addKey(ctx, id, key, comparing())
}

func (c *Catalog) addKey(ctx context.Context, id atoll.MediumID, key crypt.Wrapped, cond Cmp) error {
	_, err := c.changeKey(ctx, id, cond, func(m *Medium) (bool, error) {
		if m.Encrypted() {
			return false, nil
		}
		m.Key, m.Plaintext = key, true
		return true, nil
	})
	return err
}

// changeKey rewrites a medium's record, in whatever state it is, if change says so and cond holds.
func (c *Catalog) changeKey(ctx context.Context, id atoll.MediumID, cond Cmp, change func(*Medium) (bool, error)) (changed bool, err error) {
	ctx, done := bound(ctx)
	defer done()
	changed, err = retryRacesFor(func() (bool, error) {
		m, kv, err := c.medium(ctx, id)
		if err != nil {
			return false, err
		}
		if changed, err := change(&m); err != nil || !changed {
			return false, err
		}
		res, err := c.putAt(ctx, kv.Key, kv.Mod, m, cond)
		if err == errRaced && res.Got[0].Mod == kv.Mod {
			err = ErrKeyChanged
		}
		return true, err
	})
	return changed, wrapf(err, "change the key of medium %v", id)
}

// BeginRotation makes another key the cluster's, in the record that was read as e. The caller has made sure
// that the servers have it. FinishRotation does the rest. It may fail with ErrKeyChanged.
func (c *Catalog) BeginRotation(ctx context.Context, e Encryption, id crypt.KeyID) error {
	former := slices.DeleteFunc(e.Needed(), func(old crypt.KeyID) bool { return old == id })
	retired := append(slices.Clone(e.Retired), e.Key)
	retired = retired[max(len(retired)-maxRetiredKeys, 0):]
	if err := c.putEncryption(ctx, Encryption{Key: id, Former: former, Retired: retired, Rev: e.Rev}); err != nil {
		return fmt.Errorf("rotate to cluster key %s: %w", id, err)
	}
	return nil
}

// FinishRotation wraps the key of every medium, also of removed ones, with the cluster's
// present key, and then records that no other is needed. It returns how many it changed. Each
// step is one transaction, so it may be interrupted, repeated, and run by several servers.
func (c *Catalog) FinishRotation(ctx context.Context, ring *crypt.Keyring) (changed int, err error) {
	if c.State().Restored != nil { // Media with older keys may still be found.
		return 0, fmt.Errorf("rewrap keys before restored metadata are compared with the nodes: %w", atoll.ErrUnavailable)
	}
	e, err := c.Encryption(ctx)
	if err != nil || e.Key == "" {
		return 0, err
	}
	rewrap := func(m *Medium) (_ bool, err error) {
		if !m.Encrypted() || m.Key.KeyID() == e.Key {
			return false, nil
		}
		m.Key, err = ring.Rewrap(m.ID, m.Key, e.Key)
		return true, err
	}
	var stuck error // A medium that fails does not hold up the others.
	err = c.EachRecord(ctx, func(m Medium) error {
		if !m.Encrypted() || m.Key.KeyID() == e.Key {
			return nil
		}
		did, err := c.changeKey(ctx, m.ID, Cmp{Key: keyEncryption, Rev: e.Rev}, rewrap)
		switch {
		case did:
			changed++
		case errors.Is(err, crypt.ErrKey), errors.Is(err, atoll.ErrCorrupt):
			stuck = cmp.Or(stuck, fmt.Errorf("%q: %w", m.Name, err))
		case !errors.Is(err, atoll.ErrNotExist):
			return err
		}
		return nil
	})
	if err == nil {
		err = c.WrapAccessKeys(ctx, ring)
	}
	if err == nil {
		err = c.WrapWebhook(ctx, ring)
	}
	if err = cmp.Or(err, stuck); err == nil && len(e.Former) > 0 {
		err = c.putEncryption(ctx, Encryption{Key: e.Key, Retired: e.Retired, Rev: e.Rev})
	}
	if errors.Is(err, ErrKeyChanged) {
		if now, readErr := c.Encryption(ctx); readErr == nil && now.Key == e.Key && len(now.Former) == 0 {
			err = nil // Another server has finished the rotation.
		}
	}
	if err != nil {
		return changed, fmt.Errorf("rewrap keys with cluster key %s: %w", e.Key, err)
	}
	return changed, nil
}

// EachRecord calls fn for every medium, in whatever state, that exists throughout the call.
func (c *MediaRecords) EachRecord(ctx context.Context, fn func(Medium) error) error {
	return c.each(ctx, recordPrefix, decodeMedium, fn)
}

// Encrypted reports whether what is written to the medium is encrypted.
func (m Medium) Encrypted() bool { return len(m.Key) > 0 }
