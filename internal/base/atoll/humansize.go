package atoll

import (
	"strconv"
	"strings"
)

// HumanSize formats bytes with three significant digits in IEC units.
func HumanSize(n int64) string {
	if n < 0 {
		return "-" + HumanSize(-n)
	}
	if n < 1024 {
		return strconv.FormatInt(n, 10) + " B"
	}
	f := float64(n)
	for _, unit := range []string{"KiB", "MiB", "GiB", "TiB", "PiB", "EiB"} {
		f /= 1024
		if f < 1023.5 || unit == "EiB" {
			prec := 0
			if f < 9.995 {
				prec = 2
			} else if f < 99.95 {
				prec = 1
			}
			s := strconv.FormatFloat(f, 'f', prec, 64)
			if strings.Contains(s, ".") {
				s = strings.TrimRight(strings.TrimRight(s, "0"), ".")
			}
			return s + " " + unit
		}
	}
	return ""
}
