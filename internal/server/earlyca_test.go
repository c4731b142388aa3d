package server

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// beginLater gives stopped controllers the certificates that release 0.4.0 made under a clock that was ahead.
func beginLater(t *testing.T, configs []*Config, ahead time.Duration) {
	load := func(dir, name string) tls.Certificate {
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
		noError(t, err)
		return pair
	}
	ca, begins := load(filepath.Join(configs[0].Data, "ca"), "ca"), time.Now().Add(ahead)
	sign := func(c *x509.Certificate) []byte {
		c.NotBefore, c.NotAfter = begins, c.NotAfter.Add(ahead)
		der, err := x509.CreateCertificate(rand.Reader, c, ca.Leaf, c.PublicKey, ca.PrivateKey)
		noError(t, err)
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	caPEM := sign(ca.Leaf)
	for _, cfg := range configs {
		keys := filepath.Join(cfg.Data, member.KeysDir)
		noError(t, os.WriteFile(filepath.Join(keys, "member.crt"), append(sign(load(keys, "member").Leaf), caPEM...), 0o600))
		noError(t, os.WriteFile(filepath.Join(cfg.Data, "ca", "ca.crt"), caPEM, 0o600))
		noError(t, os.Remove(filepath.Join(cfg.Data, member.CredentialFile)))
	}
}

// Controllers whose CA is not valid yet form a quorum. Doctor names the cause, and its command ends it.
func TestCAThatIsNotValidYet(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	var configs []*Config
	for range 3 {
		configs = append(configs, testConfig(t, testDir(t), "--redis", "none", "--roles", "controller"))
	}
	servers := startControllers(t, configs...)
	for _, s := range servers {
		mustStop(t, s)
	}
	beginLater(t, configs, 3*365*24*time.Hour)
	servers = startTogether(t, configs...)
	for _, s := range servers {
		defer mustStop(t, s)
	}
	named := func() bool {
		findings, err := servers[0].monitor.Diagnose(t.Context())
		noError(t, err)
		return slices.ContainsFunc(findings, func(f *atollv1.Finding) bool { return strings.Contains(f.What, "CA is not valid before") })
	}
	if !named() {
		t.Error("doctor does not name the CA")
	}
	succeeds(t)(servers[0].control.Members.ReplaceAuthority(t.Context(), &atollv1.ReplaceAuthorityRequest{After: durationpb.New(0)}))
	for _, s := range servers {
		eventually(t, "etcd runs with the new CA alone", func() bool {
			trusted, err := os.ReadFile(s.home.Path(member.KeysDir, "ca.crt"))
			return err == nil && strings.Count(string(trusted), "BEGIN") == 1
		})
		if begins := s.membership.Certificate().Begins(); time.Now().Before(begins) {
			t.Errorf("the new certificate begins on %v", begins)
		}
	}
	if named() {
		t.Error("doctor still names the CA")
	}
	eventually(t, "all servers have a quorum, and none restarts its etcd", func() bool {
		_, restarting := servers[0].cat.State().Leaders["etcd-restart"]
		return !restarting && !slices.ContainsFunc(servers, func(s *Server) bool { return !s.session().Valid() })
	})
}

func TestStartNamesAnInvalidCertificate(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		var c wrongClock
		first := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, first)
		s := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), c.options())
		defer mustStop(t, s)
		for skew, hint := range map[time.Duration]string{0: "", 10 * hundredDays: "join again", 100 * hundredDays: "replace-authority"} {
			c.set(skew)
			if got := api.Hint(s.membership.ExplainByClock(os.ErrDeadlineExceeded)); !strings.Contains(got, hint) || (got == "") != (hint == "") {
				t.Errorf("with a clock that is %v ahead, the hint is %q", skew, got)
			}
		}
		c.set(0)
	})
}
