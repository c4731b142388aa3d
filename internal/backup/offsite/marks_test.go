package offsite

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium"
)

func TestMarksGolden(t *testing.T) {
	want := golden(t, "metadata-1-marks.json")
	m, err := parseMetadata(want)
	if got, _ := json.Marshal(m); err != nil || !bytes.Equal(got, want) {
		t.Errorf("wrote %s (%v), want %s", got, err, want)
	}
}

func TestMarksAreBounded(t *testing.T) {
	var versions []medium.Version
	for n := range uint64(maxMarks + 5) {
		versions = append(versions, medium.Version{Number: n + 1, Name: fmt.Sprint("v", n)})
	}
	versions[1].Flags, versions[2].Flags = medium.FlagProtected, medium.FlagProtected|medium.FlagInternal
	marked, dropped := markedVersions(versions, 1, maxMarks+4, time.Time{})
	if len(marked) != maxMarks || dropped != 3 || marked[0].Number != 1 || marked[1].Number != 2 || marked[2].Number != 7 {
		t.Errorf("%d marked, %d dropped, the first are %+v", len(marked), dropped, marked[:3])
	}
}

func TestExpiryOfMarkedCopies(t *testing.T) {
	at := func(version uint64, flags string, marks ...string) Copy {
		c := stored("m", "a", version, float64(version), flags)
		c.Meta.Rule, c.Meta.ForMark = "r", flags == "m"
		for _, version := range marks {
			c.Meta.Marks = append(c.Meta.Marks, Mark{Version: version})
		}
		return c
	}
	lockedFor := func(hours time.Duration, c Copy) Copy {
		c.Meta.Marks[0].Temporary, c.Meta.Marks[0].LockedUntil = true, monday.Add(hours*time.Hour)
		return c
	}
	for _, c := range []struct {
		name, rule string
		copies     []Copy
		want       string
	}{
		{"listed", "r", []Copy{at(1, "m", "1"), at(2, "s", "1"), at(3, "s", "1")}, "a@2"},
		{"listed only by what expires", "r", []Copy{at(1, "m", "1"), at(2, "s", "1"), at(3, "s")}, "a@1 a@2"},
		{"the copy that will list it is to come", "r", []Copy{at(1, "s"), at(2, "m", "2")}, ""},
		{"a scheduled copy was named later", "r", []Copy{at(1, "s"), at(2, "s", "1")}, ""},
		{"a schedule's lock lasts", "r", []Copy{at(1, "m", "1"), lockedFor(4, at(2, "", "1")), at(3, "s")}, ""},
		{"a schedule's lock has ended", "r", []Copy{at(1, "m", "1"), lockedFor(2, at(2, "", "1")), at(3, "s")}, "a@1"},
		{"another rule has made it", "other", []Copy{at(1, "m", "1"), at(2, "s")}, ""},
	} {
		old, err := newListing("vault", c.copies, nil).expiredUnder(map[string]policy{"cluster/m": {rule: c.rule, keep: "hourly=1"}})
		if err != nil || labels(old) != c.want {
			t.Errorf("%s: expired %q, want %q: %v", c.name, labels(old), c.want, err)
		}
	}
}
