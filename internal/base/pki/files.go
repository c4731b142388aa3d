package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	iofs "io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// Names of the files in a directory.
const (
	fileCA        = "ca.crt"
	fileCAKey     = "ca.key"
	fileMember    = "member.crt"
	fileMemberKey = "member.key"
)

// Types of PEM blocks.
const (
	typeCert    = "CERTIFICATE"
	typeRequest = "CERTIFICATE REQUEST"
	typeKey     = "PRIVATE KEY"
)

// maxFile is the largest file that is read.
const maxFile = 1 << 20

// Save writes the CA into dir, which is made with mode 0700 if absent. ErrExist
// if there is another CA. Durable on return.
func (ca *CA) Save(dir string) error {
	if old, err := LoadCA(dir); err == nil && old.cert.Equal(ca.cert) {
		return nil
	} else if !errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("save CA in %s: there is one: %w", dir, atoll.ErrExist)
	}
	return save(dir, ca.key, fileCAKey, fileCA, ca.CertPEM())
}

// LoadCA reads the CA that Save wrote. ErrDenied if others may read its key.
func LoadCA(dir string) (*CA, error) {
	key, err := loadKey(filepath.Join(dir, fileCAKey))
	if err != nil {
		return nil, err
	}
	cert, err := loadCert(filepath.Join(dir, fileCA))
	if err != nil {
		return nil, err
	}
	ca, err := newCA(cert, key)
	if err != nil {
		return nil, fmt.Errorf("load CA from %s: %w", dir, err)
	}
	return ca, nil
}

// ParseCA makes a CA of its certificate and its key, as CertPEM and KeyPEM return
// them.
func ParseCA(certPEM, keyPEM []byte) (*CA, error) {
	cert, err := parseCert(certPEM)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, err
	}
	return newCA(cert, key)
}

func newCA(cert *x509.Certificate, key *ecdsa.PrivateKey) (*CA, error) {
	if !cert.IsCA || !key.PublicKey.Equal(cert.PublicKey) {
		return nil, fmt.Errorf("key and certificate do not belong together: %w", atoll.ErrInvalid)
	}
	if cluster, is := clusterOf(cert); is {
		return &CA{cert, key, cluster}, nil
	}
	return nil, fmt.Errorf("it names no cluster: %w", atoll.ErrInvalid)
}

// clusterOf returns the cluster whose authority a certificate is.
func clusterOf(cert *x509.Certificate) (cluster atoll.UUID, is bool) {
	for _, u := range cert.URIs {
		if u.Scheme == "atoll" && u.Path == "/ca" && cert.IsCA && cluster.UnmarshalText([]byte(u.Host)) == nil {
			return cluster, true
		}
	}
	return cluster, false
}

// Save writes key, certificate and CA certificates into dir, which is made with
// mode 0700 if absent, replacing what was there. Durable on return.
func (m *Member) Save(dir string) error {
	both := append(encodePEM(typeCert, m.leaf.Raw), m.CAPEM()...)
	return save(dir, m.key, fileMemberKey, fileMember, both)
}

// LoadMember reads what Member.Save wrote. ErrDenied if others may read the key.
func LoadMember(dir string) (*Member, error) {
	key, err := loadKey(filepath.Join(dir, fileMemberKey))
	if err != nil {
		return nil, err
	}
	data, err := readFile(filepath.Join(dir, fileMember))
	if err != nil {
		return nil, err
	}
	leaf, rest := pem.Decode(data)
	if leaf == nil || leaf.Type != typeCert {
		return nil, fmt.Errorf("load member from %s: no certificate: %w", dir, atoll.ErrInvalid)
	}
	cas, err := parseCerts(rest)
	if err != nil {
		return nil, fmt.Errorf("load member from %s: %w", dir, err)
	}
	return newMember(leaf.Bytes, key, cas)
}

// ServerFiles makes a configuration for a server from files that the user
// provides, in PEM. With clientCA, clients must show a certificate from it. cert and
// key may be empty, for GatewayTLS.
func ServerFiles(cert, key, clientCA string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	var err error
	if cert != "" {
		pair, err := textfile.KeyPair(cert, key)
		if err != nil {
			return nil, fileError("load certificate "+cert+" with key "+key, err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	if clientCA != "" {
		if c.ClientCAs, err = loadPool(clientCA); err != nil {
			return nil, err
		}
		c.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return c, nil
}

func loadPool(name string) (*x509.CertPool, error) {
	data, err := readFile(textfile.ExpandHome(name))
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if text, err := textfile.Decode(data); err != nil || !pool.AppendCertsFromPEM([]byte(text)) {
		return nil, fmt.Errorf("load CA certificates from %s: there are none: %w", name, atoll.ErrInvalid)
	}
	return pool, nil
}

// save writes a key and then the certificate that goes with it.
func save(dir string, key *ecdsa.PrivateKey, keyName, certName string, certs []byte) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode key: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fileError("make directory "+dir, err)
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return fileError("make directory "+dir+" private", err)
	}
	if err := writeFile(dir, keyName, encodePEM(typeKey, der)); err != nil {
		return err
	}
	return writeFile(dir, certName, certs)
}

// writeFile replaces a file, mode 0600, in one step and durably.
func writeFile(dir, name string, data []byte) error {
	path := filepath.Join(dir, name)
	if err := host.WriteUserFile(path, data, 0o600); err != nil {
		return fileError("write "+path, err)
	}
	return nil
}

func readFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, fileError("read "+name, err)
	}
	if info.Size() > maxFile || !info.Mode().IsRegular() {
		return nil, fmt.Errorf("read %s: not a small file: %w", name, atoll.ErrInvalid)
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, fileError("read "+name, err)
	}
	return data, nil
}

func loadKey(name string) (*ecdsa.PrivateKey, error) {
	data, err := readFile(name)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(name); err != nil || info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("read %s: others may read this key; run chmod 600 on it: %w", name, atoll.ErrDenied)
	}
	k, err := parseKey(data)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return k, nil
}

func parseKey(data []byte) (*ecdsa.PrivateKey, error) {
	der, err := decodePEM(typeKey, data)
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", atoll.ErrInvalid, err)
	}
	k, ok := key.(*ecdsa.PrivateKey)
	if !ok || k.Curve != elliptic.P256() {
		return nil, fmt.Errorf("key is not ECDSA P-256: %w", atoll.ErrInvalid)
	}
	return k, nil
}

func loadCert(name string) (*x509.Certificate, error) {
	data, err := readFile(name)
	if err != nil {
		return nil, err
	}
	c, err := parseCert(data)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return c, nil
}

func parseCert(data []byte) (*x509.Certificate, error) {
	der, err := decodePEM(typeCert, data)
	if err != nil {
		return nil, err
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse certificate: %w: %w", atoll.ErrInvalid, err)
	}
	return c, nil
}

// parseCerts returns all certificates of a text, at least one.
func parseCerts(data []byte) (list []*x509.Certificate, err error) {
	for len(list) == 0 || len(bytes.TrimSpace(data)) > 0 {
		c, err := parseCert(data)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
		_, data = pem.Decode(data)
	}
	return list, nil
}

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// decodePEM returns the first block, which must be of the given type.
func decodePEM(kind string, data []byte) ([]byte, error) {
	b, _ := pem.Decode(data)
	if b == nil || b.Type != kind {
		return nil, fmt.Errorf("no %s in PEM text: %w", strings.ToLower(kind), atoll.ErrInvalid)
	}
	return b.Bytes, nil
}

// fileError gives an error of the operating system its kind.
func fileError(what string, err error) error {
	kind := atoll.ErrInvalid
	switch {
	case errors.Is(err, iofs.ErrNotExist):
		kind = atoll.ErrNotExist
	case errors.Is(err, iofs.ErrPermission):
		kind = atoll.ErrDenied
	case errors.As(err, new(*iofs.PathError)):
		kind = atoll.ErrIO
	}
	return fmt.Errorf("%s: %w: %w", what, kind, err)
}
