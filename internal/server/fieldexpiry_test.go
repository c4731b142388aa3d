package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestVersionKeepsFieldExpiry(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testVersionKeepsFieldExpiry)
}

func testVersionKeepsFieldExpiry(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	defer mustStop(t, s)
	c := dialRedis(t, s)
	c.want(":1", "HSETEX h EXAT 9999999999 FIELDS 1 a 2")
	if _, err := s.control.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"db0"}}); err != nil {
		t.Fatal(err)
	}
	c.want(":1", "DEL h")
	c.want("+OK", "SELECT db0@1")
	c.want("*1", "HEXPIRETIME h FIELDS 1 a")
	if line, err := c.r.ReadString('\n'); line != ":9999999999\r\n" {
		t.Errorf("%q, %v", line, err)
	}
}
