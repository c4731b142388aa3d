package resp

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A read that is aborted for memory runs again, even after a larger value was sent. A change never does.
func TestOnlyReadsAreRepeated(t *testing.T) {
	s, err := New(Options{Open: func(context.Context, string, string, bool) (Database, error) {
		return Database{}, errors.ErrUnsupported
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	d, err := db.OpenMemory(db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(t.Context())
	tx := d.Enter()
	defer tx.Leave()

	share := budget.New(budget.MinMemory).Share(budget.Redis)
	all, over := share.Claim(), share.Claim()
	all.Set(share.Limit())
	over.Set(1)
	c := &conn{l: &loop{s: s}, known: true}
	c.mem = memory{share: share, claim: share.Claim(), tx: tx, request: []byte("hget"), largest: 64 << 20}
	if err := tx.Reading(func() { c.claimChunks(1 << 20) }); !errors.Is(err, errAwaitMemory) || c.mem.wanted < 1<<20 {
		t.Errorf("the read ended with %v, and wants %d bytes", err, c.mem.wanted)
	}
	all.Release()
	over.Release()
	if c.mem.wanted = 1 << 20; c.claimReply([]byte("hget"), 0) || len(c.l.again) != 1 {
		t.Error("the read is not repeated, although there is memory now")
	}
	for _, name := range strings.Fields("lpop exec eval") {
		c.out, c.mem.wanted = []byte(":1\r\n"), 1<<20
		if !c.claimReply([]byte(name), 0) || string(c.out) != ":1\r\n" {
			t.Errorf("%s is repeated, or its reply became %q", name, c.out)
		}
	}
}
