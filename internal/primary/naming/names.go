package naming

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

// SplitName splits the name of an export into its parts.
func SplitName(name string) (volume, version, staging string) {
	volume, rest, _ := strings.Cut(name, "@")
	if id, ok := strings.CutPrefix(rest, "@"); ok {
		return volume, "", id
	}
	if rest == "cur" {
		rest = ""
	}
	return volume, rest, ""
}

// StagingExport is the name of the export that an import writes to.
func StagingExport(name, id string) string { return name + "@@" + id }

// SplitSpec takes NAME@VERSION apart; the zero spec is the working state.
func SplitSpec(text string) (name string, spec medium.VersionSpec, err error) {
	name, version, found := strings.Cut(text, "@")
	if !found {
		return name, spec, nil
	}
	spec, err = medium.ParseSpec(version)
	return name, spec, err
}

// Visible lists the versions that users see.
func Visible(st medium.State) []medium.Version {
	return slices.DeleteFunc(st.Versions, func(v medium.Version) bool { return v.Hidden() })
}

// VersionLabel is what a version is called: by its name, else its number.
func VersionLabel(v medium.Version) string {
	if v.Name != "" {
		return v.Name
	}
	return strconv.FormatUint(v.Number, 10)
}

// GoneName adds the state and the ID to the name of a deleted or trashed medium, because another
// medium may have that name now.
func GoneName(m catalog.Medium) catalog.Medium {
	if m.State == catalog.MediumLive || strings.HasSuffix(m.Name, m.ID.String()+")") {
		return m
	}
	what := "deleted"
	if m.State == catalog.MediumTrashed {
		what = "in the trash"
	}
	m.Name = fmt.Sprintf("%s (%s, %v)", m.Name, what, m.ID)
	return m
}
