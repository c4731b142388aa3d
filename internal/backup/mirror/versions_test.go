package mirror

import (
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
)

// A list counts only if it is that of the mirror's medium, with a snapshot that brings versions.
func TestListOfVersionsIsChecked(t *testing.T) {
	list := func(medium, snapshot, media string) []*atollv1.Version {
		return []*atollv1.Version{
			{Number: 1, Name: "one", MediumId: medium},
			{Number: 2, Name: "deleted", MediumId: medium, Deleting: true},
			{Number: 3, MediumId: medium},
			{Number: 4, MediumId: medium, Internal: true, Protected: true, Properties: map[string]string{ingest.PropMirrorSnapshot: snapshot, propMedia: media}},
		}
	}
	src, err := indexVersions(list("b", "5a", "a,b"), 1, "5a")
	if missing := src.missing(nil); err != nil || len(missing) != 1 || missing[0].Name != "one" {
		t.Errorf("missing are %v: %v", missing, err)
	}
	if src, err := indexVersions(list("b", "5a", ""), 1, "5a"); src != nil || err != nil {
		t.Errorf("a snapshot of release 0.4.0 offers %v: %v", src, err)
	}
	for name, list := range map[string][]*atollv1.Version{
		"swapped within the mirror": list("a", "5a", "a,b"),
		"another medium":            list("c", "6b", "a,c"),
		"too few media":             list("b", "5a", "b"),
		"empty":                     nil,
	} {
		if src, err := indexVersions(list, 1, "5a"); !errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("%s: %v, %v", name, src, err)
		}
	}
}

// A copy has the user's properties, but belongs to no schedule.
func TestPropertiesOfCopy(t *testing.T) {
	props := copyProps(&atollv1.Version{Properties: map[string]string{"a": "b", "schedule": "daily", "schedule-time": "now", ingest.PropMirrorProtected: "true"}})
	if len(props) != 2 || props["a"] != "b" || props[propOrigin] == "" {
		t.Errorf("the copy has %v", props)
	}
}

// The source's list is empty, and only what this mirror has shared may go (MR10).
func TestRemovedVersions(t *testing.T) {
	st := medium.State{Versions: []medium.Version{
		{Number: 1, Name: "own"},
		{Number: 2, Props: map[string]string{propOrigin: "a/2/0", propShared: "earlier"}},
		{Number: 3, Props: map[string]string{propOrigin: "a/3/0", propShared: "this"}},
		{Number: 4, Props: map[string]string{propShared: "this"}, Flags: medium.FlagProtected},
		{Number: 5, Props: map[string]string{propShared: "this", ingest.PropMirrorProtected: "true"}, Flags: medium.FlagProtected},
		{Number: 6, Props: map[string]string{propShared: "this"}, Flags: medium.FlagDeleting},
	}}
	if got := (sourceVersions{}).removed("this", 7, st); !slices.Equal(got, []uint64{3, 5}) {
		t.Errorf("it deletes %v, want 3 and 5", got)
	}
}

// lockedAtSource returns a follower's state with one version, and a source that has locked it.
func lockedAtSource(until time.Time) (sourceVersions, medium.State) {
	src := sourceVersions{"origin": {Protected: true, OnlyLocked: true, LockedUntil: timestamppb.New(until)}}
	return src, medium.State{Versions: []medium.Version{{Number: 1, Props: map[string]string{propOrigin: "origin"}}}}
}

func TestLockDoesNotBecomeProtection(t *testing.T) {
	src, st := lockedAtSource(time.Now().Add(time.Hour))
	protects := func() bool {
		src.applyAttributes("term", 1, &st)
		return st.Versions[0].Flags&medium.FlagProtected != 0
	}
	if protects() {
		t.Error("a copy that can be locked is protected")
	}
	followProtection(&st.Versions[0], true) // A cluster below level 8 did so.
	if protects() {
		t.Error("the protection that stood in for a lock outlasts an upgrade")
	}
	if src["origin"].OnlyLocked = false; !protects() {
		t.Error("the protection of a locked version does not arrive")
	}
}

func TestCappedLockIsRenewedSeldom(t *testing.T) {
	const longest = 24 * time.Hour
	began := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	src, st := lockedAtSource(began.AddDate(1, 0, 0))
	renews := func(after time.Duration) bool {
		limit := began.Add(after + longest)
		return src.longerLocks(1, st, began.Add(after), limit)[1].Equal(limit)
	}
	if !renews(0) {
		t.Error("a new copy is not locked up to the cap")
	}
	st.Versions[0].Flags = medium.FlagLocked
	st.Versions[0].Props[medium.PropLock] = "2026-01-05T00:00:00Z 2026-01-06T00:00:00Z"
	if early, late := renews(59*time.Minute), renews(time.Hour); early || !late {
		t.Errorf("renewed after 59 minutes: %v, and after an hour: %v", early, late)
	}
}
