package resp_test

import (
	"context"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// A client whose EXEC cannot open its database is no longer in a transaction.
func TestExecThatCannotOpenEndsTransaction(t *testing.T) {
	for _, cause := range []error{atoll.ErrIO, atoll.ErrNoSpace} {
		addr, _ := start(t, resp.Options{Open: func(context.Context, string, string, bool) (resp.Database, error) { return resp.Database{}, cause }})
		for _, command := range [][]string{{"GET", "key"}, {"SET", "key", "value"}} {
			c := dial(t, addr)
			c.want("+OK", "MULTI")
			c.want("+QUEUED", command...)
			if got := c.do("EXEC"); !strings.HasPrefix(got, "-") {
				t.Errorf("%v, %v: EXEC answers %s", cause, command, got)
			}
			c.want("+PONG", "PING")
		}
	}
}
