package server

import (
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/storage/node"
)

// configFile is a parsed TOML file.
type configFile struct {
	path   string
	values map[string]fileValue
}

type fileValue struct {
	text string // text is the value in the syntax of a flag.
	line int
}

// loadFile reads the TOML file that the flag or environment names, or the
// default one if it is there.
func loadFile(fs *pflag.FlagSet, env map[string]string) (configFile, error) {
	path, must := "/etc/atoll/atoll.toml", false
	if v, ok := env["ATOLL_CONFIG"]; ok {
		path, must = v, true
	}
	if f := fs.Lookup("config"); f != nil && f.Changed {
		path, must = f.Value.String(), true
	}
	text, err := textfile.Read(path)
	if errors.Is(err, os.ErrNotExist) && !must {
		return configFile{}, nil
	}
	if err != nil {
		return configFile{}, fmt.Errorf("read configuration: %v: %w", err, atoll.ErrInvalid)
	}
	return parseFile(path, text)
}

func parseFile(path, text string) (configFile, error) {
	lines := strings.Split(text, "\n")
	refuse := func(line int, format string, args ...any) (configFile, error) {
		return configFile{}, fmt.Errorf("read configuration %s:%d: %s: %w", path, line, fmt.Sprintf(format, args...), atoll.ErrInvalid)
	}
	var raw map[string]any
	const notUTF8 = "\ufffd" // Comments may be in any encoding.
	if err := toml.Unmarshal([]byte(strings.ToValidUTF8(text, notUTF8)), &raw); err != nil {
		syntax, ok := errors.AsType[*toml.DecodeError](err)
		if !ok {
			return configFile{}, fmt.Errorf("read configuration %s: %v: %w", path, err, atoll.ErrInvalid)
		}
		line, _ := syntax.Position()
		line = min(max(line, 1), len(lines))
		return refuse(line, "%s%s", strings.TrimPrefix(err.Error(), "toml: "), syntaxAdvice(lines[line-1]))
	}
	var known []string
	for _, s := range settings() {
		known = append(known, s.key)
	}
	out := configFile{path: path, values: map[string]fileValue{}}
	for _, key := range slices.Sorted(maps.Keys(raw)) {
		value := fileValue{tomlText(raw[key]), lineOf(lines, key)}
		_, isTable := raw[key].(map[string]any)
		switch {
		case isTable:
			return refuse(value.line, "%q is a table; settings have no sections and no dots in their names", key)
		case !slices.Contains(known, key):
			return refuse(value.line, "unknown setting %q%s", key, nearest(key, known))
		case !utf8.ValidString(text) && strings.Contains(value.text, notUTF8):
			return refuse(value.line, "the value of %s is not UTF-8; save the file as UTF-8", key)
		}
		out.values[key] = value
	}
	return out, nil
}

// syntaxAdvice names the usual cause of a syntax error in a line. It does not repeat the line,
// which may hold a secret.
func syntaxAdvice(line string) string {
	_, value, assigns := strings.Cut(line, "=")
	value = strings.TrimLeft(value, " \t[")
	switch {
	case strings.ContainsAny(line, "“”‘’"):
		return `; use straight quotes (")`
	case strings.ContainsAny(line, "\u00a0\u3000\u200b"):
		return "; the line has a special space character, so retype it"
	case strings.HasPrefix(strings.TrimSpace(line), ";") || strings.HasPrefix(strings.TrimSpace(line), "//"):
		return "; comments begin with #"
	case !assigns:
		return `; want key = "value"`
	case strings.HasPrefix(value, `"`) && strings.Contains(value, `\`):
		return "; put text with backslashes in single quotes"
	case value != "" && value[0] != '"' && value[0] != '\'':
		return `; text needs quotes, as in memory = "8G"`
	}
	return ""
}

// tomlText gives a value the form that the flag would have.
func tomlText(v any) string {
	list, ok := v.([]any)
	if !ok {
		return fmt.Sprint(v)
	}
	parts := make([]string, len(list))
	for i, e := range list {
		parts[i] = fmt.Sprint(e)
	}
	return joinList(parts)
}

// joinList separates elements by commas, and quotes those that contain one, as CSV does.
func joinList(elements []string) string {
	quoted := slices.Clone(elements)
	for i, e := range elements {
		if strings.ContainsAny(e, `,"`) {
			quoted[i] = `"` + strings.ReplaceAll(e, `"`, `""`) + `"`
		}
	}
	return strings.Join(quoted, ",")
}

// splitList is the inverse of joinList. Only the name of a directory can contain a comma.
func splitList(text string) (out []string) {
	r := csv.NewReader(strings.NewReader(text))
	r.TrimLeadingSpace = true
	records, err := r.ReadAll()
	if err != nil || len(records) != 1 {
		records = [][]string{strings.Split(text, ",")}
	}
	for _, element := range records[0] {
		parts := strings.Split(element, ",")
		for i := range parts {
			parts[i] = strings.TrimSpace(parts[i])
		}
		parts = slices.DeleteFunc(parts, func(s string) bool { return s == "" })
		if len(parts) > 1 && isOneDirectory(element, parts) {
			parts = []string{strings.TrimSpace(element)}
		}
		out = append(out, parts...)
	}
	return out
}

// isOneDirectory distinguishes "/mnt/a,b" from "/mnt/a,/mnt/b". Parts that hold storage nodes stay
// disks of their own, since earlier releases split at every comma.
func isOneDirectory(element string, parts []string) bool {
	holdsNode := func(path string) bool { // A path that cannot be examined counts as a node.
		_, err := os.Stat(filepath.Join(textfile.ExpandHome(path), node.IdentityFile))
		return !errors.Is(err, os.ErrNotExist)
	}
	isRooted := func(path string) bool {
		return filepath.IsAbs(path) || strings.HasPrefix(path, "~") || strings.HasPrefix(path, "./") || strings.HasPrefix(path, "../")
	}
	if holdsNode(strings.TrimSpace(element)) {
		return true
	}
	return isRooted(parts[0]) && !slices.ContainsFunc(parts[1:], isRooted) && !slices.ContainsFunc(parts, holdsNode)
}

// lineOf finds the line that sets key or begins its table.
func lineOf(lines []string, key string) int {
	for i, l := range lines {
		rest, ok := strings.CutPrefix(strings.TrimLeft(l, " \t[\"'"), key)
		rest = strings.TrimLeft(rest, " \t\"'")
		if ok && rest != "" && strings.ContainsRune("=].", rune(rest[0])) {
			return i + 1
		}
	}
	return 0
}

// nearest suggests the known key that differs only in case and punctuation, or else the one that
// shares the longest prefix.
func nearest(key string, known []string) string {
	letters := strings.NewReplacer("-", "", "_", "", " ", "").Replace
	key = strings.TrimPrefix(letters(strings.ToLower(key)), "atoll")
	best, score := "", 2
	for _, candidate := range slices.Sorted(slices.Values(known)) {
		k, n := letters(candidate), 0
		for n < len(k) && n < len(key) && k[n] == key[n] {
			n++
		}
		if n > score || k == key {
			best, score = candidate, n
		}
	}
	if best == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %q?", best)
}
