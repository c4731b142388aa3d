package settings

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Below its level, a setting is refused to a user, and taken from a copy with a note.
func TestEverySettingAtEveryLevel(t *testing.T) {
	for key, x := range samples() {
		for level := 1; level <= catalog.Level; level++ {
			s, allowed := x.good, level >= x.level
			s.Redundancy.Replicas = 3
			err := s.CheckLevel(clusterAt(level))
			if allowed && err != nil || !allowed && !errors.Is(err, atoll.ErrUnsupported) {
				t.Errorf("%s at level %d: %v", key, level, err)
			}
			notes := s.Fit("m", clusterAt(level))
			if kept := x.of(s) == x.of(x.good); kept != allowed || (len(notes) == 0) != allowed {
				t.Errorf("%s at level %d: fitted to %v, with the notes %q", key, level, x.of(s), notes)
			}
		}
	}
}
