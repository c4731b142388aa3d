package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Fields expire from the moment that auto-finalize has raised the format level, and a version keeps their times.
func TestFieldExpiryFollowsTheFormatLevel(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testFieldExpiryFollowsTheFormatLevel)
}

func testFieldExpiryFollowsTheFormatLevel(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{level: catalog.LevelFieldExpiry - 1})
	c, refusal := dialRedis(t, s), "-ERR "+db.ErrOlderServers.Error()
	c.want(":1", "HSET h a 1")
	c.want(refusal, "HTTL h FIELDS 1 a")
	c.want(refusal, `EVAL "return redis.pcall('hexpire','h',9,'fields',1,'a')" 0`) // Only the database refuses this.
	mustStop(t, s)

	cfg.AutoFinalize = true
	s = start(t, cfg, Options{})
	defer mustStop(t, s)
	c = dialRedis(t, s)
	c.want("1", "HGET h a")
	eventually(t, "the level rises", func() bool { return s.cat.State().Cluster.Level >= catalog.LevelFieldExpiry })
	c.want(":1", "HSETEX h EXAT 9999999999 FIELDS 1 a 2")
	if _, err := s.control.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"db0"}}); err != nil {
		t.Fatal(err)
	}
	c.want(":1", "DEL h")
	c.want("+OK", "SELECT db0@1")
	c.want("*1", "HEXPIRETIME h FIELDS 1 a")
	if line, err := c.r.ReadString('\n'); line != ":9999999999\r\n" {
		t.Errorf("%q, %v", line, err)
	}
}
