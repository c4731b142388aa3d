package cli

import (
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// parseSince parses an age or a point in time. A time without a day is today's, and a day without a year is the last
// such day.
func parseSince(text string, now time.Time) (time.Time, error) {
	span, err := atoll.ParseSpan(strings.TrimSuffix(strings.TrimSpace(text), " ago"))
	if err == nil {
		return span.Before(now), nil
	}
	plain := strings.Join(strings.Fields(text), " ")
	if t, err := parseTime("today "+plain, now, err); err == nil && plain != "" {
		return t, nil
	}
	if t, err := time.ParseInLocation("2006 Jan 2 15:04", now.Format("2006 ")+plain, now.Location()); err == nil {
		if t.After(now) {
			t = t.AddDate(-1, 0, 0)
		}
		return t, nil
	}
	return parseTime(text, now, err)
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
	layouts := []string{time.ANSIC, time.UnixDate, time.RFC1123Z, time.RFC1123, "Jan 2 2006", "2 Jan 2006", "20060102T150405", "20060102T150405Z0700"}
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
// notSpan is the error from parsing the text as a duration.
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
		return t, nil
	}
	if plain != "" && plain[0] >= '0' && plain[0] <= '9' && !strings.ContainsAny(plain, "-/:") && strings.Count(plain, ".") < 2 {
		return time.Time{}, client.UsageError{Err: notSpan} // a duration was meant
	}
	return time.Time{}, client.Usagef(`%q is not a time; want a duration such as 36h or 7d, or a date with its year, such as 2026-01-31 or "2026-01-31 12:00"`, text)
}
