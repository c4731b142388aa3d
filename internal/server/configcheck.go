package server

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/cluster/member"
)

// refuse returns an error about a setting, with its value and where that comes from.
func (c *Config) refuse(key, format string, args ...any) error {
	all := c.Settings()
	s := all[slices.IndexFunc(all, func(s Setting) bool { return s.Key == key })]
	return fmt.Errorf("setting %s = %q (%s): %s: %w", key, s.Value, s.Origin, fmt.Sprintf(format, args...), atoll.ErrInvalid)
}

// CheckStart finds what a start would refuse in the settings and in the files that they name.
// It changes nothing and opens no port, so it may run beside a server.
func (c *Config) CheckStart() error {
	for _, check := range []func() error{c.checkAddresses, c.checkDirectories, c.checkFirstStart, c.checkCertificates, c.checkKeyFile, c.checkPeerSecret} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) checkAddresses() error {
	type endpoint struct {
		host string
		port int
	}
	users := map[endpoint]string{}
	claim := func(key, addr string, ports int) error {
		host, service, err := net.SplitHostPort(addr)
		if err != nil {
			return c.refuse(key, "want host:port")
		}
		first, err := net.LookupPort("tcp", service)
		if err != nil || first+ports > 1<<16 {
			return c.refuse(key, "want a port up to %d", 1<<16-ports)
		}
		for port := first; first != 0 && port < first+ports; port++ {
			if other, taken := users[endpoint{host, port}]; taken {
				return c.refuse(key, "port %d is taken by the setting %s", port, other)
			}
			users[endpoint{host, port}] = key
		}
		return nil
	}
	ports := 2
	if c.has("controller") && len(c.Etcd) == 0 {
		ports++
	}
	if len(c.Peers) > 0 {
		ports = discoveryPort + 1
	}
	err := claim("listen", c.Listen, ports)
	if err == nil && c.has("gateway") && c.NBD != "" && c.NBD != "none" {
		err = claim("nbd", c.NBD, 1)
	}
	if err == nil && c.has("gateway") && c.Redis != "" && c.Redis != "none" && c.origins["redis"] != "default" {
		err = claim("redis", c.Redis, 1)
	}
	if err == nil && c.has("gateway") && c.S3 != "" && c.S3 != "none" {
		err = claim("s3", c.S3, 1)
	}
	return err
}

func (c *Config) checkDirectories() error {
	isFile := func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && !info.IsDir() || errors.Is(err, syscall.ENOTDIR)
	}
	if c.Data == "" || isFile(c.Data) {
		return c.refuse("data", "want a directory")
	}
	for i, disk := range c.Disks {
		switch {
		case !c.has("node"):
		case slices.Contains(c.Disks[:i], disk):
			return c.refuse("disk", "%s is named twice", disk)
		case isFile(disk):
			return c.refuse("disk", "%s is not a directory", disk)
		}
	}
	return nil
}

// checkFirstStart checks what only matters until the data directory belongs to a cluster.
func (c *Config) checkFirstStart() error {
	if _, err := os.Stat(filepath.Join(c.Data, member.RecordFile)); !errors.Is(err, os.ErrNotExist) || len(c.Peers) > 0 {
		return nil
	}
	if c.Join == "" {
		if !c.has("controller") {
			return c.refuse("roles", "a server without the controller role cannot create a cluster; add the role, or set join and token")
		}
		return nil
	}
	if _, err := pki.ParseToken(c.Token); err != nil {
		return fmt.Errorf("setting token (%s): %w", c.origins["token"], err)
	}
	return nil
}

func (c *Config) checkCertificates() error {
	for _, files := range []struct{ key, cert, private, ca string }{
		{"tls-cert", c.PublicCert, c.PublicKey, ""}, {"nbd-tls-cert", c.TLSCert, c.TLSKey, ""}, {"nbd-tls-ca", "", "", c.TLSCA},
		{"etcd-cert", c.EtcdCert, c.EtcdKey, ""}, {"etcd-ca", "", "", c.EtcdCA},
	} {
		if (files.cert == "") != (files.private == "") {
			return c.refuse(files.key, "a certificate and its key must be given together")
		}
		if _, err := pki.ServerFiles(files.cert, files.private, files.ca); err != nil {
			return fmt.Errorf("setting %s (%s): %w", files.key, c.origins[files.key], err)
		}
	}
	if c.EtcdPasswordFile != "" {
		if _, err := textfile.ReadPassword(c.EtcdPasswordFile); err != nil {
			return c.refuse("etcd-password-file", "%v", err)
		}
	}
	return nil
}
