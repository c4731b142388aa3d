package server

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A server and a restore reach an external etcd that wants a client certificate.
func TestExternalEtcdWithTLS(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, keys := t.Context(), testDir(t)
	issuer, err := member.OpenHome(ctx, testConfig(t, keys).memberConfig()) // This provides a CA and a certificate.
	if err != nil {
		t.Fatal(err)
	}
	files := kv.EtcdTLS{Cert: issuer.Path(member.KeysDir, "member.crt"), Key: issuer.Path(member.KeysDir, "member.key"), CA: filepath.Join(keys, "etcd-ca.pem")}
	if err := errors.Join(os.WriteFile(files.CA, issuer.Authority().CertPEM(), 0o600), issuer.Close()); err != nil {
		t.Fatal(err)
	}
	config := func() *Config {
		addr := freePort(t)
		e, err := kv.StartEtcd(ctx, kv.EtcdOptions{Dir: testDir(t), Name: "one", ClientAddr: addr, PeerTLS: files})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		return testConfig(t, testDir(t), "--redis", "none", "--etcd", "https://"+addr, "--etcd-ca", files.CA, "--etcd-cert", files.Cert, "--etcd-key", files.Key)
	}
	s := start(t, config(), Options{})
	create(t, s, "disk", "writethrough")
	var backup bytes.Buffer
	if err := s.membership.WriteBackup(ctx, &backup); err != nil {
		t.Fatal(err)
	}

	empty := config()
	untrusting := *empty
	untrusting.EtcdCA = ""
	if _, err := Refill(ctx, &untrusting, testLog(t), bytes.NewReader(backup.Bytes())); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("restore without the CA: %v", err)
	}
	if _, err := Refill(ctx, empty, testLog(t), &backup); err != nil {
		t.Fatal(err)
	}
}
