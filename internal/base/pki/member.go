package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Member is a member's certificate with its key and the CA that it comes from, and
// which other CAs of the cluster the member takes certificates of. It is immutable.
type Member struct {
	leaf    *x509.Certificate
	key     *ecdsa.PrivateKey
	ca      *x509.Certificate
	others  []*x509.Certificate // CAs beside ca, while one takes the place of another
	cluster atoll.UUID
	id      string
}

// newMember makes a member of a certificate. The first of the CAs has signed it.
func newMember(der []byte, key *ecdsa.PrivateKey, cas []*x509.Certificate) (*Member, error) {
	ca := cas[0]
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse member certificate: %w: %w", atoll.ErrInvalid, err)
	}
	if !key.PublicKey.Equal(leaf.PublicKey) {
		return nil, fmt.Errorf("member certificate is for another key: %w", atoll.ErrInvalid)
	}
	if err := leaf.CheckSignatureFrom(ca); err != nil {
		return nil, fmt.Errorf("member certificate is not from this CA: %w: %w", atoll.ErrIdentity, err)
	}
	cluster, id, err := Identify(leaf)
	if err != nil {
		return nil, err
	}
	return &Member{leaf, key, ca, cas[1:], cluster, id}, nil
}

// ID returns the member's id.
func (m *Member) ID() string { return m.id }

// Cluster returns the member's cluster.
func (m *Member) Cluster() atoll.UUID { return m.cluster }

// Roles returns the roles in the certificate.
func (m *Member) Roles() []string { return m.leaf.Subject.OrganizationalUnit }

// Expires returns the end of the certificate's life.
func (m *Member) Expires() time.Time { return m.leaf.NotAfter }

// Begins returns the beginning of the certificate's life.
func (m *Member) Begins() time.Time { return m.leaf.NotBefore }

// Renew returns when the certificate should be renewed: when a third of MemberLife is left.
func (m *Member) Renew() time.Time { return m.leaf.NotAfter.Add(-MemberLife / 3) }

// Due reports whether the certificate should be replaced: near its end, if Apple's systems refuse its span, or if it
// was issued by a clock that was far ahead. A time before the CA's is wrong, and would only give an expired one.
func (m *Member) Due(now time.Time) bool {
	unfit := m.Expires().Sub(m.Begins()) > maxValidity || now.Before(m.Begins())
	return !now.Before(m.Renew()) || unfit && !now.Before(m.ca.NotBefore)
}

// Request asks for another certificate for the member's key. Accept makes the
// renewed member of the answer.
func (m *Member) Request() (*Request, error) { return requestFor(m.key) }

// Names reports whether the certificate names all these hosts.
func (m *Member) Names(hosts []string) bool {
	return !slices.ContainsFunc(hosts, func(h string) bool { return m.leaf.VerifyHostname(h) != nil })
}

// CAPEM returns the CA's certificate, and behind it those of the others.
func (m *Member) CAPEM() []byte {
	text := encodePEM(typeCert, m.ca.Raw)
	for _, c := range m.others {
		text = append(text, encodePEM(typeCert, c.Raw)...)
	}
	return text
}

// Trusted returns the certificates of all CAs that the member trusts, always in the same
// order.
func (m *Member) Trusted() []byte {
	cas := append([]*x509.Certificate{m.ca}, m.others...)
	slices.SortFunc(cas, func(a, b *x509.Certificate) int { return bytes.Compare(a.Raw, b.Raw) })
	var text []byte
	for _, c := range cas {
		text = append(text, encodePEM(typeCert, c.Raw)...)
	}
	return text
}

// Trusting returns the member as one that takes certificates of its CA and of those in
// casPEM, and of no others. ErrIdentity for one of another cluster.
func (m *Member) Trusting(casPEM []byte) (*Member, error) {
	cas, err := parseCerts(casPEM)
	if err != nil {
		return nil, err
	}
	fresh := *m
	fresh.others = nil
	for _, c := range cas {
		if cluster, is := clusterOf(c); !is || cluster != m.cluster {
			return nil, fmt.Errorf("trust CA %q: it does not belong to cluster %v: %w", c.Subject.CommonName, m.cluster, atoll.ErrIdentity)
		}
		if !fresh.trusts(c) {
			fresh.others = append(fresh.others, c)
		}
	}
	return &fresh, nil
}

// trusts reports whether the member takes certificates of a CA.
func (m *Member) trusts(ca *x509.Certificate) bool {
	return ca.Equal(m.ca) || slices.ContainsFunc(m.others, ca.Equal)
}

// addTo adds the CAs to a pool.
func (m *Member) addTo(p *x509.CertPool) *x509.CertPool {
	p.AddCert(m.ca)
	for _, c := range m.others {
		p.AddCert(c)
	}
	return p
}

// CAHash returns the SHA-256 of the CA's certificate in hexadecimal.
func (m *Member) CAHash() string { return certHash(m.ca) }

// certificate is the chain that the member shows: with the CA, so that a joiner
// can compare its hash.
func (m *Member) certificate() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{m.leaf.Raw, m.ca.Raw}, PrivateKey: m.key, Leaf: m.leaf}
}

// Request is a certificate request with its key, on the side of a joiner.
type Request struct {
	key *ecdsa.PrivateKey
	pem []byte
}

// NewRequest makes a key and a request to certify it.
func NewRequest() (*Request, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make member key: %w", err)
	}
	return requestFor(key)
}

func requestFor(key *ecdsa.PrivateKey) (*Request, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "atoll member"}}, key)
	if err != nil {
		return nil, fmt.Errorf("make certificate request: %w", err)
	}
	return &Request{key, encodePEM(typeRequest, der)}, nil
}

// PEM returns what is sent to the CA.
func (r *Request) PEM() []byte { return r.pem }

// Accept joins the request's key with the answer: the certificate and the CA's, behind
// which others may follow that are to be trusted. caHash is that of the token.
// ErrIdentity if the CA is another.
func (r *Request) Accept(certPEM, caPEM []byte, caHash string) (*Member, error) {
	cas, err := parseCerts(caPEM)
	if err != nil {
		return nil, err
	}
	if certHash(cas[0]) != caHash {
		return nil, fmt.Errorf("CA has hash %s, not %s: %w", certHash(cas[0]), caHash, atoll.ErrIdentity)
	}
	der, err := decodePEM(typeCert, certPEM)
	if err != nil {
		return nil, err
	}
	return newMember(der, r.key, cas)
}

// serverRoles are the roles of members that serve others.
var serverRoles = [...]string{"controller", "node", "gateway"}

// IsServer reports whether a certificate is that of a server: it names one of its
// roles. It does not verify the certificate.
func IsServer(c *x509.Certificate) bool {
	for _, r := range serverRoles {
		if slices.Contains(c.Subject.OrganizationalUnit, r) {
			return true
		}
	}
	return false
}

// Identify returns the cluster and the member that a certificate names. It does
// not verify the certificate. ErrIdentity if it names none.
func Identify(c *x509.Certificate) (cluster atoll.UUID, member string, err error) {
	var found *url.URL
	for _, u := range c.URIs {
		if u.Scheme != "atoll" {
			continue
		}
		if found != nil {
			return cluster, "", fmt.Errorf("certificate of %q names more than one member: %w", c.Subject.CommonName, atoll.ErrIdentity)
		}
		found = u
	}
	if found == nil || found.RawQuery != "" || found.Fragment != "" || found.User != nil {
		return cluster, "", fmt.Errorf("certificate of %q names no member: %w", c.Subject.CommonName, atoll.ErrIdentity)
	}
	member, ok := strings.CutPrefix(found.Path, "/member/")
	if !ok || !plain(member) {
		return cluster, "", fmt.Errorf("certificate of %q names no member: %w", c.Subject.CommonName, atoll.ErrIdentity)
	}
	if cluster.UnmarshalText([]byte(found.Host)) != nil {
		return cluster, "", fmt.Errorf("certificate of %q names no cluster: %w", c.Subject.CommonName, atoll.ErrIdentity)
	}
	return cluster, member, nil
}
