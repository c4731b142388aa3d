package member

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
)

const chartName = "atoll-server-0.atoll-peers.atoll-storage-system.svc.cluster.local"

// A cluster is founded, and its certificate is renewed at a start, whatever the machine is called.
func TestHomeWithUnusualNames(t *testing.T) {
	cfg := Config{Data: t.TempDir(), Roles: []string{ControllerRole}, Hostname: "(none)"}
	for _, cfg.Advertise = range []string{"10.0.0.1", chartName} {
		h, err := OpenHome(t.Context(), &cfg)
		if err != nil {
			t.Fatal(err)
		}
		if !h.Identity.Member().Names([]string{cfg.Advertise}) {
			t.Errorf("the certificate lacks %s", cfg.Advertise)
		}
		if err := h.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// signAsRelease040 returns the hosts that a controller of that release would sign.
func signAsRelease040(hosts []string) ([]string, error) {
	if slices.ContainsFunc(hosts, func(h string) bool { return len(h) > 64 }) {
		return nil, atoll.ErrInvalid
	}
	return hosts, nil
}

// An older controller admits a server with a long name, and renews its certificate whenever that is needed.
func TestOlderControllerSignsWithoutLongNames(t *testing.T) {
	short, all := []string{"localhost"}, []string{"localhost", chartName}
	if got, err := requestCertificate(all, signAsRelease040); err != nil || !slices.Equal(got, short) {
		t.Errorf("join: got %v, %v", got, err)
	}
	ca, err := pki.NewCA(atoll.UUID{1}, time.Now().Add(-pki.MemberLife))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		age     time.Duration
		has     []string
		signer  string
		renewed bool
	}{
		"it is due":             {pki.MemberLife * 9 / 10, all, ca.Hash(), true},
		"the CA is replaced":    {0, all, "other", true},
		"it lacks a short name": {0, nil, ca.Hash(), true},
		"it lacks a long name":  {0, short, ca.Hash(), false},
	} {
		m, err := ca.IssueMember(pki.Grant{Member: "a", Hosts: c.has}, time.Now().Add(-c.age))
		if err != nil {
			t.Fatal(err)
		}
		got, err := requestRenewal(m, c.signer, all, all, signAsRelease040)
		explained := errors.Is(err, atoll.ErrInvalid) && strings.Contains(err.Error(), "upgrade")
		if c.renewed && !slices.Equal(got, short) || !c.renewed && !explained {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}
}
