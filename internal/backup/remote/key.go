package remote

import (
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// Key is the secret of an encrypted store: an age identity. It prints as its fingerprint.
type Key struct{ identity *age.X25519Identity }

// GenerateKey returns a new random key.
func GenerateKey() (*Key, error) {
	//lint:ignore SA1019 Earlier releases share stores with this one, and read only X25519 keys.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	return &Key{identity}, nil
}

// ParseKey reads the text of a key file, as Key.Secret or age-keygen writes it.
func ParseKey(text string) (*Key, error) {
	text, err := textfile.Decode([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("read the key: %w", err)
	}
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	if len(lines) == 1 {
		// age's error is not passed on: it may quote the key.
		if identity, err := age.ParseX25519Identity(textfile.Value(lines[0])); err == nil {
			return &Key{identity}, nil
		}
	}
	return nil, fmt.Errorf("a key is one line that begins with AGE-SECRET-KEY-1, and this is not one, or is mistyped: %w", atoll.ErrInvalid)
}

// Secret returns the key as one line of text.
func (k *Key) Secret() string { return k.identity.String() }

// Fingerprint identifies the key, and may be shown.
func (k *Key) Fingerprint() string { return hex.EncodeToString(k.derive("fingerprint", 8)) }

// Format implements fmt.Formatter.
func (k *Key) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "key "+k.Fingerprint()) }

// derive returns the key for one purpose. It returns zeros for a nil Key.
func (k *Key) derive(purpose string, size int) []byte {
	if k == nil {
		return make([]byte, size)
	}
	key, _ := hkdf.Key(sha256.New, []byte(k.Secret()), nil, "atoll remote "+purpose, size) // Only a huge size fails.
	return key
}
