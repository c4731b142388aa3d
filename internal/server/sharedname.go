package server

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// maxSharedNames keeps the shared names and S3 domains within the number that a CA of any release signs.
const maxSharedNames = 16

// checkCertifiedHosts refuses a setting whose host cannot be in the server's certificate.
func (c *Config) checkCertifiedHosts() error {
	hostOf := func(addr string) string {
		host, _, _ := net.SplitHostPort(addr) // "none" has no host.
		return host
	}
	for _, s := range []struct{ key, host string }{
		{"advertise", c.Advertise}, {"redis-advertise", c.RedisAdvertise}, {"listen", hostOf(c.Listen)}, {"nbd", hostOf(c.NBD)},
		{"redis", c.redisHost()}, // This comes last, because it may be one of the others.
	} {
		if fault := pki.HostFault(s.host); s.host != "" && fault != "" {
			return c.refuse(s.key, "the server's certificate needs an IP address or a host name, and %s", fault)
		}
	}
	return nil
}

// checkSharedNames checks the names that clients are given, which is stricter than checkCertifiedHosts.
func (c *Config) checkSharedNames() error {
	if len(c.SharedNames) > maxSharedNames {
		return c.refuse("shared-name", "want at most %d names", maxSharedNames)
	}
	if fault := clientHostFault(c.ClientAdvertise); c.ClientAdvertise != "" && fault != "" {
		return c.refuse("client-advertise", "want one IP address or a host name, without a port: %s", fault)
	}
	for _, name := range c.SharedNames {
		if fault := clientHostFault(name); fault != "" {
			return c.refuse("shared-name", "%q: want one IP address or a host name, without a port: %s", name, fault)
		}
	}
	name, _, _ := net.SplitHostPort(c.S3)
	if fault := clientNameFault(strings.TrimSuffix(name, ".")); name != "" && net.ParseIP(name) == nil && fault != "" {
		return c.refuse("s3", "%q cannot be in a certificate: want an IP address without a zone, or a host name: %s", name, fault)
	}
	if len(c.SharedNames)+2*len(c.S3Domains) > maxSharedNames { // A domain also needs its wildcard.
		return c.refuse("s3-domain", "want at most %d domains, and one less for every two shared names", maxSharedNames/2)
	}
	for _, domain := range c.S3Domains {
		if fault := clientNameFault(domain); fault != "" {
			return c.refuse("s3-domain", "%q: want a host name such as s3.example.com, without a port: %s", domain, fault)
		}
	}
	return nil
}

// clientHostFault returns why clients cannot be given a host, or "".
func clientHostFault(host string) string {
	switch ip := net.ParseIP(host); {
	case ip == nil:
		return clientNameFault(host)
	case ip.IsUnspecified():
		return "clients cannot connect to a wildcard address"
	}
	return ""
}

// clientNameFault is clientHostFault for what has to be a name.
func clientNameFault(name string) string {
	fault := pki.HostFault(name)
	if fault == "" && !regexp.MustCompile(`^\w[\w-]*(\.\w[\w-]*)*$`).MatchString(name) {
		return "each label of a host name begins with a letter or a digit"
	}
	return fault
}

// sharedURL returns the URL of a volume or file system at the first shared name and this server's port, or "".
func (s *Server) sharedURL(v *atollv1.Volume) string {
	if len(s.cfg.SharedNames) == 0 {
		return ""
	}
	shared := func(addr string) string {
		_, port, _ := net.SplitHostPort(addr) // A listener's address always has a port.
		return net.JoinHostPort(s.cfg.SharedNames[0], port)
	}
	if v.Kind == string(catalog.KindFS) {
		u := url.URL{Scheme: "https", Host: shared(s.apiAddr), Path: files.Prefix + v.Name + "/"}
		if atoll.Loopback(s.cfg.Listen) {
			u.Scheme = "http"
		}
		return u.String()
	}
	for _, uri := range v.Urls { // The primary's URL supplies the access key and the TLS mode.
		if a, err := nbd.ParseURI(uri); err == nil && a.Network == "tcp" {
			a.Addr = shared(cmp.Or(s.NBDAddr(), a.Addr))
			return a.String()
		}
	}
	return ""
}
