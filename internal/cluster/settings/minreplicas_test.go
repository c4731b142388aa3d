package settings

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

// A copy or mirror with a minimum of three can be created in any cluster.
func TestMinimumFitsAnotherCluster(t *testing.T) {
	for _, c := range []struct{ replicas, want int }{{3, 3}, {2, 2}} {
		s := Portable{MinReplicas: 3}.Settings()
		s.Redundancy.Replicas = c.replicas
		lowered := len(s.Fit("m", twoClasses())) > 0
		got := Of(created(t, catalog.KindVolume, s, nil)).MinReplicas
		if got != c.want || lowered != (c.want != 3) {
			t.Errorf("%+v: got %d, lowered %v", c, got, lowered)
		}
	}
}

func TestEffectiveMinimum(t *testing.T) {
	for _, c := range []struct{ replicas, own, cluster, want int }{{3, 0, 0, 0}, {2, 0, 3, 2}, {5, 0, 2, 4}, {3, 1, 3, 1}} {
		m := created(t, catalog.KindVolume, Settings{Redundancy: catalog.Policy{Replicas: c.replicas}, MinReplicas: c.own}, nil)
		got := MinReplicas(&catalog.State{Overrides: catalog.Overrides{MinReplicas: c.cluster}}, &m)
		if got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
