package remote

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"io"

	"filippo.io/age"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func checksum(p []byte) uint32 { return crc32.Checksum(p, crc32.MakeTable(crc32.Castagnoli)) }

// sealer makes and opens envelopes.
type sealer struct {
	key                               *Key // key is nil for a plaintext store.
	recipient                         age.Recipient
	fingerprint, nameKey, envelopeKey []byte
}

func newSealer(key *Key) *sealer {
	s := &sealer{
		key:         key,
		fingerprint: key.derive("fingerprint", 8),
		nameKey:     key.derive("names", 32),
		envelopeKey: key.derive("envelopes", 32),
	}
	if key != nil {
		s.recipient = key.identity.Recipient()
	}
	return s
}

func (s *sealer) encrypts() bool { return s.key != nil }

func (s *sealer) mediumDir(medium string) mediumDir {
	mac := hmac.New(sha256.New, s.nameKey)
	mac.Write([]byte(medium))
	return mediumDir(hex.EncodeToString(mac.Sum(nil))[:mediumDirLength])
}

func (s *sealer) tag(name string, envelope []byte) []byte {
	mac := hmac.New(sha256.New, s.envelopeKey)
	mac.Write(append([]byte(name), 0))
	mac.Write(envelope)
	return mac.Sum(nil)
}

func (s *sealer) seal(kind objectKind, name string, body []byte) ([]byte, error) {
	out := bytes.NewBuffer(make([]byte, headerSize, len(body)+512))
	if s.encrypts() {
		w, err := age.Encrypt(out, s.recipient)
		if err == nil {
			_, err = w.Write(body)
		}
		if err == nil {
			err = w.Close()
		}
		if err != nil {
			return nil, fmt.Errorf("encrypt %s: %w", name, err)
		}
	} else {
		out.Write(body)
	}
	p := out.Bytes()
	if len(p)-headerSize > maxBody {
		return nil, fmt.Errorf("%s has %d bytes: %w", name, len(p), atoll.ErrTooLarge)
	}
	copy(p, magic)
	binary.LittleEndian.PutUint16(p[8:], formatVersion)
	p[10] = byte(kind)
	if s.encrypts() {
		p[11] = 1
	}
	copy(p[12:], s.fingerprint)
	binary.LittleEndian.PutUint32(p[20:], uint32(len(p)-headerSize))
	binary.LittleEndian.PutUint32(p[24:], checksum(p[:24]))
	return append(p, s.tag(name, p)...), nil
}

// envelopeSize checks the header at the start of p, and returns the size of its envelope. The error
// is ErrCorrupt, ErrVersion or ErrIdentity.
func (s *sealer) envelopeSize(p []byte) (int, error) {
	if len(p) < headerSize || string(p[:8]) != magic || binary.LittleEndian.Uint32(p[24:]) != checksum(p[:24]) {
		return 0, fmt.Errorf("bad header: %w", atoll.ErrCorrupt)
	}
	encrypted, length := p[11] != 0, binary.LittleEndian.Uint32(p[20:])
	switch version := binary.LittleEndian.Uint16(p[8:]); {
	case version > formatVersion:
		return 0, fmt.Errorf("it has format %d, and this program reads %d: %w", version, formatVersion, atoll.ErrVersion)
	case encrypted && !s.encrypts():
		return 0, fmt.Errorf("it is encrypted with key %x, and no key was given: %w", p[12:20], atoll.ErrIdentity)
	case !encrypted && s.encrypts():
		return 0, fmt.Errorf("it is not encrypted, but a key was given: %w", atoll.ErrIdentity)
	case !bytes.Equal(p[12:20], s.fingerprint):
		return 0, fmt.Errorf("it is encrypted with key %x, not with key %x: %w", p[12:20], s.fingerprint, atoll.ErrIdentity)
	case length > maxBody:
		return 0, fmt.Errorf("bad length: %w", atoll.ErrCorrupt)
	}
	return headerSize + int(length) + tagSize, nil
}

// open returns the body of the envelope at the start of p.
func (s *sealer) open(kind objectKind, name string, p []byte) ([]byte, error) {
	size, err := s.envelopeSize(p)
	if err != nil {
		return nil, err
	}
	if len(p) < size {
		return nil, fmt.Errorf("it is cut short: %w", atoll.ErrCorrupt)
	}
	if !hmac.Equal(p[size-tagSize:size], s.tag(name, p[:size-tagSize])) || p[10] != byte(kind) {
		return nil, fmt.Errorf("bad checksum: %w", atoll.ErrCorrupt)
	}
	body := p[headerSize : size-tagSize]
	if !s.encrypts() {
		return body, nil
	}
	r, err := age.Decrypt(bytes.NewReader(body), s.key.identity)
	if err == nil {
		body, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, fmt.Errorf("decrypt: %v: %w", err, atoll.ErrCorrupt)
	}
	return body, nil
}
