package redis_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCopyBetweenPrimaries(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCopyBetweenPrimaries)
}

func testCopyBetweenPrimaries(t *testing.T) {
	first, second := servertest.Pair(t)
	target := clienttest.DialRedis(t, second)
	target.Want("+OK", "SELECT 1")
	for _, c := range []*clienttest.Redis{clienttest.DialRedis(t, first), clienttest.DialRedis(t, second)} {
		target.Want("+OK", "SET taken old")
		c.Want(":1", "HSET h field value")
		c.Want(":1", "PEXPIREAT h 99999999999999")
		if !clienttest.IsOpen(first, "db0") || !clienttest.IsOpen(second, "db1") {
			t.Fatal("the databases do not have different primaries")
		}
		c.Want(":0", "COPY h taken DB 1")
		target.Want("+string", "TYPE taken")
		c.Want(":1", "COPY h taken DB 1 REPLACE")
		target.Want(":5", "HSTRLEN taken field")
		c.Want(":1", "MOVE h 1")
		c.Want(":0", "EXISTS h")
		target.Want(":99999999999999", "PEXPIRETIME h")
		c.Want("+OK", "SET h stays")
		c.Want(":0", "MOVE h 1")
		c.Want(":1", "DEL h")
		target.Want(":1", "DEL h")
	}
}
