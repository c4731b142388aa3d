package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// A closed database keeps the key count in its head through whatever opens it briefly, until a key can expire.
func TestKeyCountOutlastsOpening(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testKeyCountOutlastsOpening)
}

func testKeyCountOutlastsOpening(t *testing.T) {
	ctx, ok := t.Context(), clienttest.Succeeds(t)
	s := start(t, testConfig(t, testDir(t), "--redis", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	c := clienttest.DialRedis(t, s)
	c.Want("+OK", "MSET a 1 b 2")
	c.Want("# Keyspace", "INFO keyspace") // The database now knows that no key expires.
	id := clienttest.MediumID(t, s, "db0")
	wantCount := func(after string, want int64) {
		t.Helper()
		c.Close()
		eventually(t, "it is closed", func() bool { return s.volumes.CloseID(ctx, id) })
		h, err := s.cat.Head(ctx, id)
		ok(nil, err)
		got := int64(-1)
		if h.Keys != nil {
			got = *h.Keys
		}
		if got != want {
			t.Errorf("after %s, the head counts %d keys, want %d", after, got, want)
		}
	}
	wantCount("the first writes", 2)
	ok(s.control.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "db0", Properties: map[string]string{"description": "new"}}))
	wantCount("a change of a setting", 2)
	ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "db0", To: "db1"}))
	wantCount("a rename", 2)
	for _, step := range []struct {
		command string
		want    int64
	}{{"SET c 3", 3}, {"SET d 4 EX 1000", -1}} {
		c = clienttest.DialRedis(t, s)
		c.Want("+OK", "SELECT 1")
		c.Want("+OK", step.command)
		wantCount(step.command, step.want)
	}
}
