package server

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/member"
)

// checkUnused refuses settings that the server would not read. env has the variables that begin with ATOLL_.
func (c *Config) checkUnused(env map[string]string) error {
	if len(c.Etcd) == 0 {
		for _, s := range settings() {
			if (s.key == "etcd-quota" || s.key == "etcd-maintain") && s.get(c) != s.def {
				return c.refuse(s.key, "it applies only to an external etcd, which the setting etcd names")
			}
		}
	}
	// ATOLL_TOKEN is also a client's credential, so a shell may have it for other commands.
	if c.Token != "" && c.Join == "" && len(c.Etcd)+len(c.Peers) == 0 && !strings.HasPrefix(c.origins["token"], "env ") {
		if _, err := os.Stat(filepath.Join(c.Data, member.RecordFile)); err != nil {
			return c.refuse("token", "it requires the setting join; without that, the server would create a new cluster")
		}
	}
	return c.checkVariables(env)
}

// variableOf returns the environment variable of a setting.
func variableOf(key string) string {
	return "ATOLL_" + strings.ToUpper(strings.ReplaceAll(key, "-", "_"))
}

// checkVariables refuses a variable that is nearly that of a setting, unless a flag or the right variable gives that
// setting. Others pass, because clients, scripts and Kubernetes have variables with the same prefix.
func (c *Config) checkVariables(env map[string]string) error {
	unknown, keys := maps.Clone(env), []string{"config"}
	for _, s := range settings() {
		keys = append(keys, s.key)
	}
	for _, key := range append(keys, "token-file") { // That one is a client's.
		delete(unknown, variableOf(key))
	}
	for _, name := range slices.Sorted(maps.Keys(unknown)) {
		for _, key := range keys {
			_, given := env[variableOf(key)]
			isServiceLink := strings.HasPrefix(env[name], "tcp://") // Kubernetes sets ATOLL_REDIS_PORT for a Service of that name.
			if env[name] != "" && !isServiceLink && !given && !strings.HasPrefix(c.origins[key], "flag ") && resembles(name, variableOf(key)) {
				return fmt.Errorf("the variable %s is no setting, and probably meant as %s: %w", name, variableOf(key), atoll.ErrInvalid)
			}
		}
	}
	return nil
}

// resembles reports whether two variables differ only in case, underscores, a plural or an ending such as _FILE or,
// if they are long enough for that to be no accident, by one slip of the fingers.
func resembles(a, b string) bool {
	letters := func(name string) string {
		return strings.NewReplacer("_", "", "-", "").Replace(strings.ToUpper(strings.TrimPrefix(name, "ATOLL_")))
	}
	stem := func(name string) string {
		for _, ending := range []string{"PATH", "FILE", "DIR", "S"} {
			name = strings.TrimSuffix(name, ending)
		}
		return name
	}
	a, b = letters(a), letters(b)
	if stem(a) == stem(b) {
		return true
	}
	long := len(b) >= 6
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	swapped := len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
	return long && (max(len(a), len(b)) == 1 || swapped)
}
