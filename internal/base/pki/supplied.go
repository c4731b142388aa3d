package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/textfile"
)

// reloadEvery is how old the last reading of a Supplied's files may be at a handshake.
const reloadEvery = time.Second

// Supplied is a server certificate from the operator's files, which follows changes of those files.
// Its methods may be called concurrently.
type Supplied struct {
	certFile, keyFile string
	log               *slog.Logger
	now               func() time.Time
	reading           atomic.Bool
	last              atomic.Pointer[reading]
}

// reading is the result of reading the files once.
type reading struct {
	at   time.Time
	pair *tls.Certificate // pair is from an earlier reading if err is set.
	err  error
}

// LoadSupplied reads a certificate, followed by its chain, and its key, both in PEM.
func LoadSupplied(certFile, keyFile string, log *slog.Logger) (*Supplied, error) {
	s := &Supplied{certFile: certFile, keyFile: keyFile, log: log, now: time.Now}
	first := s.read()
	s.last.Store(first)
	return s, first.err
}

func (s *Supplied) read() *reading {
	pair, err := textfile.KeyPair(s.certFile, s.keyFile)
	if err != nil {
		err = fileError("load certificate "+s.certFile+" with key "+s.keyFile, err)
	}
	return &reading{s.now(), &pair, err}
}

// Current returns the newest pair that the files have held, and why they hold none now, if so. A renewal
// replaces the two files one after the other, so a failure must not interrupt the service.
func (s *Supplied) Current() (*tls.Certificate, error) {
	if s.now().Sub(s.last.Load().at) >= reloadEvery && s.reading.CompareAndSwap(false, true) { // Others do not wait for the disk.
		defer s.reading.Store(false)
		old, fresh := s.last.Load(), s.read()
		if fresh.err != nil {
			fresh.pair = old.pair
		}
		switch {
		case fresh.err != nil && (old.err == nil || old.err.Error() != fresh.err.Error()):
			s.log.Warn("certificate not reloaded; the previous one stays in use", "err", fresh.err)
		case !bytes.Equal(fresh.pair.Leaf.Raw, old.pair.Leaf.Raw):
			s.log.Info("certificate reloaded", "file", s.certFile, "ends", fresh.pair.Leaf.NotAfter)
		}
		s.last.Store(fresh)
	}
	last := s.last.Load()
	return last.pair, last.err
}

// GetCertificate is for the field of that name of a tls.Config.
func (s *Supplied) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	pair, _ := s.Current() // Current has logged the error.
	return pair, nil
}

// Supply makes OpenTLS and GatewayTLS show s to clients that ask for one of its names.
func (i *Identity) Supply(s *Supplied) { i.supplied.Store(s) }

// Supplied returns what Supply was given, or nil.
func (i *Identity) Supplied() *Supplied { return i.supplied.Load() }

// certificateFor chooses the certificate for a listener that serves users.
func (i *Identity) certificateFor(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if s := i.Supplied(); s != nil && h.ServerName != "" && !wantsClusterCA(h) {
		if pair, _ := s.Current(); pair.Leaf.VerifyHostname(h.ServerName) == nil { // Current has logged the error.
			return pair, nil
		}
	}
	return i.Member().certificate(), nil
}

// wantsClusterCA recognizes the clients of ClientTLS, PinnedTLS and TrustTLS, which accept only the cluster's CA
// under any name. In every release, servers and holders of a credential offer TLS 1.3 alone and no ALPN. Browsers
// and curl offer ALPN, and TLS libraries also offer TLS 1.2 unless they are told not to.
func wantsClusterCA(h *tls.ClientHelloInfo) bool {
	return len(h.SupportedProtos) == 0 && !slices.Contains(h.SupportedVersions, tls.VersionTLS12)
}

// MinVersionFor returns the oldest TLS version that a client should offer if it trusts only the CAs in casPEM.
// If all of them are clusters' CAs, that version asks a server for the cluster's certificate.
func MinVersionFor(casPEM []byte) uint16 {
	cas, err := parseCerts(casPEM)
	if err != nil || slices.ContainsFunc(cas, func(c *x509.Certificate) bool { _, is := clusterOf(c); return !is }) {
		return tls.VersionTLS12
	}
	return tls.VersionTLS13
}
