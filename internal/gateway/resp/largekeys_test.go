package resp_test

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// Large keys are counted by ranks, and combined with small ones by lookups.
func TestRepliesOnLargeKeys(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	for _, row := range [][2]string{
		{"zadd z" + repeated(1500, " # #"), ":1500"},
		{"sadd s" + repeated(100, " #"), ":100"},
		{"zadd few 5 1000001 7 x", ":2"},
		{"zcount z -inf +inf", ":1500"},
		{"zcount z 1000010 1001400", ":1391"},
		{"zcount z (1000010 (1001400", ":1389"},
		{"zlexcount z - +", ":1500"},
		{"zlexcount z + -", ":0"},
		{"zlexcount z [1000010 [1001400", ":1391"},
		{"zlexcount z (1000010 (1001400", ":1389"},
		{"zlexcount z - (1001400", ":1400"},
		{"zinter 3 z few s weights 1 2 100 withscores", "[1000001 1000111]"},
		{"zinter 2 z missing", "[]"},
		{"zintercard 2 z s", ":100"},
		{"zintercard 2 z s limit 7", ":7"},
		{"zdiff 2 few z withscores", "[x 7]"},
	} {
		c.want(row[1], strings.Fields(row[0])...)
	}
}
