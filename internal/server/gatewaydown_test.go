package server

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCutOffGatewayIsReported(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	cfg := testConfig(t, testDir(t), "--advertise", natHost)
	forwardPort(t, cfg.Listen)
	port := forwardPort(t, listen.PortAfter(cfg.Listen, 1))
	first := start(t, cfg, Options{})
	defer mustStop(t, first)
	join := func(host string) *Server {
		at := strings.Replace(cfg.Listen, "127.0.0.1", natHost, 1)
		s := start(t, testConfig(t, testDir(t), "--host", host, "--roles", "gateway", "--join", at, "--token", token(t, first, 0)), Options{})
		eventually(t, "the gateway is recorded", func() bool {
			_, err := first.membership.Etcd().Get(t.Context(), "/atoll/gateways/1/"+s.home.ID())
			return err == nil
		})
		return s
	}
	stopped, returning, lost := join("stopped"), join("returning"), join("lost")
	defer mustStop(t, returning)
	defer mustStop(t, lost)
	reported := func(s *Server) bool {
		for _, p := range statusOf(t, first).Problems {
			if p.Code == "gateway-down" && p.Object == s.home.ID() {
				return true
			}
		}
		return false
	}
	mustStop(t, stopped)

	port.closed.Store(true)
	eventually(t, "both gateways are reported", func() bool { return reported(returning) && reported(lost) })
	if reported(stopped) {
		t.Error("a gateway that stopped cleanly is reported")
	}
	succeeds(t)(first.membership.RevokeCertificate(t.Context(), &atollv1.RevokeCertificateRequest{Server: lost.home.ID()}))
	port.closed.Store(false)
	awaitHealthy(t, first)
}
