package crypt

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A cluster key is 32 bytes. HKDF-SHA256 without a salt derives from it:
//
//	info                 length
//	"atoll key id 1"      8      the key's id, shown as 16 hexadecimal digits
//	"atoll key wrap 1"   32      the AES-256 key that wraps the keys of media
//
// A medium's key is 32 random bytes. Its record in the catalog ("key", in base64), its
// notes and its manifests hold it wrapped:
//
//	 0   4  magic "ATMK"
//	 4   1  version (1)
//	 5   1  cipher suite of the medium's blocks (1 = AES-256-CTR)
//	 6   2  0
//	 8   8  id of the cluster key
//	16  12  random nonce
//	28  32  the medium's key, encrypted with AES-256-GCM
//	60  16  GCM's tag; the associated data are bytes 0 to 15 and the medium (8, big-endian)
//
// GCM encrypts as CTR does from the counter block of the nonce and 00 00 00 02.
//
// In a segment that has a salt, the payload of records of kind 16 and above is encrypted with
// AES-256-CTR under the key of the segment's medium. The first counter block of a 4 KiB block
// is, in big-endian numbers:
//
//	 0   8  salt of the segment
//	 8   4  ordinal of the segment
//	12   4  number of the block in the segment, times 256
//
// Compaction and erasure coding copy blocks as they are. A block that has moved keeps the
// counter of its first place, and stays plaintext if that segment has no salt. Checksums in
// headers and footers are those of the stored bytes. The check bits of a location are made
// from that checksum XOR both halves of the salt.
const (
	wrappedMagic   = "ATMK"
	wrappedVersion = 1
	suiteCTR       = 1
	wrappedHeader  = 16

	// KeySize is the length of a cluster key, and of a medium's key, in bytes.
	KeySize = 32
	// WrappedSize is the length of a Wrapped in bytes.
	WrappedSize = wrappedHeader + 12 + KeySize + 16
)

// KeyID identifies a cluster key without revealing anything about it. The empty KeyID means no key.
type KeyID string

// Wrapped is a medium's key, encrypted with a cluster key. It is never changed in place.
type Wrapped []byte

// KeyID returns the id of the cluster key that wraps w, or "" if w has the wrong length.
func (w Wrapped) KeyID() KeyID {
	if len(w) != WrappedSize {
		return ""
	}
	return KeyID(hex.EncodeToString(w[8:wrappedHeader]))
}

func (w Wrapped) check() error {
	switch {
	case len(w) < wrappedHeader || string(w[:4]) != wrappedMagic:
		return fmt.Errorf("parse wrapped key: no magic: %w", atoll.ErrCorrupt)
	case w[4] != wrappedVersion || w[5] != suiteCTR:
		return fmt.Errorf("parse wrapped key: version %d with cipher suite %d, this program knows %d with %d: %w",
			w[4], w[5], wrappedVersion, suiteCTR, atoll.ErrVersion)
	case len(w) != WrappedSize:
		return fmt.Errorf("parse wrapped key: %d bytes, want %d: %w", len(w), WrappedSize, atoll.ErrCorrupt)
	}
	return nil
}

// ClusterKey is what Atoll derives from one of the operator's keys.
type ClusterKey struct {
	id   [8]byte
	aead cipher.AEAD
}

// NewClusterKey derives the key id and the wrapping key from secret, which it does not retain.
func NewClusterKey(secret [KeySize]byte) *ClusterKey {
	derive := func(info string, n int) []byte {
		p, err := hkdf.Key(sha256.New, secret[:], nil, info, n)
		atoll.Assert(err == nil, "derive a key: %v", err)
		return p
	}
	aead, err := cipher.NewGCMWithRandomNonce(newAES(derive("atoll key wrap 1", KeySize)))
	atoll.Assert(err == nil, "prepare GCM: %v", err)
	return &ClusterKey{id: [8]byte(derive("atoll key id 1", 8)), aead: aead}
}

func newAES(key []byte) cipher.Block {
	block, err := aes.NewCipher(key)
	atoll.Assert(err == nil, "prepare AES: %v", err)
	return block
}

// ID returns the key's id.
func (k *ClusterKey) ID() KeyID { return KeyID(hex.EncodeToString(k.id[:])) }

// Format prints the id only, whatever the verb.
func (k *ClusterKey) Format(f fmt.State, _ rune) { fmt.Fprint(f, k.ID()) }

func associated(header []byte, medium atoll.MediumID) []byte {
	return binary.BigEndian.AppendUint64(header[:wrappedHeader:wrappedHeader], uint64(medium))
}

func (k *ClusterKey) wrap(medium atoll.MediumID, secret []byte) Wrapped {
	header := append(append([]byte(wrappedMagic), wrappedVersion, suiteCTR, 0, 0), k.id[:]...)
	return k.aead.Seal(header, nil, secret, associated(header, medium))
}

// unwrap decrypts a medium's key. w must have passed check.
func (k *ClusterKey) unwrap(medium atoll.MediumID, w Wrapped) ([]byte, error) {
	secret, err := k.aead.Open(nil, nil, w[wrappedHeader:], associated(w, medium))
	if err != nil {
		return nil, fmt.Errorf("cluster key %s does not unwrap the key of medium %v: %w", k.ID(), medium, ErrKey)
	}
	return secret, nil
}
