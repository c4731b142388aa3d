package service

import (
	"context"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
)

func TestLoadHasOpenMediaAndAllNodes(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.volume("closed")
		r.volume("written")
		r.write("written", 'a')
		load := r.Must(r.Members.GetLoad(ctx, &atollv1.GetLoadRequest{}))
		if m := load.Media; len(m) != 1 || m[0].Name != "written" || m[0].Server != "primary" || m[0].WrittenBytes == 0 {
			r.Errorf("the media are %v", m)
		}
		var hosts []string
		for _, n := range load.Nodes {
			hosts = append(hosts, n.Host+" "+n.Condition)
		}
		if !slices.Equal(hosts, []string{"host1 up", "host2 up", "host3 up"}) {
			r.Errorf("the nodes are %q", hosts)
		}
	})
}

func TestEventsAreFiltered(t *testing.T) {
	events := []catalog.Event{
		{ID: "a", Kind: "call", Object: "disk", Version: "monday"},
		{ID: "b", Kind: "call", Object: "clone", Related: "disk"},
		{ID: "c", Kind: "node", Object: "node 2", Level: "warn"},
		{ID: "d", Kind: "security", Level: "error"},
	}
	for want, q := range map[string]*atollv1.ListEventsRequest{
		"abcd": {}, "ab": {Object: "disk"}, "a": {Object: "disk@monday"}, "c": {Object: "2"}, "cd": {MinLevel: "warn"}, "abd": {Kinds: []string{"call", "security"}},
	} {
		f, err := newEventFilter(q)
		got := ""
		for _, e := range events {
			if f.wants(e) {
				got += e.ID
			}
		}
		if err != nil || got != want {
			t.Errorf("%v: got %q, %v; want %q", q, got, err, want)
		}
	}
	managetest.Fails(t, atoll.ErrInvalid, "want info, warn or error")(newEventFilter(&atollv1.ListEventsRequest{MinLevel: "debug"}))
	managetest.Fails(t, atoll.ErrInvalid, "kind of event")(newEventFilter(&atollv1.ListEventsRequest{Kinds: []string{"calls"}}))
}
