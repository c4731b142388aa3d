package redis_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestReplicaStaysReadOnlyWhenFollowingEnds(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	source := rdbtest.Start(t, rdbtest.Redis(t), nil, "--repl-diskless-sync", "no")
	cfg := testConfig(t, testDir(t), "--redis", "127.0.0.1:0")
	s := start(t, cfg, server.Options{})
	c := rdbtest.Dial(t, s.RedisAddr())
	restart := func() {
		mustStop(t, s)
		s = start(t, cfg, server.Options{})
		c = rdbtest.Dial(t, s.RedisAddr())
	}
	follow := func(value string) {
		source.Must("SET", "k", value)
		c.Want("OK", "REPLICAOF", "127.0.0.1", source.Port)
		eventually(t, "the key is here", func() bool { return c.Text("GET", "k") == value && strings.Contains(c.Text("ROLE"), " connected ") })
	}
	wantFailed := func() {
		t.Helper()
		eventually(t, "ROLE says failed", func() bool {
			return strings.HasPrefix(c.Text("ROLE"), "[slave 127.0.0.1 "+source.Port+" failed: following has ended")
		})
		c.Want("-READONLY", "SET", "k", "mine")
		if info := c.Must("INFO", "replication"); !strings.Contains(info, "master_link_status:down") {
			t.Error(info)
		}
	}
	follow("first")
	restart()
	wantFailed()
	c.Want("first", "GET", "k")

	follow("second")
	api := clienttest.API(t, s)
	clienttest.CreateVersion(t, api, "old", "db0")
	clienttest.Succeeds(t)(api.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "db0@old", Name: "db1"}))
	c.Run("SELECT 1\nSET k clone\nSELECT 0")
	clienttest.Succeeds(t)(api.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "db0@old"}))
	wantFailed()

	c.Want("OK but the database may be behind", "REPLICAOF", "NO", "ONE")
	c.Want("OK", "SET", "k", "mine")
	restart()
	c.Want("[master", "ROLE")
	c.Want("OK", "SET", "k", "mine")
}
