package redis_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The cases cover a client at either primary, and a move of either database.
func TestTransactionColocatesDatabases(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testTransactionColocatesDatabases)
}

func testTransactionColocatesDatabases(t *testing.T) {
	first, second := servertest.Pair(t)
	c := dialRedis(t, first)
	c.want("+OK", "SET key zero")
	c.want("+OK", "SELECT 1")
	c.want("+OK", "SET key one")
	for _, primaries := range [][2]*server.Server{{first, second}, {second, first}} {
		for _, gateway := range primaries {
			separate := func() *redisClient {
				moveTo(t, first, "db0", primaries[0])
				moveTo(t, first, "db1", primaries[1])
				return dialRedis(t, gateway)
			}
			c := separate()
			c.want("+OK", "MULTI")
			for _, command := range []string{"GET key", "SELECT 1", "GETSET key one"} {
				c.want("+QUEUED", command)
			}
			c.wantFlat("zero +OK one", "EXEC")
			if clienttest.IsOpen(first, "db0") != clienttest.IsOpen(first, "db1") {
				t.Error("the databases still have two primaries")
			}

			c = separate()
			for try := range 2 { // The first try may lose its watch.
				for _, command := range []string{"SELECT 0", "WATCH key", "SELECT 1", "MULTI"} {
					c.want("+OK", command)
				}
				c.want("+QUEUED", "GET key")
				if got := c.flat("EXEC"); got != "one" && (try > 0 || got != "*-1") {
					t.Errorf("EXEC after a WATCH in the other database: %s", got)
				}
			}
		}
	}
}
