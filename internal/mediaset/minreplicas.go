package mediaset

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/naming"
	"github.com/atollstore/atoll/internal/settings"
)

// waitingForReplicas returns a problem for each medium whose writes wait for its minimum of replicas.
func (v *Set) waitingForReplicas() map[atoll.MediumID]catalog.Problem {
	var media []*medium.Medium
	for _, o := range slices.Concat(v.Handles(), v.Closing()) {
		media = append(media, o.medium)
	}
	for m := range v.loading.Range {
		media = append(media, m.(*medium.Medium))
	}
	problems := map[atoll.MediumID]catalog.Problem{}
	for _, m := range media {
		have, want := m.WaitsForReplicas()
		if want > 0 {
			problems[m.Info().ID] = waitingProblem(m.Info(), have, want)
		}
	}
	return problems
}

func waitingProblem(rec catalog.Medium, have, want int) catalog.Problem {
	whose, lower := "its", fmt.Sprintf("atoll %s set --min-replicas %d %s", rec.Kind, have, catalog.Operand(rec.Name))
	if settings.Of(rec).MinReplicas == 0 {
		whose, lower = "the cluster's", fmt.Sprintf("atoll config set min-replicas %d", have)
	}
	p := catalog.Problem{
		Code: "below-min-replicas", Severity: catalog.SeverityCritical, Object: rec.Name, Private: true,
		Text: fmt.Sprintf("writes to %s %q wait: %s min-replicas is %d, and only %d can be written", naming.KindName(rec.Kind), rec.Name, whose, want, have),
		Fix:  "start or add nodes",
	}
	if have > 0 {
		p.Fix += ", or accept fewer replicas: " + lower
	}
	return p
}
