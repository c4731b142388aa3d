package auth

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

func TestWhatAGrantCovers(t *testing.T) {
	bert := Principal{Name: "bert", Grants: []catalog.Grant{
		{Medium: 1, Owner: "anna", Write: true}, {Directory: "team", Owner: "anna"},
		{Directory: "team/open", Owner: "anna", Write: true}, {Medium: 2, Owner: "anna"}, {Medium: 3, Owner: catalog.Root},
	}}
	viewer := bert
	viewer.Viewer = true
	for name, c := range map[string]struct {
		object      Object
		read, write bool
	}{
		"the medium":                       {Object{"any", 1, "anna"}, true, true},
		"it, in a directory for reading":   {Object{"team/a", 1, "anna"}, true, true},
		"it, with a new owner":             {Object{"any", 1, "carl"}, false, false},
		"it, in the trash":                 {MediumObject(catalog.Medium{ID: 1, Name: "team/a", Owner: "anna", State: catalog.MediumTrashed}), false, false},
		"the directory":                    {Object{"team", 0, "anna"}, true, false},
		"deep in it":                       {Object{"team/a/b", 9, "anna"}, true, false},
		"a stronger directory":             {Object{"team/open/b", 2, "anna"}, true, true},
		"another owner's medium in it":     {Object{"team/a", 9, "carl"}, false, false},
		"a longer name":                    {Object{"teams/a", 9, "anna"}, false, false},
		"a medium of the directory's name": {Object{"team", 9, "anna"}, false, false},
		"the top":                          {Object{Owner: catalog.Root}, false, false},
		"a medium without an owner":        {Object{"old", 3, ""}, true, false},
	} {
		for act, want := range map[Action]bool{Read: c.read, Write: c.write, Manage: false, Administer: false} {
			if bert.Can(act, c.object) != want || viewer.Can(act, c.object) {
				t.Errorf("%s, action %d: want %v, and false for a viewer", name, act, want)
			}
		}
	}
}
