package maintenance

import (
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
)

func TestMisdatedVersionsDisplaceNone(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2026, 1, 5, hour, 0, 0, 0, time.UTC) }
	for name, c := range map[string]struct {
		hours []int
		want  []uint64
	}{
		"dated ahead":               {[]int{24, 9000, 48}, nil},
		"dated back":                {[]int{24, -9000, 48}, nil},
		"in the middle of a period": {[]int{0, 24, 48, -9000, 49}, []uint64{1}},
		"the misdated goes in turn": {[]int{9000, 24, 48}, []uint64{1}},
	} {
		var versions []*atollv1.Version
		for i, hour := range c.hours {
			props := map[string]string{medium.PropMadeBy: "daily", propDueAt: at(hour).Format(time.RFC3339)}
			versions = append(versions, &atollv1.Version{Number: uint64(i + 1), Properties: props})
		}
		if got := surplus([]settings.Rule{{Name: "daily", Keep: 2}}, versions, clock.Reading{Now: at(50)}); !slices.Equal(got, c.want) {
			t.Errorf("%s: deletes %v, want %v", name, got, c.want)
		}
	}
}
