package redis_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Celery finds mymaster in SENTINEL MASTERS, and selects 0 for its broker and 1 for results.
func TestMymasterIsDB0(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMymasterIsDB0)
}

func testMymasterIsDB0(t *testing.T) {
	all := startSentinels(t, 2)
	s, stopping := all[0], all[1]
	c := dialRedis(t, s)
	c.want("+OK", "SET k broker")
	moveTo(t, s, "db0", stopping)
	before := c.master("mymaster")
	if list := c.flat("SENTINEL masters"); !strings.Contains(list, "name mymaster ip "+strings.Replace(before, " ", " port ", 1)) {
		t.Errorf("mymaster is at %s, but the list is %s", before, list)
	}
	celery := dialMaster(t, before)
	celery.want("broker", "GET k")
	celery.want("+OK", "SELECT 1")
	celery.want("+OK", "SET k result")

	events := subscribeToSwitches(t, s)
	mustStop(t, stopping)
	after := c.master("db0")
	for _, name := range []string{"db0", "mymaster"} {
		if got, want := events.flatReply(), "message +switch-master "+name+" "+before+" "+after; got != want {
			t.Errorf("the event is %q, want %q", got, want)
		}
	}

	// A database of that name comes first, and its clients never reach db0.
	createNamed(t, s, "mymaster", "")
	if c.master("mymaster") == after {
		t.Error("the alias hides a database")
	}
	clienttest.Succeeds(t)(s.Control().Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "mymaster"}))
	c.wantFlat("*-1", "SENTINEL get-master-addr-by-name mymaster")
	if list := c.flat("SENTINEL masters"); strings.Contains(list, "mymaster") {
		t.Errorf("a removed database is listed: %s", list)
	}
}

// A user who may not use the database mymaster is not sent to db0, although the name has no port yet.
func TestDeniedMymasterIsNoAlias(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDeniedMymasterIsNoAlias)
}

func testDeniedMymasterIsNoAlias(t *testing.T) {
	s := startSentinels(t, 1)[0]
	bob := logInNewUser(t, s, "bob")
	createNamed(t, s, "mymaster", "")
	bob.wantFlat("*-1", "SENTINEL get-master-addr-by-name mymaster")
	if list := bob.flat("SENTINEL masters"); strings.Contains(list, "mymaster") {
		t.Errorf("bob sees %s", list)
	}
}
