package settings

import (
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// NormalizeSchedule turns a schedule as it was typed into the form that is stored, which servers
// of every release read: without spaces, and with every=1d:7 as every=24h:7. An interval that
// has that form already keeps its spelling, because versions carry it as the name of their rule.
func NormalizeSchedule(typed string) (string, error) {
	rules := strings.Split(typed, ",")
	for i, rule := range rules {
		name, value, ok := strings.Cut(rule, "=")
		if !ok {
			continue
		}
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		if interval, count, ok := strings.Cut(value, ":"); ok && name == "every" {
			interval = strings.TrimSpace(interval)
			d, err := atoll.ParseDuration(interval)
			if err != nil {
				return "", fmt.Errorf("schedule %q: %w", typed, err)
			}
			if _, err := time.ParseDuration(interval); err != nil {
				interval = atoll.FormatDuration(d)
			}
			value = interval + ":" + strings.TrimSpace(count)
		}
		rules[i] = name + "=" + value
	}
	stored := strings.TrimSpace(strings.Join(rules, ","))
	_, err := ParseSchedule(stored)
	return stored, err
}
