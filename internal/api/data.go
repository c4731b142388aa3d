package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/url"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Reachable tells how to reach an address at which a server offers data, given the
// host that the server's API was found at, and whether that is this machine. Sockets
// and loopback addresses mean the same on the server's machine only; a server that
// listens everywhere is where it was found.
func Reachable(uri, host string, local bool) (string, bool) {
	u, err := url.Parse(uri)
	if err != nil {
		return "", false
	}
	if strings.Contains(u.Scheme, "+unix") {
		return uri, local
	}
	ip := net.ParseIP(u.Hostname())
	switch {
	case ip != nil && ip.IsUnspecified() && host == "":
		return uri, true
	case ip != nil && ip.IsUnspecified():
		port := u.Port()
		if u.Host = host; port != "" {
			u.Host = net.JoinHostPort(host, port)
		} else if strings.Contains(host, ":") {
			u.Host = "[" + host + "]"
		}
		return u.String(), true
	}
	return uri, local || !atoll.Loopback(u.Hostname())
}

// reachable returns those of a volume's addresses that can be reached from here.
func reachable(origin failover.Address, uris []string) []string {
	host, local := origin.Host(), origin.Local()
	var out []string
	for _, uri := range uris {
		if to, ok := Reachable(uri, host, local); ok {
			out = append(out, to)
		}
	}
	return out
}

// localize leaves in an answer the addresses that can be reached from here.
func localize(origin failover.Address, msg any) {
	switch m := msg.(type) {
	case *atollv1.Volume:
		m.Urls = reachable(origin, m.Urls)
	case *atollv1.ListVolumesResponse:
		for _, v := range m.Volumes {
			v.Urls = reachable(origin, v.Urls)
		}
	case *atollv1.BeginImportResponse:
		m.Urls = reachable(origin, m.Urls)
	}
}

// TLS returns the configuration for https, which fits the cluster's nbds, too; nil
// if there is none.
func (c *Client) TLS() *tls.Config { return c.tls }

// TLSFor returns the configuration for a volume's URL. A client on a Unix socket needs no CA file
// to reach the primary on another host, because it can trust its server to name the CA.
func (c *Client) TLSFor(ctx context.Context, uri string) *tls.Config {
	if c.tls != nil || !strings.HasPrefix(uri, "nbds:") || len(c.servers) != 1 || c.servers[0].Socket == "" {
		return c.tls
	}
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	list, err := c.Members.ListCertificates(ctx, &atollv1.ListCertificatesRequest{})
	if err != nil {
		return nil // The handshake then reports an unknown authority.
	}
	roots := x509.NewCertPool()
	for _, authority := range list.Authorities {
		roots.AppendCertsFromPEM([]byte(authority.Certificate))
	}
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13} // This version asks for the cluster's certificate.
}
