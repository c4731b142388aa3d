package server

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// These limits keep the shared names and S3 domains within what a CA of any release signs.
const (
	maxSharedNames     = 16
	maxSharedNameBytes = 64
)

func (c *Config) checkSharedNames() error {
	if len(c.SharedNames) > maxSharedNames {
		return c.refuse("shared-name", "want at most %d names", maxSharedNames)
	}
	hostName := regexp.MustCompile(`^\w[\w-]*(\.\w[\w-]*)*$`)
	invalid := func(name string) bool {
		ip := net.ParseIP(name)
		malformed := ip == nil && !hostName.MatchString(name)
		return ip.IsUnspecified() || malformed || len(name) > maxSharedNameBytes
	}
	if c.ClientAdvertise != "" && invalid(c.ClientAdvertise) {
		return c.refuse("client-advertise", "want one IP address or a host name of at most %d characters, without a port", maxSharedNameBytes)
	}
	for _, name := range c.SharedNames {
		if invalid(name) {
			return c.refuse("shared-name", "%q: want one IP address or a host name of at most %d characters, without a port", name, maxSharedNameBytes)
		}
	}
	name, _, _ := net.SplitHostPort(c.S3)
	validName := hostName.MatchString(strings.TrimSuffix(name, ".")) && len(name) <= maxSharedNameBytes
	if name != "" && net.ParseIP(name) == nil && !validName {
		return c.refuse("s3", "%q cannot be in a certificate: want an IP address without a zone, or a host name of at most %d characters", name, maxSharedNameBytes)
	}
	if len(c.SharedNames)+2*len(c.S3Domains) > maxSharedNames { // A domain also needs its wildcard.
		return c.refuse("s3-domain", "want at most %d domains, and one less for every two shared names", maxSharedNames/2)
	}
	for _, domain := range c.S3Domains {
		if !hostName.MatchString(domain) || len(domain) > maxSharedNameBytes {
			return c.refuse("s3-domain", "%q: want a host name of at most %d characters such as s3.example.com, without a port", domain, maxSharedNameBytes)
		}
	}
	return nil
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
		if listen.Loopback(s.cfg.Listen) {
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
