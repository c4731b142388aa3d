package nbd_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestPlainWritesAreDurable(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testPlainWritesAreDurable)
}

func testPlainWritesAreDurable(t *testing.T) {
	gateway, primary := servertest.Pair(t)
	ctx, control := t.Context(), client(t, gateway)
	// survives writes without a flush, and reads the result over a new connection after the primary has died.
	survives := func(t *testing.T, c *nbd.Client, name, text string) {
		t.Helper()
		writeAt(t, c, "-----", 0, true)
		writeAt(t, c, "write", 0, false)
		clienttest.NoError(t, c.Zero(ctx, 0, 1, true, false))
		loseCache(t, primary, name)
		wantText(t, dialNBD(t, gateway, name), text)
	}
	const kept, lost = "\x00rite", "-----"
	open := func(t *testing.T, at *server.Server, name string) *nbd.Client {
		t.Helper()
		openAt(t, primary, name)
		return dialNBD(t, at, name)
	}

	// Every release stores "writeback" for a volume without options.
	for name, cache := range map[string]string{"default": "", "earlier": "writeback"} {
		t.Run(name, func(t *testing.T) {
			create(t, gateway, name, cache)
			survives(t, open(t, primary, name), name, kept)
		})
	}
	t.Run("after a handover to the gateway", func(t *testing.T) {
		create(t, gateway, "moved", "")
		openAt(t, gateway, "moved")
		c := dialNBD(t, primary, "moved")
		openAt(t, primary, "moved")
		survives(t, c, "moved", kept)
	})
	t.Run("at a gateway that cannot replay", func(t *testing.T) {
		create(t, gateway, "shared", "")
		c := open(t, gateway, "shared")
		writeAt(t, c, "first", 0, false)
		writeAt(t, dialNBD(t, primary, "shared"), "other", 0, false)
		survives(t, c, "shared", kept)
	})
	t.Run("not for clients that notice a loss", func(t *testing.T) {
		create(t, gateway, "own", "")
		openAt(t, primary, "own")
		uri := nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(primary), Export: "own"}.String()
		c, err := virtualtest.DialNBD(ctx, uri, nbd.DialOptions{Cached: true})
		clienttest.NoError(t, err)
		defer c.Close()
		survives(t, c, "own", lost)

		openAt(t, primary, "own")
		c, err = clienttest.DialAttachment(t, primary, "own", nbd.Attachment{ID: atoll.UUID{1}, Generation: 1})
		clienttest.NoError(t, err)
		survives(t, c, "own", lost)
	})
	t.Run("not on a volatile volume or its clone", func(t *testing.T) {
		set := func(name, cache string) error {
			return clienttest.ErrorOf(control.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: name, Cache: &cache}))
		}
		create(t, gateway, "fast", "")
		clienttest.NoError(t, set("fast", "volatile"))
		clienttest.Succeeds(t)(control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "fast", Name: "clone"}))
		survives(t, open(t, primary, "clone"), "clone", lost)
		want(t, set("fast", "writethrough"), atoll.ErrInvalid)
		clienttest.NoError(t, set("fast", "writeback"))
		survives(t, open(t, primary, "fast"), "fast", kept)
	})
}
