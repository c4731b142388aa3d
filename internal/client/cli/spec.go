package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// Words that name a version by its role.
const (
	versionCur     = "cur"
	versionLast    = "last"
	versionRelease = "release"
)

// Spec names a volume, and perhaps one of its versions: NAME[@VERSION].
type Spec struct{ Name, Version string }

// String returns the spec as users write it.
func (s Spec) String() string {
	if s.Version == "" {
		return s.Name
	}
	return s.Name + "@" + s.Version
}

// ParseSpec splits NAME[@VERSION]; the optional prefix "vol/" is taken off.
func ParseSpec(arg string) (Spec, error) {
	name, version, at := strings.Cut(volumeName(arg), "@")
	switch {
	case name == "":
		return Spec{}, client.Usagef("%q names no volume; want NAME or NAME@VERSION", arg)
	case at && version == "":
		return Spec{}, client.Usagef("%q names no version; want NAME@VERSION", arg)
	case atoll.IsCopyName(arg):
		return Spec{}, client.Usagef("%q: this command takes NAME@VERSION, not a copy in a remote", arg)
	case strings.Contains(version, "@") || strings.Contains(version, "/"):
		return Spec{}, client.Usagef("%q: want NAME@VERSION with one @ and no / after it", arg)
	}
	return Spec{name, version}, nil
}

// snapFlag is rbd's way to name a version apart from its volume.
type snapFlag struct{ snap string }

func (f *snapFlag) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.snap, "snap", "", "the version, instead of NAME@VERSION")
}

// spec reads arg, which may leave the version to --snap.
func (f *snapFlag) spec(arg string) (Spec, error) {
	s, err := ParseSpec(arg)
	switch {
	case err != nil || f.snap == "":
		return s, err
	case s.Version != "" && s.Version != f.snap:
		return s, client.Usagef("%q and --snap %s name two versions", arg, f.snap)
	}
	return ParseSpec(s.Name + "@" + f.snap)
}

// version is spec for commands that need a version.
func (f *snapFlag) version(arg string) (Spec, error) {
	s, err := f.spec(arg)
	if err == nil && s.Version == "" {
		err = client.Usagef("%q names no version; want NAME@VERSION, as in %s@last", arg, s.Name)
	}
	return s, err
}

// versionName is what a version is called: its name, or else its number.
func versionName(v *atollv1.Version) string {
	if v.Name != "" {
		return v.Name
	}
	return strconv.FormatUint(v.Number, 10)
}

// temporaryProperty marks versions that a command made for itself.
const temporaryProperty = "atoll.temporary"

// visible leaves out the versions that are not the user's.
func visible(all []*atollv1.Version) []*atollv1.Version {
	var out []*atollv1.Version
	for _, v := range all {
		if !v.Deleting && !v.Internal && v.Properties[temporaryProperty] == "" {
			out = append(out, v)
		}
	}
	return out
}

// findVersion looks a version up as the server would; nil if it is not there.
func findVersion(r *atollv1.ListVersionsResponse, name string) *atollv1.Version {
	number, err := strconv.ParseUint(name, 10, 64)
	switch {
	case err == nil:
	case name == versionLast:
		number = r.Last
	case name == versionRelease:
		number = r.Release
	}
	for _, v := range r.Versions {
		if number != 0 && v.Number == number || number == 0 && name != "" && v.Name == name {
			return v
		}
	}
	return nil
}

// moment formats a time for people.
func moment(t time.Time) string { return formatUnambiguous(t.Local(), time.DateTime) }

// Numbered names a version by its number, which has no second meaning.
func Numbered(name string, v *atollv1.Version) string { return fmt.Sprintf("%s@%d", name, v.Number) }
