package cbd

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// conf is what is read from client.conf.
type conf struct {
	servers            []string
	timeout, ioTimeout time.Duration
	precise, writeback bool
	token              string
	tls                *tls.Config // of calls; nil: the system's authorities
	dataTLS            *tls.Config // of reads and writes, with the certificate to show
}

// readConf reads a client.conf.
func readConf(path string) (*conf, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	keys, err := parseConfFile(text)
	if err != nil {
		return nil, err
	}
	c := &conf{token: keys.text("atoll.token")}
	if c.precise, err = keys.boolean("atoll.preciseOpen"); err != nil {
		return nil, err
	}
	if c.writeback, err = keys.boolean("atoll.writeback"); err != nil {
		return nil, err
	}
	if c.token == "" {
		c.token = os.Getenv("ATOLL_TOKEN")
	}
	for addr := range strings.SplitSeq(keys.text("mds.listen.addr"), ",") {
		if addr = strings.TrimSpace(addr); addr == "" {
			continue
		}
		if err := checkServer(addr); err != nil {
			return nil, keys.refuse("mds.listen.addr", err)
		}
		c.servers = append(c.servers, addr)
	}
	if len(c.servers) == 0 {
		return nil, fmt.Errorf("mds.listen.addr is missing")
	}
	if c.timeout, err = keys.milliseconds("atoll.timeoutMS", 20*time.Second); err != nil {
		return nil, err
	}
	if c.ioTimeout, err = keys.milliseconds("atoll.ioTimeoutMS", 45*time.Second); err != nil {
		return nil, err
	}
	if file := keys.text("atoll.caFile"); file != "" {
		if c.tls, err = trust(file); err != nil {
			return nil, keys.refuse("atoll.caFile", err)
		}
	}
	c.dataTLS = c.tls
	if cert := keys.text("atoll.certFile"); cert != "" {
		c.dataTLS = show(c.tls, cert, keys.text("atoll.keyFile"))
	}
	return c, nil
}

// checkServer refuses what is no address of a server.
func checkServer(addr string) error {
	if strings.HasPrefix(addr, "unix:") {
		return nil
	}
	hostport := addr
	if u, err := url.Parse(addr); err == nil && u.Host != "" {
		if u.Scheme != "http" && u.Scheme != "https" {
			return fmt.Errorf("address %q: want http or https", addr)
		}
		hostport = u.Host
	}
	if host, port, err := net.SplitHostPort(hostport); err != nil || host == "" || port == "" {
		return fmt.Errorf("address %q: want HOST:PORT", addr)
	}
	return nil
}

// trust returns settings that trust the authorities in a file.
func trust(file string) (*tls.Config, error) {
	pem, err := textfile.Read(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(pem)) {
		return nil, fmt.Errorf("%s holds no certificate", file)
	}
	return &tls.Config{RootCAs: pool, MinVersion: pki.MinVersionFor([]byte(pem))}, nil
}

// show adds a certificate to settings. Its files are read for each connection,
// so that it can be renewed; without a key file the first holds the key, too.
func show(base *tls.Config, certFile, keyFile string) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if base != nil {
		c = base.Clone()
	}
	if keyFile == "" {
		keyFile = certFile
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := textfile.KeyPair(certFile, keyFile)
		return &pair, err
	}
	return c
}
