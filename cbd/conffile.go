package cbd

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/textfile"
)

// confFile maps the lower-case keys of a client.conf to their entries. The last entry of a key wins.
type confFile map[string]confEntry

type confEntry struct {
	value string
	line  int
}

// parseConfFile parses a client.conf. Like Curve, it skips malformed lines, except those with keys that Atoll needs.
func parseConfFile(text string) (confFile, error) {
	file := confFile{}
	for i, line := range strings.Split(text, "\n") {
		key, value, ok := strings.Cut(line, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		if !ok && (strings.HasPrefix(key, "atoll.") || strings.HasPrefix(key, "mds.listen.addr")) {
			return nil, fmt.Errorf("line %d: want KEY=VALUE", i+1)
		}
		if ok {
			file[key] = confEntry{textfile.Value(value), i + 1}
		}
	}
	return file, nil
}

func (f confFile) text(key string) string { return f[strings.ToLower(key)].value }

// word returns a value in lower case, cut at the first "#", so that a comment needs no space before it.
func (f confFile) word(key string) string {
	word, _, _ := strings.Cut(f.text(key), "#")
	return strings.ToLower(word)
}

func (f confFile) refuse(key string, cause error) error {
	return fmt.Errorf("line %d: %s: %w", f[strings.ToLower(key)].line, key, cause)
}

func (f confFile) boolean(key string) (bool, error) {
	switch f.word(key) {
	case "1", "true", "yes", "on":
		return true, nil
	case "", "0", "false", "no", "off", "n", "f", "none", "disable", "disabled":
		return false, nil
	}
	return false, f.refuse(key, fmt.Errorf("%q: want true or false", f.text(key)))
}

func (f confFile) milliseconds(key string, byDefault time.Duration) (time.Duration, error) {
	if f.word(key) == "" {
		return byDefault, nil
	}
	ms, err := strconv.ParseFloat(f.word(key), 64)
	if err != nil || math.IsNaN(ms) {
		return 0, f.refuse(key, fmt.Errorf("%q: want milliseconds", f.text(key)))
	}
	const longest = 1e12 // This cap of 31 years prevents an overflow.
	return time.Duration(min(max(50, ms), longest) * float64(time.Millisecond)), nil
}
