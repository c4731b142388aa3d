package crypt

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Salt makes the counters of a segment differ from those of an earlier one with the same
// ordinal (EN1). A segment without one, 0, is not encrypted.
type Salt uint64

// NewSalt returns a random, nonzero salt.
func NewSalt() Salt {
	for {
		var p [8]byte
		rand.Read(p[:])
		if s := Salt(binary.BigEndian.Uint64(p[:])); s != 0 {
			return s
		}
	}
}

// Sum turns the checksum of a block of the segment, as it is stored, into the one that
// indexes keep. Thus a block that is read with a wrong salt, or with none, fails their check.
func (s Salt) Sum(stored uint32) uint32 { return stored ^ uint32(s) ^ uint32(s>>32) }

// MediumKey is a medium's key, ready for use. It may be used concurrently.
type MediumKey struct {
	block   cipher.Block
	observe Observer
}

// Format prints nothing of the key, whatever the verb.
func (k *MediumKey) Format(f fmt.State, _ rune) { fmt.Fprint(f, "(key)") }

// Segment is the cipher of the blocks that are first written to one segment. With a zero Salt
// they are not encrypted; with another, Key is required.
type Segment struct {
	Key     *MediumKey
	Salt    Salt
	Ordinal atoll.Ordinal
}

// counter returns the first counter block of a block.
func (s Segment) counter(block atoll.BlockNo) (c [aes.BlockSize]byte) {
	binary.BigEndian.PutUint64(c[0:], uint64(s.Salt))
	binary.BigEndian.PutUint32(c[8:], uint32(s.Ordinal))
	binary.BigEndian.PutUint32(c[12:], uint32(block)*(atoll.BlockSize/aes.BlockSize))
	return c
}

// Encrypter returns the key stream from a block on. The caller gives it whole blocks in the
// order of their places, and never other contents for the same place (EN1).
func (s Segment) Encrypter(block atoll.BlockNo) cipher.Stream {
	counter := s.counter(block)
	stream := cipher.NewCTR(s.Key.block, counter[:])
	if s.Key.observe != nil {
		return observed{stream, s.Key.observe}
	}
	return stream
}

// Decrypt decrypts in place the whole blocks that were first written from block on, and applies
// Salt.Sum to sums, their checksums.
func (s Segment) Decrypt(block atoll.BlockNo, p []byte, sums []uint32) {
	counter := s.counter(block)
	cipher.NewCTR(s.Key.block, counter[:]).XORKeyStream(p, p)
	for i := range sums {
		sums[i] = s.Salt.Sum(sums[i])
	}
}

// Observer is called with all data that is encrypted, so that tests can look for a key stream that is used
// twice. It may be called concurrently, and keeps neither slice.
type Observer func(plaintext, ciphertext []byte)

type observed struct {
	cipher.Stream
	observe Observer
}

func (o observed) XORKeyStream(dst, src []byte) {
	if len(src) > 0 && &src[0] == &dst[0] { // The observer needs the plaintext.
		src = append([]byte(nil), src...)
	}
	o.Stream.XORKeyStream(dst, src)
	o.observe(src, dst[:len(src)])
}
