package server

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// TestQuota fills a volume until its quota, and then its owner's, is used up.
func TestQuota(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testQuota)
}

func testQuota(t *testing.T) {
	ctx := t.Context()
	s := start(t, testConfig(t, t.TempDir()), Options{})
	c := client(t, s)
	if _, err := c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice"}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a", "b"} {
		if _, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 256 << 20, Owner: "alice", Cache: "writethrough"}); err != nil {
			t.Fatal(err)
		}
	}
	quota := func(r *atollv1.SetQuotaRequest) *atollv1.Quota {
		t.Helper()
		q, err := c.Names.SetQuota(ctx, r)
		if err != nil {
			t.Fatal(err)
		}
		return q
	}
	a, b := open(t, s, "a"), open(t, s, "b")
	defer export.Release(a)
	defer export.Release(b)
	const mib = 1 << 20
	data := bytes.Repeat([]byte{7}, mib)
	if q := quota(&atollv1.SetQuotaRequest{Name: "a", Bytes: 8 * mib}); q.Bytes != 8*mib || q.UsedBytes > mib {
		t.Errorf("new quota: %v", q)
	}
	// fill writes the volume's nth MiB and on until that fails, and returns how many.
	fill := func(dev nbd.Device) (n int64) {
		for ; n < 100; n++ {
			if err := dev.Write(ctx, nil, data, n*mib, false); err != nil {
				want(t, err, atoll.ErrNoSpace)
				break
			}
		}
		return n
	}
	if n := fill(a); n < 7 || n > 9 {
		t.Errorf("%d MiB fit into a quota of 8", n)
	}
	p := make([]byte, mib)
	if err := a.Read(ctx, p, 0); err != nil || !bytes.Equal(p, data) {
		t.Errorf("read with a full quota: %v", err)
	}
	// What is discarded makes room.
	if err := a.Discard(ctx, 0, 100*mib, true); err != nil {
		t.Fatal(err)
	}
	eventually(t, "write after a discard", func() bool { return a.Write(ctx, nil, data, 0, false) == nil })
	quota(&atollv1.SetQuotaRequest{Name: "a"})
	if err := a.Write(ctx, nil, bytes.Repeat(data, 20), 0, false); err != nil {
		t.Errorf("write without a quota: %v", err)
	}

	// The other volume of the same user has what this one leaves.
	quota(&atollv1.SetQuotaRequest{User: "alice", Bytes: 30 * mib})
	for range 2 { // the second knows what the first has told
		if err := s.quotas.UpdateAll(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if n := fill(b); n < 5 || n > 11 {
		t.Errorf("%d MiB fit into the 10 that are left to alice", n)
	}
	listed(t, c, "alice", 30*mib)
	if _, err := c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "a", Owner: "root"}); err != nil {
		t.Fatal(err)
	}
	if err := s.quotas.UpdateAll(ctx); err != nil {
		t.Fatal(err)
	}
	eventually(t, "write after the other volume went to root", func() bool { return b.Write(ctx, nil, data, 50*mib, false) == nil })
	for _, r := range []*atollv1.SetQuotaRequest{{}, {Name: "a", User: "alice"}, {Name: "a", Bytes: -1}} {
		_, err := c.Names.SetQuota(ctx, r)
		want(t, err, atoll.ErrInvalid)
	}
	_, err := c.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{User: "nobody", Bytes: 1})
	want(t, err, atoll.ErrNotExist)
}

// TestFullDatabase has a database refuse what takes room when its quota is used up, and
// nothing else.
func TestFullDatabase(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testFullDatabase)
}

func testFullDatabase(t *testing.T) {
	s := start(t, testConfig(t, t.TempDir(), "--redis", freePort(t)), Options{})
	c := client(t, s)
	ctx := t.Context()
	r := dialRedis(t, s)
	random := make([]byte, 16<<10)
	rand.NewChaCha8([32]byte{}).Read(random) // what repeats is kept small
	value := hex.EncodeToString(random)
	r.want("+OK", "SET 0 0")
	if _, err := c.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: "db0", Bytes: 24 << 20}); err != nil {
		t.Fatal(err)
	}
	n := 0
	r.SetDeadline(time.Now().Add(patience))
	eventually(t, "full", func() bool {
		for range 100 {
			n++
			fmt.Fprintf(r, "SET %d %s\r\n", n, value)
			if line, err := r.r.ReadString('\n'); err != nil || !strings.HasPrefix(line, "+OK") {
				if !strings.HasPrefix(line, "-OOM") {
					t.Fatalf("SET: %q, %v", line, err)
				}
				return true
			}
		}
		return false
	})
	r.want(":32768", "STRLEN 1")
	r.want(":32768", `EVAL "return redis.call('strlen', 1)" 0`)
	r.want("+OOM", `EVAL "return {ok = string.sub(redis.pcall('set', 'x', 'y').err, 1, 3)}" 0`)
	r.want(":1", "DEL 1")
	if _, err := c.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: "db0"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "there is room again", func() bool {
		fmt.Fprintf(r, "SET a b\r\n")
		line, err := r.r.ReadString('\n')
		return err == nil && strings.HasPrefix(line, "+OK")
	})
}

// listed checks what a user's line in the list of users says.
func listed(t *testing.T, c *api.Client, name string, quota int64) {
	t.Helper()
	r, err := c.Users.ListUsers(t.Context(), &atollv1.ListUsersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range r.Users {
		if u.Name == name && (u.QuotaBytes != quota || u.UsedBytes < quota/2) {
			t.Errorf("listed: %v", u)
		}
	}
}
