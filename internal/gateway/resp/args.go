package resp

import (
	"bytes"
	"math"
	"strconv"

	"github.com/atollstore/atoll/internal/medium/db"
)

// is compares an argument with a lower-case word, in any case.
func is(a []byte, word string) bool {
	if len(a) != len(word) {
		return false
	}
	for i, b := range a {
		if b >= 'A' && b <= 'Z' {
			b |= 0x20
		}
		if b != word[i] {
			return false
		}
	}
	return true
}

// integer reads an argument, or answers with an error.
func (c *conn) integer(a []byte) (int64, bool) {
	i, ok := db.ParseInt(a)
	if !ok {
		c.fail(msgInt)
	}
	return i, ok
}

// float reads an argument, or answers with an error.
func (c *conn) float(a []byte) (float64, bool) {
	f, ok := parseFloat(a)
	if !ok {
		c.fail(msgFloat)
	}
	return f, ok
}

func parseFloat(a []byte) (float64, bool) {
	if len(a) == 0 || len(a) > 512 {
		return 0, false
	}
	for _, b := range a {
		if b == '_' || space(b) {
			return 0, false
		}
	}
	f, err := strconv.ParseFloat(string(a), 64)
	if err != nil && bytes.ContainsAny(a, "xX") { // C needs no exponent in hexadecimal
		f, err = strconv.ParseFloat(string(a)+"p0", 64)
	}
	return f, !math.IsNaN(f) && (err == nil || math.IsInf(f, 0))
}

// parseLooseFloat also takes spaces in front, and nothing for 0, as Redis does in ranges and SORT.
func parseLooseFloat(a []byte) (float64, bool) {
	if len(a) == 0 {
		return 0, true
	}
	return parseFloat(bytes.TrimLeft(a, cSpaces))
}

// cSpaces are what C skips in front of a number.
const cSpaces = " \t\n\v\f\r"
