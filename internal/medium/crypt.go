package medium

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// keyTries bounds how often a medium's key is generated again because the cluster's has changed.
const keyTries = 3

// Encrypts reports whether new media must have a key.
func (o Options) Encrypts() bool { return o.Keys != nil || o.Catalog.State().Encryption.Key != "" }

// withNewKey calls record with a new key for a medium, or with none if neither the cluster
// nor this process has one. It fails rather than leave the key out in any other case.
func (o Options) withNewKey(ctx context.Context, id atoll.MediumID, record func(crypt.Wrapped) error) (err error) {
	for range keyTries {
		e := o.Catalog.State().Encryption
		if e.Key == "" && o.Keys != nil {
			if e, err = o.Catalog.EnableEncryption(ctx, o.Keys.IDs()[0]); err != nil {
				return err
			}
		}
		var key crypt.Wrapped
		if e.Key != "" {
			if key, err = o.Keys.Generate(id, e.Key); err != nil {
				return err
			}
		}
		if err = record(key); !errors.Is(err, catalog.ErrKeyChanged) {
			break
		}
	}
	return err
}

// create gives a new medium its id and its own key, and calls record to store it.
func (o Options) create(ctx context.Context, rec catalog.Medium, record func(catalog.Medium) (catalog.Medium, error)) (out catalog.Medium, err error) {
	if rec.ID == 0 {
		rec.ID = o.Catalog.NextMediumID()
	}
	err = o.withNewKey(ctx, rec.ID, func(key crypt.Wrapped) (err error) {
		rec.Key = key
		out, err = record(rec)
		return err
	})
	return out, err
}

// CheckKey returns crypt.ErrKey if this process lacks the key to open the medium.
func (o Options) CheckKey(rec catalog.Medium) error {
	_, err := o.unwrap(rec)
	return err
}

// unwrap returns a medium's key, nil if it has none.
func (o Options) unwrap(rec catalog.Medium) (*crypt.MediumKey, error) {
	if !rec.Encrypted() {
		return nil, nil
	}
	return o.Keys.Unwrap(rec.ID, rec.Key)
}

// loadKey unwraps the medium's key, if it has one, so that new segments are encrypted.
func (m *Medium) loadKey() error {
	key, err := m.opts.unwrap(m.Info())
	if key != nil {
		m.key.Store(key)
	}
	return err
}

// newSalt returns the salt of the next segment.
func (m *Medium) newSalt() crypt.Salt {
	if m.key.Load() == nil {
		return 0
	}
	return crypt.NewSalt()
}

// cipher implements stream.WriterOptions.Cipher.
func (m *Medium) cipher(seg atoll.SegmentID) crypt.Segment {
	return crypt.Segment{Key: m.key.Load(), Salt: m.table.at(seg.Ordinal).getSalt(), Ordinal: seg.Ordinal}
}

func (s *slot) getSalt() crypt.Salt { return crypt.Salt(s.salt.Load()) }

func errNoMediumKey(id atoll.MediumID, o atoll.Ordinal) error {
	return fmt.Errorf("segment %d of medium %v is encrypted, and the catalog has no key of the medium: %w", o, id, crypt.ErrKey)
}

// decrypt decrypts p in place. o and block give the address where the blocks were first written.
func (m *Medium) decrypt(salt crypt.Salt, o atoll.Ordinal, block atoll.BlockNo, p []byte, sums []uint32) error {
	key := m.key.Load()
	if key == nil {
		return errNoMediumKey(m.id, o)
	}
	crypt.Segment{Key: key, Salt: salt, Ordinal: o}.Decrypt(block, p, sums)
	return nil
}

// decrypt is like Medium.decrypt. The key comes from the record, which stays as long as a pin does.
func (f *foreign) decrypt(ctx context.Context, salt crypt.Salt, o atoll.Ordinal, block atoll.BlockNo, p []byte, sums []uint32) error {
	cipher, err := f.cipher(ctx, salt, o)
	if err == nil {
		cipher.Decrypt(block, p, sums)
	}
	return err
}

func (f *foreign) cipher(ctx context.Context, salt crypt.Salt, o atoll.Ordinal) (crypt.Segment, error) {
	key := f.key.Load()
	if key == nil {
		rec, err := f.opts.Catalog.Medium(ctx, f.id)
		if err == nil {
			key, err = f.opts.unwrap(rec)
		}
		if err != nil {
			return crypt.Segment{}, fmt.Errorf("read segment %d of medium %v: %w", o, f.id, err)
		}
		if key == nil {
			return crypt.Segment{}, errNoMediumKey(f.id, o)
		}
		f.key.Store(key)
	}
	return crypt.Segment{Key: key, Salt: salt, Ordinal: o}, nil
}

// replayedSalt returns the salt of a batch that is replayed. The table lacks it only if a
// restored catalog was compared with nodes that did not have the batch.
func (m *Medium) replayedSalt(h segment.Header) (crypt.Salt, error) {
	o, salt := h.Segment().Ordinal, crypt.Salt(h.Salt())
	s := m.table.at(o)
	switch known := s.getSalt(); {
	case known == salt:
	case known != 0:
		return 0, fmt.Errorf("batch at block %d has another salt than its segment: %w", h.Offset(), atoll.ErrCorrupt)
	default:
		m.mu.Lock()
		s.salt.Store(uint64(salt))
		m.table.touch(o)
		m.mu.Unlock()
	}
	if salt != 0 && m.key.Load() == nil {
		return 0, errNoMediumKey(m.id, o)
	}
	return salt, nil
}

// saltsOf returns the salts of the segments that a head lists, nil if none has one.
func saltsOf(h catalog.Head) (salts map[atoll.Ordinal]crypt.Salt) {
	add := func(seg atoll.SegmentID, salt crypt.Salt) {
		if salt == 0 {
			return
		}
		if salts == nil {
			salts = map[atoll.Ordinal]crypt.Salt{}
		}
		salts[seg.Ordinal] = salt
	}
	for _, s := range h.Sealed {
		add(s.Seg, s.Salt)
	}
	for _, u := range h.Unsealed {
		add(u.Seg, u.Salt)
	}
	return salts
}

// key returns the medium's key as a note or a manifest has it, nil if none does.
func (f *finder) key() crypt.Wrapped {
	if f.rec != nil && f.rec.Medium.Encrypted() {
		return f.rec.Medium.Key
	}
	if f.newest == nil {
		return nil
	}
	return f.newest.Key
}
