package settings

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// Fit changes the settings of a copy or a mirror, which come from another cluster, so that this cluster can keep
// them with s.Redundancy. It returns a note for each change, in which name stands for the medium.
func (s *Settings) Fit(name string, st *catalog.State) (notes []string) {
	note := func(format string, args ...any) { notes = append(notes, name+" "+fmt.Sprintf(format, args...)) }
	// A cold class and compression share one age, which stays for as long as either of them does.
	age := s.Classes.ColdAfter
	if s.Classes.ColdClass == "" {
		s.Classes.ColdAfter = 0
	}
	// The classes go together, because one of them alone could get all the data although it was meant for a part.
	if err := checkSupply(st, s.Redundancy, s.Classes); err != nil {
		s.Classes = catalog.Classes{}
		note("gets no disk classes: %s", strings.TrimSuffix(err.Error(), ": "+atoll.ErrInvalid.Error()))
	}
	if replicas := s.Redundancy.Replicas; s.MinReplicas > replicas {
		note("gets min-replicas %d: its redundancy does not allow %d", replicas, s.MinReplicas)
		s.MinReplicas = replicas
	}
	if s.Compress && checkSupply(st, s.Redundancy, catalog.Classes{Compress: true}) != nil {
		s.Compress = false
		note("is not compressed here: that needs at least 2 replicas")
	}
	if s.Compress {
		s.Classes.ColdAfter = age
	}
	return notes
}

// checkSupply refuses classes that do not suit a redundancy, or for which the cluster lacks nodes.
func checkSupply(st *catalog.State, p catalog.Policy, c catalog.Classes) error {
	p.Classes = c
	err := p.CheckClasses()
	for _, need := range p.ClassNeeds() {
		err = cmp.Or(err, controller.MayUseClass(st, need))
	}
	return err
}
