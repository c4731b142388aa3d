package discovery

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
)

const (
	protocol = "atoll-discovery/1"
	// minSecret is the length of the shortest secret. Whoever connects sees the public key,
	// and can test guesses against it without the server.
	minSecret = 32
)

// CheckSecret returns an error unless a file holds a usable secret.
func CheckSecret(path string) error {
	_, err := readSecret(path)
	return err
}

func readSecret(path string) (string, error) {
	secret, err := textfile.ReadToken(path)
	if err != nil {
		return "", fmt.Errorf("read the peers' secret: %w: %w", err, atoll.ErrInvalid)
	}
	if len(secret) < minSecret {
		return "", fmt.Errorf("the peers' secret in %s has %d characters, want at least %d random ones: %w", path, len(secret), minSecret, atoll.ErrInvalid)
	}
	return secret, nil
}

// tlsConfig returns the settings for either end of a connection. It reads the file each
// time, so that the secret can be replaced while servers run.
func tlsConfig(secretFile string) (*tls.Config, error) {
	secret, err := readSecret(secretFile)
	if err != nil {
		return nil, err
	}
	seed, err := hkdf.Key(sha256.New, []byte(secret), nil, protocol, ed25519.SeedSize)
	if err != nil {
		return nil, fmt.Errorf("derive the peers' key: %w", err)
	}
	key := ed25519.NewKeyFromSeed(seed)
	public := key.Public().(ed25519.PublicKey)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		return nil, fmt.Errorf("make the peers' certificate: %w", err)
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{protocol},
		Certificates:           []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // VerifyConnection checks the peer's key instead.
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 || !public.Equal(s.PeerCertificates[0].PublicKey) {
				return fmt.Errorf("it has another secret: %w", atoll.ErrDenied)
			}
			return nil
		},
	}, nil
}
