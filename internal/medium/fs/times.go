package fs

import (
	"math"
	"time"
)

// Times are nanoseconds since 1970 in 64 bits. These are the first and the last second that
// fit whole, in the years 1677 and 2262.
const (
	minSecond = math.MinInt64 / int64(time.Second)
	maxSecond = math.MaxInt64/int64(time.Second) - 1
)

// Nanoseconds returns a time as Attr and Set have it. One outside their range becomes the
// nearest second within, as on Linux's own file systems.
func Nanoseconds(sec int64, nsec int) int64 {
	if sec < minSecond || sec > maxSecond {
		return min(max(sec, minSecond), maxSecond) * int64(time.Second)
	}
	return sec*int64(time.Second) + int64(nsec)
}
