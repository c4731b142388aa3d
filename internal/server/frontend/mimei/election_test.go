package mimei_test

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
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
	near, far := clienttest.DialMiMei(t, first), clienttest.DialMiMei(t, second)
	guest, err := near.Login()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := far.SessionInfo(guest.Sid); err != nil {
		t.Errorf("a guest's session at the other server: %v", err)
	}
	sid := loginMiMei(t, far)
	if _, err := near.MMCreate(sid, "", "", "x", mimei.Database, 0); err != nil {
		t.Errorf("a user's session at the other server: %v", err)
	}
}

// A connection does not stay at a server that has lost the sessions.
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
	clienttest.Succeeds(t)(first.Control().MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: gateway.SystemName, To: second.APIAddr(), Force: true}))
	if _, err := c.MMOpen(sid, mid, ""); !errors.Is(err, mimei.ErrUnavailable) {
		t.Fatalf("the first call after the move: %v, want ErrUnavailable", err)
	}
	if _, err := c.MMOpen(loginMiMei(t, c), mid, ""); err != nil {
		t.Errorf("after a new login: %v", err)
	}
}
