package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A key ends with the root token that has fetched it, at whichever server, and so does its connection.
func TestNBDEndsWithItsToken(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testNBDEndsWithItsToken)
}

func testNBDEndsWithItsToken(t *testing.T) {
	ctx := t.Context()
	first := start(t, testConfig(t, testDir(t), "--host", "first", "--nbd", "127.0.0.1:0", "--nbd-auth", "users"), Options{})
	leaving := start(t, testConfig(t, testDir(t), "--host", "leaving", "--roles", "node,gateway", "--disk", testDir(t),
		"--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{})
	eventually(t, "its token counts", func() bool {
		return first.membership.RootTokens.PeerGrant(leaving.home.Token) != nil && first.cat.State().RolesOf(leaving.home.ID()).Nodes > 0 &&
			first.cat.State().Certificates["server/"+first.home.ID()].BindsTokens
	})
	clienttest.CreateVolume(t, first, "disk", "")
	connect := func(issuer *Server) (url string, read func() error) {
		v, err := dialAPI(t, first.cfg.Listen, issuer.home.Token).Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk"})
		clienttest.NoError(t, err)
		keyed := slices.IndexFunc(v.Urls, func(url string) bool { return strings.Contains(url, "@@") })
		if keyed < 0 {
			t.Fatalf("no key in %q", v.Urls)
		}
		c, err := virtualtest.DialNBD(ctx, v.Urls[keyed], nbd.DialOptions{})
		clienttest.NoError(t, err)
		t.Cleanup(func() { _ = c.Close() })
		read = func() error { return c.ReadAt(ctx, make([]byte, 4096), 0) }
		clienttest.NoError(t, read())
		return v.Urls[keyed], read
	}
	_, readKept := connect(first)
	url, readEnded := connect(leaving)

	eventually(t, "the drain begins", func() bool {
		return errorOf(first.control.Hosts.DrainHost(ctx, &atollv1.DrainHostRequest{Host: "leaving", Remove: true})) == nil
	})
	eventually(t, "the connection ends", func() bool { return readEnded() != nil })
	if _, err := virtualtest.DialNBD(ctx, url, nbd.DialOptions{}); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("the key of an ended token: %v", err)
	}
	clienttest.NoError(t, readKept())
}
