package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The operator's certificate is for the very name by which servers reach each other.
func TestSuppliedCertificate(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "both.pem")
	renew := func(left time.Duration) *tls.Config {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		clienttest.NoError(t, err)
		tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"localhost"}, NotBefore: time.Now().Add(-80 * time.Hour), NotAfter: time.Now().Add(left)}
		cert, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
		clienttest.NoError(t, err)
		secret, err := x509.MarshalPKCS8PrivateKey(key)
		clienttest.NoError(t, err)
		text := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
		clienttest.NoError(t, os.WriteFile(file, text, 0o600))
		conf := &tls.Config{RootCAs: x509.NewCertPool()}
		conf.RootCAs.AppendCertsFromPEM(text)
		return conf
	}
	old := renew(time.Hour)
	s := start(t, testConfig(t, testDir(t), "--advertise", "localhost", "--tls-cert", file, "--tls-key", file), Options{})
	defer mustStop(t, s)
	_, port, _ := net.SplitHostPort(s.APIAddr())
	addr := "localhost:" + port
	second := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", addr, "--token", token(t, s, 0)), Options{})
	defer mustStop(t, second)
	_, err := client(t, second).Users.CertifyUser(t.Context(), &atollv1.CertifyUserRequest{Name: "root"}) // The first server has the CA.
	clienttest.NoError(t, err)

	warns := func(conf *tls.Config) (bool, error) {
		c, err := api.NewClient("https://"+addr, api.Credential{Token: s.home.Token}, conf)
		clienttest.NoError(t, err)
		defer c.Close()
		r, err := c.Cluster.Diagnose(t.Context(), &atollv1.DiagnoseRequest{})
		return slices.ContainsFunc(r.GetFindings(), func(f *atollv1.Finding) bool { return strings.Contains(f.What, "tls-cert expires") }), err
	}
	if warned, err := warns(old); !warned || err != nil {
		t.Errorf("an hour before its end, doctor warns: %v, %v", warned, err)
	}
	fresh := renew(100 * time.Hour)
	eventually(t, "the new certificate is served", func() bool { warned, err := warns(fresh); return !warned && err == nil })
}
