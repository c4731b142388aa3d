package catalog

import "strings"

// atInHome stands for "@" in the name of a user's home, because in a path "@" begins a version.
const atInHome = "_at_"

// HomeOf returns the top-level name that is reserved for a user. The user's numbered databases lie below it.
func HomeOf(user string) string { return strings.Replace(user, "@", atInHome, 1) }

// EmailNameOf returns the e-mail address whose home a top-level name would be, or the name itself.
func EmailNameOf(home string) string { return strings.Replace(home, atInHome, "@", 1) }

// IsEmailName reports whether a user's name has one "@" inside it, and shares its home with no other such name.
func IsEmailName(user string) bool {
	local, domain, _ := strings.Cut(user, "@")
	return local != "" && domain != "" && !strings.Contains(domain, "@") && EmailNameOf(HomeOf(user)) == user
}
