package settings

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// twoClasses returns a cluster whose three hosts each have a node of the classes ssd and hdd.
func twoClasses() *catalog.State {
	st := &catalog.State{Nodes: map[atoll.NodeID]catalog.Node{}}
	for i := range 6 {
		id := atoll.NodeID(i + 1)
		st.Nodes[id] = catalog.Node{ID: id, Host: fmt.Sprint("host", i/2), Label: []string{"ssd", "hdd"}[i%2], State: catalog.NodeActive}
	}
	return st
}

func TestClassesAndCompressionFitAnotherCluster(t *testing.T) {
	aged := func(class, cold string) catalog.Classes {
		return catalog.Classes{Class: class, ColdClass: cold, ColdAfter: time.Hour}
	}
	for name, c := range map[string]struct {
		replicas   int
		from, want Settings
		note       string
	}{
		"all stays": {3,
			Settings{Classes: aged("ssd", "hdd"), Compress: true}, Settings{Classes: aged("ssd", "hdd"), Compress: true}, ""},
		"one missing class takes the other with it": {3,
			Settings{Classes: aged("ssd", "tape")}, Settings{}, "m gets no disk classes: no active node has the class tape"},
		"compression keeps the age": {3,
			Settings{Classes: aged("ssd", "tape"), Compress: true}, Settings{Classes: aged("", ""), Compress: true}, "m gets no disk classes"},
		"one replica is not compressed": {1,
			Settings{Classes: aged("ssd", ""), Compress: true}, Settings{Classes: catalog.Classes{Class: "ssd"}}, "m is not compressed here"},
	} {
		s := c.from
		s.Redundancy.Replicas, c.want.Redundancy.Replicas = c.replicas, c.replicas
		notes := s.Fit("m", twoClasses())
		if s != c.want || len(notes) != min(len(c.note), 1) || !strings.Contains(strings.Join(notes, ""), c.note) {
			t.Errorf("%s: got %+v with the notes %q", name, s, notes)
		}
		created(t, catalog.KindVolume, s, nil)
	}
}
