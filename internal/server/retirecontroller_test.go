package server

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The members of etcd need real time. TestRetiredServerEnds goes on to the revocation.
func TestRemovedControllerRetires(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, ok := t.Context(), succeeds(t)
	first := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, first)
	counts := func(s *Server) bool { return first.membership.RootTokens.PeerGrant(s.home.Token) != nil }
	retiring := func(s *Server) bool { return first.cat.State().Certificates["server/"+s.home.ID()].Retiring }
	removed := func(roles string) *Server {
		s := start(t, testConfig(t, testDir(t), "--roles", roles, "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
		eventually(t, "it votes, and its token counts", func() bool {
			members, err := first.membership.Etcd().Members(ctx)
			return err == nil && len(members) == 2 && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.Learner }) && counts(s)
		})
		ok(first.control.Members.RemoveController(ctx, &atollv1.RemoveControllerRequest{Server: s.home.ID()}))
		return s
	}
	gateway := removed("controller,gateway")
	defer mustStop(t, gateway)
	only := removed("controller")
	defer mustStop(t, only)
	eventually(t, "the token of the server without a role ends", func() bool { return retiring(only) && !counts(only) })
	if retiring(gateway) || !counts(gateway) {
		t.Error("a gateway is retired")
	}
	addController(t, first, only.home.ID(), "")
	eventually(t, "a controller again is not retired", func() bool { return !retiring(only) && counts(only) })
}
