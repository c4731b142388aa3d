package browse_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	client "github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestReadersOfCopies(t *testing.T) {
	tiertest.Standard(t)
	s := newServer(t)
	addVault(t, s, t.TempDir(), false)
	clienttest.CreateVolume(t, s, "disk", "")
	redis := clienttest.DialRedis(t, s)
	redis.Want("+OK", "SET greeting hello")
	copyToVault(t, s, "disk", "db0")
	redis.Want("+OK", "SELECT db0@1@vault")
	redis.Want("hello", "GET greeting")
	if clienttest.DialNBD(t, s, "disk@last@vault").Features().MultiConn {
		t.Error("a copy allows several connections")
	}
	for _, name := range []string{"disk", "db0"} {
		list, err := clienttest.API(t, s).Insight.ListClients(t.Context(), &atollv1.ListClientsRequest{Name: name})
		if err != nil || list.Total != 0 {
			t.Errorf("the clients of %s are %v, %v", name, list, err)
		}
	}

	clienttest.DialRedis(t, s).Want("*3", "SUBSCRIBE news")
	redis.Want(":1", "PUBLISH news hello")
	redis.Want("+OK", "SELECT 0")
	redis.Want("+OK", "SET greeting again")

	c, err := client.Dial(t.Context(), client.Options{Server: "unix:" + s.Socket()})
	clienttest.NoError(t, err)
	defer c.Close()
	_, err = c.Open(t.Context(), "disk@1@vault")
	if clienttest.WantError(t, err, atoll.ErrInvalid); !strings.Contains(fmt.Sprint(err), "atoll remote restore") {
		t.Errorf("the Go client gives no hint: %v", err)
	}
}

func TestRetentionSparesAnOpenCopy(t *testing.T) {
	tiertest.Extended(t)
	virtualtest.Run(t, testRetentionSparesAnOpenCopy)
}

func testRetentionSparesAnOpenCopy(t *testing.T) {
	dir := t.TempDir()
	s := newServer(t)
	addVault(t, s, dir, false)
	clienttest.CreateVolume(t, s, "disk", "")
	disk, c, cat := clienttest.OpenVolume(t, s, "disk"), clienttest.API(t, s), s.Env().Catalog
	rec, err := cat.MediumByName(t.Context(), "disk")
	clienttest.NoError(t, err)
	copyAndKeep := func(version uint64, want ...uint64) {
		t.Helper()
		clienttest.Put(t, disk, 0, 4096, byte(version))
		clienttest.CreateVersion(t, c, "", "disk")
		clienttest.Succeeds(t)(cat.UpdateRemoteCopy(t.Context(), rec, "vault", func(c *catalog.RemoteCopy) {
			c.Scheduled, c.Keep, c.Wanted = true, "daily=1", version
		}))
		clienttest.Eventually(t, fmt.Sprint("copies of the versions ", want), func() bool {
			list, _ := c.Remotes.ListCopies(t.Context(), &atollv1.ListCopiesRequest{Remote: "vault"})
			for _, j := range cat.State().RemoteJobs.All() {
				if j.Active() {
					return false
				}
			}
			return slices.EqualFunc(list.GetCopies(), want, func(c *atollv1.Copy, v uint64) bool { return c.Version == v })
		})
	}
	copyAndKeep(1, 1)
	open, _, err := clienttest.OpenExport(t.Context(), s, "disk@last@vault")
	clienttest.NoError(t, err)
	copyAndKeep(2, 1, 2)
	copyAndKeep(3, 1, 3)
	if got := clienttest.ByteAt(t, open, 0); got != 1 {
		t.Errorf("the open copy has %d", got)
	}
	clienttest.Release(s, open)
	clienttest.OpenVolume(t, s, "disk@last@vault") // The name no longer keeps the first copy open.
	clienttest.Eventually(t, "one lease", func() bool { leases, _ := objects(filepath.Join(dir, "leases")); return len(leases) == 1 })
	copyAndKeep(4, 3, 4)
}

// The memory for copies limits how many are open. Those without a client make way.
func TestOpenCopiesAreLimited(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		const limit = 8
		s := servertest.New(t, "--memory=320M")
		addVault(t, s, t.TempDir(), false)
		var names []string
		for i := range limit + 1 {
			names = append(names, fmt.Sprint("disk", i))
			clienttest.CreateVolume(t, s, names[i], "")
		}
		copyToVault(t, s, names...)
		for _, name := range names[1:limit] {
			clienttest.OpenVolume(t, s, name+"@1@vault")
		}
		first := clienttest.OpenVolume(t, s, names[0]+"@1@vault")
		_, _, err := clienttest.OpenExport(t.Context(), s, names[limit]+"@1@vault")
		clienttest.WantError(t, err, atoll.ErrUnavailable)
		clienttest.Release(s, first)
		clienttest.OpenVolume(t, s, names[limit]+"@1@vault")
	})
}
