package curve

import (
	"maps"
	"slices"
)

// Operations returns the names of the calls under /curve/v1/ and of the snapshot service's
// actions, sorted. Neither protocol has a way to list them.
func Operations() (callNames, actionNames []string) {
	return slices.Sorted(maps.Keys(calls())), slices.Sorted(maps.Keys(actions()))
}
