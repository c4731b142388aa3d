package crypt

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Seal encrypts a short text that belongs to a medium but is stored outside it. The key derives
// from the medium's, so a rotation of the cluster key leaves the text readable.
func (r *Keyring) Seal(medium atoll.MediumID, w Wrapped, text []byte) ([]byte, error) {
	aead, err := r.sealer(medium, w)
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, text, nil), nil
}

// Unseal is the inverse of Seal. It returns ErrCorrupt for anything that Seal has not made with this key.
func (r *Keyring) Unseal(medium atoll.MediumID, w Wrapped, sealed []byte) ([]byte, error) {
	aead, err := r.sealer(medium, w)
	if err != nil {
		return nil, err
	}
	text, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, fmt.Errorf("decrypt with the key of medium %v: %w", medium, atoll.ErrCorrupt)
	}
	return text, nil
}

func (r *Keyring) sealer(medium atoll.MediumID, w Wrapped) (cipher.AEAD, error) {
	secret, err := r.secret(medium, w)
	if err != nil {
		return nil, err
	}
	defer clear(secret)
	key, err := hkdf.Key(sha256.New, secret, nil, "atoll sealed text 1", KeySize)
	if err != nil {
		return nil, err
	}
	defer clear(key)
	return cipher.NewGCMWithRandomNonce(newAES(key))
}
