// Package crypttest has keys for tests, and finds key streams that are used twice.
package crypttest

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// Secret returns the same secret for the same name.
func Secret(name string) [crypt.KeySize]byte { return sha256.Sum256([]byte(name)) }

// Key returns the cluster key of Secret(name).
func Key(name string) *crypt.ClusterKey { return crypt.NewClusterKey(Secret(name)) }

// WrappingKey derives, without package crypt, the key that wraps the keys of media.
func WrappingKey(t testing.TB, secret [crypt.KeySize]byte) []byte {
	t.Helper()
	key, err := hkdf.Key(sha256.New, secret[:], nil, "atoll key wrap 1", crypt.KeySize)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// MediumSecret unwraps a medium's key without package crypt, to search for it.
func MediumSecret(t testing.TB, secret [crypt.KeySize]byte, medium atoll.MediumID, w crypt.Wrapped) []byte {
	t.Helper()
	block, err := aes.NewCipher(WrappingKey(t, secret))
	if err != nil {
		t.Fatal(err)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil || len(w) != crypt.WrappedSize {
		t.Fatalf("wrapped key of %d bytes: %v", len(w), err)
	}
	key, err := gcm.Open(nil, w[16:28], w[28:], binary.BigEndian.AppendUint64(w[:16:16], uint64(medium)))
	if err != nil {
		t.Fatalf("unwrap the key of medium %v: %v", medium, err)
	}
	return key
}

// Ledger records the key stream of every block that is encrypted. It computes that from plaintext and
// ciphertext, so it holds however keys and counters are made. The zero Ledger is ready.
type Ledger struct {
	mu     sync.Mutex
	seen   map[[aes.BlockSize]byte]bool
	blocks int
	reused int
}

// Keyring returns a keyring with the keys of the given names, which reports to the ledger.
func (l *Ledger) Keyring(names ...string) *crypt.Keyring {
	var keys []*crypt.ClusterKey
	for _, name := range names {
		keys = append(keys, Key(name))
	}
	ring := crypt.NewKeyring(keys...)
	ring.Observe = l.Observe
	return ring
}

// Observe looks at the start of each block's key stream, which AES makes of key and counter alone.
func (l *Ledger) Observe(plaintext, ciphertext []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen == nil {
		l.seen = map[[aes.BlockSize]byte]bool{}
	}
	for at := 0; at < len(plaintext); at += atoll.BlockSize {
		var stream [aes.BlockSize]byte
		subtle.XORBytes(stream[:], plaintext[at:at+len(stream)], ciphertext[at:at+len(stream)])
		if l.seen[stream] {
			l.reused++
		}
		l.seen[stream] = true
		l.blocks++
	}
}

// Blocks returns how many blocks were encrypted.
func (l *Ledger) Blocks() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.blocks
}

// Err returns an error if a key and counter were used twice.
func (l *Ledger) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.reused > 0 {
		return fmt.Errorf("%d of %d blocks were encrypted with a key and counter that had been used before", l.reused, l.blocks)
	}
	return nil
}
