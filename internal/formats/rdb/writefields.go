package rdb

import (
	"cmp"
	"fmt"
)

// timedVersion is the RDB version of Redis 7.4, the first with hash fields that expire.
const timedVersion = 12

// BeginTimed is Begin for a file that has values of the type TimedHash. Valkey has its own encoding
// for them, and neither server reads the other's; forValkey chooses Valkey's.
func (w *Writer) BeginTimed(forValkey bool) {
	w.valkey = forValkey
	if forValkey {
		w.buf = fmt.Appendf(w.buf, "%s%03d", valkeyMagic, valkeyVersion)
	} else {
		w.buf = fmt.Appendf(w.buf, "%s%04d", redisMagic, timedVersion)
	}
}

// TimedFields begins the value of a TimedHash with n fields, of which the first expires at a time in
// ms since 1970.
func (w *Writer) TimedFields(n, earliest int64) {
	w.earliest = earliest
	if !w.valkey {
		w.time(earliest)
	}
	w.Count(n)
}

// TimedField writes a field of a TimedHash that expires at a time, or with 0 never.
func (w *Writer) TimedField(name, value []byte, expiry int64) {
	if !w.valkey && expiry == 0 {
		w.Count(0)
	} else if !w.valkey {
		w.Count(expiry - w.earliest + 1)
	}
	w.String(name)
	w.String(value)
	if w.valkey {
		w.time(cmp.Or(expiry, -1))
	}
}
