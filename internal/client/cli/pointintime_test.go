package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// scheduledVersions returns versions that a schedule took 300 ms into each period.
func scheduledVersions(first time.Time, every time.Duration, n int) (list []*atollv1.Version) {
	for i := range n {
		made := first.Add(time.Duration(i)*every + 300*time.Millisecond)
		list = append(list, &atollv1.Version{Number: uint64(i + 1), Parent: uint64(i), Time: timestamppb.New(made), Properties: map[string]string{"schedule": "x"}})
	}
	return list
}

func TestVersionAt(t *testing.T) {
	noon := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	list := scheduledVersions(noon, time.Minute, 4)
	list[3].Time = timestamppb.New(noon.Add(-time.Hour)) // A mirror has copied it late.
	for after, want := range map[time.Duration]uint64{-2 * time.Hour: 0, -time.Second: 4, 0: 1, time.Millisecond: 4, 59 * time.Second: 1, time.Minute: 2, time.Hour: 3} {
		if got := versionAt(list, noon.Add(after)).GetNumber(); got != want {
			t.Errorf("%v after noon: version %d, want %d", after, got, want)
		}
	}
}

func TestFoldDense(t *testing.T) {
	shown := func(list []*atollv1.Version) string {
		var rows [][]string
		for _, v := range list {
			rows = append(rows, []string{fmt.Sprint(v.Number), ""})
		}
		var text []string
		for _, row := range foldDense(&atollv1.ListVersionsResponse{Versions: list}, rows) {
			text = append(text, row[0]+strings.TrimSuffix(row[1], " more; see --all"))
		}
		return strings.Join(text, " ")
	}
	dense := scheduledVersions(time.Now(), time.Minute, 100)
	dense[2].Name, dense[59].Protected, dense[99].Last = "named", true, true
	if got, want := shown(dense), "1 2 3 4 …54 59 60 61 …37 99 100"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := shown(scheduledVersions(time.Now(), time.Hour, 100)); strings.Contains(got, "…") {
		t.Errorf("hourly versions are folded: %s", got)
	}
}
