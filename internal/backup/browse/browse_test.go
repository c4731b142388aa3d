package browse_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCopiesOfALostCluster(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testCopiesOfALostCluster)
}

func testCopiesOfALostCluster(t *testing.T) {
	const size = 300 << 10
	dir, ok := t.TempDir(), clienttest.Succeeds(t)
	lost := newServer(t)
	addVault(t, lost, dir, false)
	createFiles(t, lost, 8, size)
	clienttest.CreateVolume(t, lost, "disk", "")
	clienttest.Put(t, clienttest.OpenVolume(t, lost, "disk"), 8192, 4096, 7)
	clienttest.DialRedis(t, lost).Want("+OK", "SET greeting hello")
	copyToVault(t, lost, "photos", "disk", "db0")
	db0, err := lost.Env().Catalog.MediumByName(t.Context(), "db0")
	clienttest.NoError(t, err)
	source := fmt.Sprintf("%s/%s", lost.Env().Catalog.State().Cluster.ID, db0.ID)
	clienttest.Stop(t, lost)

	s := newServer(t)
	addVault(t, s, dir, true)

	t.Run("volume", func(t *testing.T) {
		got, want := make([]byte, 4), []byte{0, 0, 7, 7}
		clienttest.NoError(t, clienttest.DialNBD(t, s, "disk@1@vault").ReadAt(t.Context(), got, 8190))
		var ranges []string
		clienttest.NoError(t, clienttest.OpenVolume(t, s, "disk@1@vault").Extents(t.Context(), 0, 16384, func(n int64, hole bool) bool {
			ranges = append(ranges, fmt.Sprint(n, hole))
			return true
		}))
		if !bytes.Equal(got, want) || !slices.Equal(ranges, []string{"8192 true", "4096 false", "4096 true"}) {
			t.Errorf("read %v, in the ranges %v", got, ranges)
		}
	})
	t.Run("database", func(t *testing.T) {
		redis := clienttest.DialRedis(t, s)
		redis.Want("+OK", "SET greeting unrelated")
		_, err := clienttest.API(t, s).Insight.ListKeys(t.Context(), &atollv1.ListKeysRequest{Name: "db0@last@vault"})
		if !strings.Contains(fmt.Sprint(err), source[:8]+"/") {
			t.Errorf("the name of an unrelated medium: %v", err)
		}
		redis.Want("+OK", "SELECT "+source+"@last@vault")
		redis.Want("hello", "GET greeting")
		keys, err := clienttest.API(t, s).Insight.ListKeys(t.Context(), &atollv1.ListKeysRequest{Name: source + "@1@vault"})
		if len(keys.GetKeys()) != 1 {
			t.Errorf("the keys are %v, %v", keys, err)
		}
	})
	clienttest.CreateUsers(t, s)
	t.Run("files", func(t *testing.T) {
		wantFile(t, s, "/fs/photos@1@vault:/0/1", contents(1, size))
		wantFile(t, s, "/fs/photos@last@vault/0/1", contents(1, size))
		if status, page := clienttest.Send(t, s, "carol", "GET", "/fs/photos@1@vault:/0/", "", "Accept", "text/html"); status != http.StatusOK {
			t.Errorf("the directory's page: %d %s", status, page)
		}
		ok(s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "saved", Kind: "fs"}))
		clienttest.Send(t, s, "carol", "COPY", "/fs/photos@1@vault:/0/1", "", "Destination", "/fs/saved:/back")
		wantFile(t, s, "/fs/saved:/back", contents(1, size))
	})
	t.Run("refusals", func(t *testing.T) {
		ok(s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs", Owner: "alice"}))
		for _, c := range []struct {
			user, name string
			action     auth.Action
			want       error
		}{
			{"alice", "photos@1@vault", auth.Read, atoll.ErrDenied}, // She owns the medium of that name here.
			{"alice", "none@1@none", auth.Read, atoll.ErrDenied},
			{"carol", "photos@1@vault", auth.Write, atoll.ErrReadOnly},
			{"carol", "photos@2@vault", auth.Read, atoll.ErrNotExist},
			{"carol", "photos@1@none", auth.Read, atoll.ErrNotExist},
			{"carol", source + "@1@vault", auth.Read, atoll.ErrInvalid},
		} {
			_, _, err := s.Env().Router.Open(t.Context(), route.Request{Credential: auth.LoggedIn(c.user), Action: c.action, Kind: catalog.KindFS, Name: c.name})
			clienttest.WantError(t, err, c.want)
		}
		status, _ := clienttest.Send(t, s, "alice", "POST", "/atoll.v1.InsightService/ListKeys", `{"name":"db0@1@vault"}`, "Content-Type", "application/json")
		copying, _ := clienttest.Send(t, s, "alice", "COPY", "/fs/photos@1@vault:/0/1", "", "Destination", "/fs/photos:/hers")
		diff, _ := get(t, s, "/fs/photos:/?diff=1@vault")
		if status != http.StatusForbidden || copying != http.StatusForbidden || diff != http.StatusBadRequest {
			t.Errorf("a user's keys: %d; a user's COPY: %d; a diff: %d", status, copying, diff)
		}
	})
}

func TestDamagedCopy(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testDamagedCopy)
}

func testDamagedCopy(t *testing.T) {
	dir := t.TempDir()
	s := newServer(t)
	addVault(t, s, dir, false)
	clienttest.CreateVolume(t, s, "disk", "")
	disk := clienttest.OpenVolume(t, s, "disk")
	clienttest.Put(t, disk, 0, 4096, 1)
	copyToVault(t, s, "disk")
	packs, _ := objects(filepath.Join(dir, "packs"))
	clienttest.Put(t, disk, 4096, 4096, 2)
	copyToVault(t, s, "disk")
	clienttest.NoError(t, os.Remove(packs[0]))
	for _, name := range []string{"disk@2@vault", "disk@last@vault"} { // The second name finds a copy that is known to be damaged.
		damaged := clienttest.OpenVolume(t, s, name)
		clienttest.WantError(t, damaged.Read(t.Context(), make([]byte, 4096), 0), atoll.ErrCorrupt)
		if got := clienttest.ByteAt(t, damaged, 4096); got != 2 {
			t.Errorf("the intact page of %s has %d", name, got)
		}
	}
}

func TestOnlyOpenCopiesHaveLeases(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testOnlyOpenCopiesHaveLeases)
}

func testOnlyOpenCopiesHaveLeases(t *testing.T) {
	dir := t.TempDir()
	s := newServer(t)
	addVault(t, s, dir, false)
	clienttest.CreateVolume(t, s, "disk", "")
	disk := clienttest.OpenVolume(t, s, "disk")
	for i := range byte(3) {
		clienttest.Put(t, disk, 0, 4096, 1+i)
		copyToVault(t, s, "disk")
		last, _, err := clienttest.OpenExport(t.Context(), s, "disk@last@vault")
		clienttest.NoError(t, err)
		if got := clienttest.ByteAt(t, last, 0); got != 1+i {
			t.Errorf("the last copy has %d, want %d", got, 1+i)
		}
		if i > 0 {
			clienttest.Release(s, last)
		}
	}
	leases := func() []string { paths, _ := objects(filepath.Join(dir, "leases")); return paths }
	clienttest.Eventually(t, "leases on the copy in use and the one used last", func() bool { return len(leases()) == 2 })
	clienttest.Stop(t, s)
	if left := leases(); len(left) > 0 {
		t.Errorf("a stopped server has left %s", strings.Join(left, ", "))
	}
}
