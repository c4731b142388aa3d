package objstore

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
)

const defaultProfile = "default"

var (
	// setCommand matches what a shell wants before the name of a variable.
	setCommand = regexp.MustCompile(`^(?i:export\s+|set\s+|\$env:)`)
	// twoAssignments matches an assignment, and the rest of the line if that begins with another.
	twoAssignments = regexp.MustCompile(`^(\w+=(?:"[^"]*"|'[^']*'|[^\s;"']*))(?:\s*(?:;|&&)\s*export\s+|;?\s+)(\w+=.*)$`)
	continuation   = regexp.MustCompile(`\s\\$`)
	// rcloneVariable matches a variable that belongs to one of rclone's remotes.
	rcloneVariable = regexp.MustCompile(`^RCLONE_CONFIG_(\w+)_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN)$`)
)

// profile maps the names in a section of a file, in upper case, to their values.
type profile map[string]string

// credentials returns the keys under Amazon's names, or else under rclone's. It never mixes them.
func (p profile) credentials() Credentials {
	for _, prefix := range []string{"AWS_", "RCLONE_S3_", ""} {
		if key := p[prefix+"ACCESS_KEY_ID"]; key != "" {
			return Credentials{key, p[prefix+"SECRET_ACCESS_KEY"], p[prefix+"SESSION_TOKEN"]}
		}
	}
	return Credentials{}
}

// ParseCredentials reads the named profile of a shell's or systemd's environment file, an AWS
// credentials file or rclone's configuration. Without a name it takes "default", or else the only
// profile that has keys.
func ParseCredentials(text, name string) (Credentials, error) {
	profiles, err := parseProfiles(text)
	if err != nil {
		return Credentials{}, err
	}
	usable := slices.DeleteFunc(slices.Sorted(maps.Keys(profiles)), func(name string) bool { return profiles[name].credentials().AccessKey == "" })
	if name == "" {
		name = defaultProfile
		if profiles[name] == nil && len(usable) == 1 {
			name = usable[0]
		}
	}
	if len(usable) > 0 && !slices.Contains(usable, name) {
		return Credentials{}, fmt.Errorf("no keys for profile %.64q; choose one of %.200s with --profile: %w", name, strings.Join(usable, ", "), atoll.ErrInvalid)
	}
	c := profiles[name].credentials()
	return c, c.check()
}

func parseProfiles(text string) (map[string]profile, error) {
	text, err := textfile.Decode([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("read credentials: %w", err)
	}
	profiles, section := map[string]profile{}, defaultProfile
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(continuation.ReplaceAllString(strings.TrimSpace(line), ""))
		if line == "" || line == "export" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if name, _, ok := strings.Cut(line[1:], "]"); ok && line[0] == '[' {
			section = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(name), "profile "))
			continue
		}
		for _, assignment := range splitAssignments(line) {
			key, value, ok := strings.Cut(assignment, "=")
			if !ok {
				return nil, fmt.Errorf("line %d of the credentials is not NAME=VALUE: %w", i+1, atoll.ErrInvalid)
			}
			name, key := section, strings.ToUpper(strings.TrimSpace(key))
			if m := rcloneVariable.FindStringSubmatch(key); m != nil {
				name, key = strings.ToLower(m[1]), m[2]
			} else if strings.HasPrefix(key, "RCLONE_CONFIG_") {
				continue
			}
			if profiles[name] == nil {
				profiles[name] = profile{}
			}
			profiles[name][key] = strings.TrimSpace(textfile.Value(value))
		}
	}
	return profiles, nil
}

// splitAssignments returns each NAME=VALUE of a line.
func splitAssignments(line string) (assignments []string) {
	const maxPerLine = 32
	if command := setCommand.FindString(line); command != "" {
		line = strings.TrimSuffix(line[len(command):], ";")
	}
	for range maxPerLine {
		m := twoAssignments.FindStringSubmatch(line)
		if m == nil {
			break
		}
		assignments, line = append(assignments, m[1]), m[2]
	}
	return append(assignments, line)
}
