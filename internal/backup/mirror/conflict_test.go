package mirror

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// sideOf returns the record and the message of a side that is given as its role and its snapshots.
func sideOf(text string) (catalog.Mirror, *atollv1.Mirror) {
	words := strings.Fields(text)
	m := catalog.Mirror{Role: catalog.MirrorRole(words[0])}
	for _, id := range words[1:] {
		m.Snapshots = append(m.Snapshots, catalog.MirrorSnapshot{ID: id})
	}
	return m, &atollv1.Mirror{Role: words[0], Snapshot: m.Current().ID, Snapshots: words[1:], Revision: revision(m)}
}

func TestBothClustersFindTheSameConflict(t *testing.T) {
	for sides, want := range map[[2]string]catalog.MirrorConflict{
		{"source a", "follower"}:         "",
		{"source a b", "follower a"}:     "",
		{"source a b", "follower b"}:     "",
		{"source a", "source a"}:         catalog.MirrorSplitBrain,
		{"source a", "follower a b"}:     catalog.MirrorDiverged,
		{"follower a", "follower"}:       catalog.MirrorNoSource,
		{"follower a b", "follower a"}:   catalog.MirrorNoSource,
		{"follower a b", "follower a c"}: catalog.MirrorDiverged,
		{"promoting a", "follower a"}:    "",
	} {
		for i := range sides {
			m, _ := sideOf(sides[i])
			_, theirs := sideOf(sides[1-i])
			if got, known := conflictOf(m, theirs); got != want || known == strings.HasPrefix(sides[0], "promoting") {
				t.Errorf("%q against %q: %q, known: %v; want %q", sides[i], sides[1-i], got, known, want)
			}
		}
	}
}
