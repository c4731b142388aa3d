package s3

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/clock"
)

// A clock that stays ahead for hours expires nothing before it has run for the rule's days.
func TestExpiryLeavesOutAJump(t *testing.T) {
	s := newStore(t)
	g := New(Options{Backend: &oneBucket{store: s, rules: Rules{Lifecycle: []lifecycleRule{{ID: "all", Status: "Enabled", Expiration: &expiration{Days: new(1)}}}}}})
	no(t, s.putEmpty(t.Context(), "k"))
	_, err := s.putDir(uploadPath("u"), label{upload: "k"}, condition{})
	no(t, err)
	machine := clock.New(func() time.Time { return time.Now().Add(1000 * day) })
	machine.SetRecord(clock.Record{Time: time.Now()})
	for i, after := range []time.Duration{5 * time.Hour, abandonAfter + day} {
		c := Clock{Evidence: machine.Read()}
		c.Read(c.Evidence.Now.Add(after))
		c.Read(c.Evidence.Now.Add(after + clockProbation))
		_, err := g.Expire(t.Context(), "", c)
		no(t, err)
		uploads, err := s.firstUploads(listing{limit: maxPage}, "")
		no(t, err)
		if objects := s.listAll(t, listing{limit: maxPage}); len(objects) != 1-i || len(uploads) != 1-i {
			t.Errorf("%v after the jump there are %q and %v", after, objects, uploads)
		}
	}
}
