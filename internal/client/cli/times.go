package cli

import (
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// clockSlack is how far ahead of this machine's clock a past time may be, since a server's clock may have printed it.
const clockSlack = time.Minute

// parseSince parses an age or a time in the past. Without a day or a year, it is the last such time.
func parseSince(text string, now time.Time) (time.Time, error) {
	span, notSpan := atoll.ParseSpan(strings.TrimSuffix(strings.TrimSpace(text), " ago"))
	if notSpan == nil {
		return span.Before(now), nil
	}
	latest := now.Add(clockSlack)
	for _, omitted := range []string{"today ", "yesterday ", strconv.Itoa(now.Year()) + " ", strconv.Itoa(now.Year()-1) + " "} {
		if t, err := parseTime(omitted+text, now, notSpan); !t.IsZero() && !t.After(latest) && strings.TrimSpace(text) != "" {
			return t, err
		}
	}
	t, err := parseTime(text, now, notSpan)
	if err == nil && t.After(latest) {
		return time.Time{}, client.Usagef("%q is in the future; it is now %s", text, now.Format(time.DateTime+offsetLayout))
	}
	return t, err
}

// ParseExpiry reads when something ends: a date, a time, or how long from now. It requires the year, because a wrong
// guess would delete data. For the same reason "tomorrow" is a day from now, as in date(1), and not the next midnight.
func ParseExpiry(text string, now time.Time) (time.Time, error) {
	span, err := atoll.ParseSpan(strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(text), "in "), " from now"))
	if err == nil {
		return span.After(now), nil
	}
	if days, ok := relativeDay(strings.TrimSpace(text)); ok {
		return now.AddDate(0, 0, days), nil
	}
	return parseTime(text, now, err)
}

func relativeDay(word string) (days int, ok bool) {
	days, ok = map[string]int{"yesterday": -1, "today": 0, "tomorrow": 1}[strings.ToLower(word)]
	return days, ok
}

// timeLayouts returns the forms of a time that have a year, and in which day and month cannot be confused.
func timeLayouts() []string {
	layouts := []string{time.ANSIC, time.UnixDate, time.RFC1123Z, time.RFC1123, "Jan 2 2006", "2 Jan 2006", "20060102T150405", "20060102T150405Z0700",
		"2006 Jan 2 15:04", "2006 Jan 2 15:04 Z07:00"}
	for _, date := range []string{time.DateOnly, "2006/01/02", "20060102"} {
		layouts = append(layouts, date)
		for _, clock := range []string{" 15:04:05", " 15:04", "T15:04:05", "T15:04"} {
			for _, zone := range []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07", " MST", " -0700 MST"} {
				layouts = append(layouts, date+clock+zone)
			}
		}
	}
	return layouts
}

// parseTime reads a time whose year is certain. The zone is that of now if the text has none.
// notSpan is the error from parsing the text as a duration. If a change of the clocks repeats or skips
// the time, the error comes with a time near it.
func parseTime(text string, now time.Time, notSpan error) (time.Time, error) {
	plain := strings.Join(strings.Fields(text), " ")
	if strings.EqualFold(plain, "now") {
		return now, nil
	}
	first, _, _ := strings.Cut(plain, " ")
	if days, ok := relativeDay(first); ok {
		plain = now.AddDate(0, 0, days).Format(time.DateOnly) + plain[len(first):]
	}
	digits, marked := strings.CutPrefix(plain, "@")
	if seconds, err := strconv.ParseUint(digits, 10, 36); err == nil && marked { // Milliseconds have more bits.
		return time.Unix(int64(seconds), 0), nil
	} else if err == nil && len(digits) == 10 {
		return time.Time{}, client.Usagef("%q is not a time; for seconds since 1970, write @%s", text, digits)
	}
	for _, layout := range timeLayouts() {
		t, err := time.ParseInLocation(layout, strings.ToUpper(plain), now.Location())
		if err != nil {
			continue
		}
		// Go takes the name of a zone that it does not know for UTC.
		zone, offset := t.Zone()
		unknown := t.Location() != now.Location() && offset == 0 && zone != "" && zone != "UTC" && zone != "GMT"
		shiftedGMT := strings.HasPrefix(zone, "GMT") && zone != "GMT"
		if unknown || shiftedGMT {
			return time.Time{}, client.Usagef("%q: the zone %s is ambiguous; write UTC or an offset such as +01:00", text, zone)
		}
		if strings.Contains(layout, "15") && !strings.Contains(layout, "07") && !strings.Contains(layout, "MST") {
			written, _ := time.Parse(layout, strings.ToUpper(plain)) // It has parsed above.
			return t, checkLocal(t, written)
		}
		return t, nil
	}
	if plain != "" && plain[0] >= '0' && plain[0] <= '9' && !strings.ContainsAny(plain, "-/:") && strings.Count(plain, ".") < 2 {
		return time.Time{}, client.UsageError{Err: notSpan} // a duration was meant
	}
	return time.Time{}, client.Usagef(`%q is not a time; want a duration such as 36h or 7d, or a date with its year, such as 2026-01-31 or "2026-01-31 12:00"`, text)
}

// offsetLayout follows a local time that needs its offset from UTC.
const offsetLayout = " -07:00"

// checkLocal refuses a local time that a change of the clocks skips or repeats. t is Go's guess for what was written.
func checkLocal(t, written time.Time) error {
	wall := written.Format(time.DateTime)
	if t.Format(time.DateTime) != wall {
		return client.Usagef("%s does not exist in this time zone, because the clocks go forward then", wall)
	}
	if other, ok := repetition(t); ok {
		if other.Before(t) {
			t, other = other, t
		}
		return client.Usagef("%s occurs twice in this time zone, because the clocks go back then; write %q for the first time or %q for the second",
			wall, t.Format(time.DateTime+offsetLayout), other.Format(time.DateTime+offsetLayout))
	}
	return nil
}

// repetition returns the other instant at which the clocks of t's zone show the same time, if there is one.
func repetition(t time.Time) (time.Time, bool) {
	_, offset := t.Zone()
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, then := t.Add(near).Zone()
		other := t.Add(time.Duration(offset-then) * time.Second)
		if _, actual := other.Zone(); then != offset && actual == then {
			return other, true
		}
	}
	return time.Time{}, false
}

// formatUnambiguous adds the offset from UTC to a time that would have two meanings without it.
func formatUnambiguous(t time.Time, layout string) string {
	if _, twice := repetition(t); twice {
		layout += offsetLayout
	}
	return t.Format(layout)
}
