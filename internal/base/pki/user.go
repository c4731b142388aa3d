package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/url"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MaxUserLife is the longest life of a user's certificate.
const MaxUserLife = 5 * 365 * 24 * time.Hour

// A user's certificate names the user as a URI, atoll://<cluster>/user/<name>, and
// is for clients only. No member takes it for that of a member.

const userPath = "/user/"

// UserCert is a certificate of a user with its key, in PEM.
type UserCert struct {
	Cert, Key, CA []byte
	Expires       time.Time
}

// IssueUser makes a key and a certificate for a user, valid from now for life.
func (ca *CA) IssueUser(name string, life time.Duration, now time.Time) (UserCert, error) {
	if name == "" || life <= 0 || life > MaxUserLife {
		return UserCert{}, fmt.Errorf("certificate of user %q for %v: want at most %v: %w", name, life, MaxUserLife, atoll.ErrInvalid)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return UserCert{}, fmt.Errorf("make key of user %q: %w", name, err)
	}
	end := now.Add(life)
	if end.After(ca.cert.NotAfter) {
		end = ca.cert.NotAfter
	}
	tmpl := &x509.Certificate{
		SerialNumber: serial(),
		Subject:      pkix.Name{CommonName: name, Organization: []string{"Atoll"}},
		URIs:         []*url.URL{{Scheme: "atoll", Host: ca.cluster.String(), Path: userPath + name}},
		NotBefore:    now.Add(-clockSkew),
		NotAfter:     end,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, ca.cert, &key.PublicKey, ca.key)
	if err != nil {
		return UserCert{}, fmt.Errorf("sign certificate of user %q: %w", name, err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return UserCert{}, fmt.Errorf("encode key of user %q: %w", name, err)
	}
	return UserCert{Cert: encodePEM(typeCert, der), Key: encodePEM(typeKey, secret), CA: ca.CertPEM(), Expires: end}, nil
}

// GatewayTLS is for listeners that serve users: TLS 1.2 or newer, with the member's
// certificate unless own has another. Clients may show a certificate of this cluster
// or of own's authority, or none: UserOf tells who they are. own may be nil.
func (i *Identity) GatewayTLS(own *tls.Config) *tls.Config {
	c := i.base()
	c.MinVersion = tls.VersionTLS12
	c.GetClientCertificate, c.GetCertificate = nil, i.certificateFor
	if own != nil && (len(own.Certificates) > 0 || own.GetCertificate != nil) {
		c.Certificates, c.GetCertificate = own.Certificates, own.GetCertificate
	}
	c.ClientAuth = tls.VerifyClientCertIfGiven
	if own != nil {
		return i.receiving(c, own.ClientCAs)
	}
	return i.receiving(c, nil)
}

// UserOf tells whose certificate the client of a GatewayTLS connection has shown:
// a user's, or a member's of the cluster. A certificate of another authority is that
// of the user whom its common name tells. Without a certificate both are empty.
func (i *Identity) UserOf(s *tls.ConnectionState) (user string, member bool, err error) {
	if s == nil || len(s.PeerCertificates) == 0 || len(s.VerifiedChains) == 0 {
		return "", false, nil
	}
	m, leaf := i.Member(), s.PeerCertificates[0]
	ours := false
	for _, chain := range s.VerifiedChains {
		ours = ours || m.trusts(chain[len(chain)-1])
	}
	if !ours {
		return leaf.Subject.CommonName, false, nil
	}
	if cluster, _, err := Identify(leaf); err == nil && cluster == m.cluster {
		return "", true, nil
	}
	if name := userIn(leaf); name != "" && leaf.URIs[0].Host == m.cluster.String() {
		return name, false, nil
	}
	return "", false, fmt.Errorf("certificate of %q names no user: %w", leaf.Subject.CommonName, atoll.ErrIdentity)
}
