package mimei_test

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	gateway "github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/mimei"
)

// Clients that connect to different servers before any has the sessions all reach the same one.
func TestMiMeiConnectionsBeforeFirstLogin(t *testing.T) {
	first := servertest.New(t)
	second := servertest.Join(t, first)
	defer mustStop(t, first)
	defer mustStop(t, second)
	local, remote := clienttest.DialMiMei(t, first), clienttest.DialMiMei(t, second)
	guest, err := local.Login()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := remote.SessionInfo(guest.Sid); err != nil {
		t.Errorf("a guest's session at the other server: %v", err)
	}
	if _, err := first.Env().Catalog.MediumByName(t.Context(), gateway.SystemName); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("a guest's login has made MiMei's database, which would be in the way of a restore: %v", err)
	}
	sid := loginMiMei(t, remote)
	if _, err := local.MMCreate(sid, "", "", "x", mimei.Database, 0); err != nil {
		t.Errorf("a user's session at the other server: %v", err)
	}
}

// The same holds after the server that had them has ended without a successor.
func TestMiMeiConnectionsAfterFailover(t *testing.T) {
	store := servertest.New(t, "--roles", "controller,node")
	defer mustStop(t, store)
	home := servertest.Join(t, store)
	loginMiMei(t, clienttest.DialMiMei(t, home))
	mustStop(t, home)
	first, second := servertest.Join(t, store), servertest.Join(t, store)
	defer mustStop(t, first)
	defer mustStop(t, second)
	local, remote := clienttest.DialMiMei(t, first), clienttest.DialMiMei(t, second)
	clienttest.Succeeds(t)(local.Login())
	if _, err := local.MMCreate(loginMiMei(t, remote), "", "", "x", mimei.Database, 0); err != nil {
		t.Errorf("a user's session at the other server: %v", err)
	}
}

// An elected server in maintenance does not get the sessions, because they would end with its restart.
func TestMiMeiConnectionsAvoidMaintenance(t *testing.T) {
	first := servertest.New(t)
	second := servertest.Join(t, first, "--host", "second")
	defer mustStop(t, first)
	defer mustStop(t, second)
	clienttest.Succeeds(t)(clienttest.DialMiMei(t, second).Login())
	clienttest.Succeeds(t)(first.Control().Hosts.StartMaintenance(t.Context(), &atollv1.StartMaintenanceRequest{Host: "second", Duration: durationpb.New(time.Hour), Force: true}))
	cat := first.Env().Catalog
	clienttest.Eventually(t, "the first server knows of it", func() bool { return cat.State().Maintenance.Has("second") })
	loginMiMei(t, clienttest.DialMiMei(t, first))
	if rec, err := cat.MediumByName(t.Context(), gateway.SystemName); err != nil || !clienttest.Has(first, rec.ID) {
		t.Errorf("the first server does not have the sessions: %v", err)
	}
}

// A server that has lost the sessions keeps neither connections nor handles.
func TestMiMeiConnectionFollowsSessions(t *testing.T) {
	first := servertest.New(t)
	second := servertest.Join(t, first)
	defer mustStop(t, first)
	defer mustStop(t, second)
	c := clienttest.DialMiMei(t, first)
	sid := loginMiMei(t, c)
	mid, err := c.MMCreate(sid, "", "", "x", mimei.Database, 0)
	if err != nil {
		t.Fatal(err)
	}
	clienttest.Succeeds(t)(c.MMOpen(sid, mid, ""))
	clienttest.Succeeds(t)(first.Control().Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: gateway.SystemName, To: second.APIAddr(), Force: true}))
	sid = loginMiMei(t, clienttest.DialMiMei(t, second))
	if _, err := c.MMOpen(sid, mid, ""); !errors.Is(err, mimei.ErrUnavailable) {
		t.Fatalf("the first call after the move: %v, want ErrUnavailable", err)
	}
	if _, err := first.Control().Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: "mimei/" + mid, To: second.APIAddr()}); err != nil {
		t.Errorf("the old handle keeps its medium in use: %v", err)
	}
	if _, err := c.MMOpen(sid, mid, ""); err != nil {
		t.Errorf("the second call after the move: %v", err)
	}
}
