package atoll

import (
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode"
)

const (
	day     = 24 * time.Hour
	maxDays = 10_000 * 366
)

// Span is a length of time as it was written. It keeps whole days apart, so that "7d" from noon
// ends at noon, even if daylight saving time begins in between.
type Span struct {
	days int64
	rest time.Duration
}

// After returns the time that lies s after t.
func (s Span) After(t time.Time) time.Time { return t.AddDate(0, 0, int(s.days)).Add(s.rest) }

// Before returns the time that lies s before t.
func (s Span) Before(t time.Time) time.Time { return t.AddDate(0, 0, -int(s.days)).Add(-s.rest) }

// ParseDuration is ParseSpan with days of 24 hours.
func ParseDuration(text string) (time.Duration, error) {
	s, err := ParseSpan(text)
	if err != nil {
		return 0, err
	}
	if s.days > int64((math.MaxInt64-s.rest)/day) {
		return 0, fmt.Errorf("duration %q is longer than 292 years: %w", text, ErrInvalid)
	}
	return time.Duration(s.days)*day + s.rest, nil
}

// ParseSpan reads numbers with units and adds them: 90m, 1.5h, 1d12h, 1w, "2 days 3 hours". A month has 30
// days and a year 365. Only 0 needs no unit. It reads all that time.ParseDuration does, except negative
// durations. Other input yields ErrInvalid.
func ParseSpan(text string) (Span, error) {
	if len(text) > maxQuantityText {
		return Span{}, fmt.Errorf("duration %.20q… is longer than %d bytes: %w", text, maxQuantityText, ErrInvalid)
	}
	refuse := func(format string, args ...any) (Span, error) {
		return Span{}, fmt.Errorf("duration %q%s: %w", text, fmt.Sprintf(format, args...), ErrInvalid)
	}
	rest := strings.TrimSpace(text)
	if d, err := time.ParseDuration(rest); err == nil && d >= 0 {
		return Span{rest: d}, nil
	}
	if strings.HasPrefix(rest, "-") {
		return refuse(" is negative")
	}
	days, nanoseconds := new(big.Int), new(big.Int)
	for rest = strings.TrimPrefix(rest, "+"); ; {
		number, after := cutNumber(rest)
		rest = strings.TrimLeftFunc(after, unicode.IsLetter)
		name := after[:len(after)-len(rest)]
		value, isNumber := new(big.Rat).SetString(number)
		unit := unitDuration(name)
		switch {
		case !isNumber || name == "" && rest != "":
			return refuse(": want numbers with units, such as 90s, 1.5h or 1d12h")
		case name == "":
			return refuse(" has no unit after %[1]s: write %[1]ss, %[1]sm, %[1]sh or %[1]sd", number)
		case name == "M":
			return refuse(" is ambiguous: write m for minutes or mo for months")
		case unit == 0:
			return refuse(": unknown unit %q; want ms, s, m, h, d, w, mo or y", name)
		case unit >= day && value.IsInt():
			days.Add(days, wholeUnits(value, int64(unit/day)))
		default:
			nanoseconds.Add(nanoseconds, wholeUnits(value, int64(unit)))
		}
		rest = strings.TrimSpace(rest)
		if rest == "" {
			break
		}
	}
	if !nanoseconds.IsInt64() || days.Cmp(big.NewInt(maxDays)) > 0 {
		return refuse(" is too long")
	}
	return Span{days.Int64(), time.Duration(nanoseconds.Int64())}, nil
}

// unitDuration returns the length of the named unit, or 0 if the unit is unknown.
func unitDuration(name string) time.Duration {
	switch strings.ToLower(name) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return day
	case "w", "week", "weeks":
		return 7 * day
	case "mo", "month", "months":
		return 30 * day
	case "y", "year", "years":
		return 365 * day
	}
	return 0
}

// FormatDuration writes d exactly, in the largest unit up to hours that divides it: 168h, 90m,
// 1.5s. time.ParseDuration reads that too, so it may be stored for servers of any release.
func FormatDuration(d time.Duration) string {
	for _, name := range []string{"h", "m", "s"} {
		if unit := unitDuration(name); d >= unit && d%unit == 0 {
			return strconv.FormatInt(int64(d/unit), 10) + name
		}
	}
	return d.String()
}
