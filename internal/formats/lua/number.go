package lua

import (
	"math"
	"strconv"
	"strings"
)

// This file converts between numbers and text as the C library does.

// numberDigits is the precision with which numbers become strings.
const numberDigits = 14

// invalid returns the NaN that x86-64 produces for an invalid operation. It prints as "-nan".
func invalid() float64 { return math.Float64frombits(0xfff8 << 48) }

func appendNumber(b []byte, f float64) []byte {
	if i := int64(f); float64(i) == f && i != 0 && -1e14 < f && f < 1e14 {
		return strconv.AppendInt(b, i, 10)
	}
	return AppendFloat(b, f, numberDigits)
}

// AppendFloat appends a number as C's %.*g does.
func AppendFloat(b []byte, f float64, digits int) []byte {
	if !math.IsNaN(f) && !math.IsInf(f, 0) {
		return strconv.AppendFloat(b, f, 'g', digits, 64)
	}
	if math.Signbit(f) {
		b = append(b, '-')
	}
	if math.IsNaN(f) {
		return append(b, "nan"...)
	}
	return append(b, "inf"...)
}

// Truncate converts a number to an integer as x86-64 does: what is out of range becomes the
// smallest integer.
func Truncate(f float64) int64 {
	if f >= -(1<<63) && f < 1<<63 {
		return int64(f)
	}
	return math.MinInt64
}

// truncateUnsigned is Truncate for unsigned integers.
func truncateUnsigned(f float64) uint64 {
	if f >= 1<<63 {
		return uint64(Truncate(f-(1<<63))) ^ 1<<63
	}
	return uint64(Truncate(f))
}

// BeforeNUL returns as much of a text as a C function sees.
func BeforeNUL(text string) string {
	if i := strings.IndexByte(text, 0); i >= 0 {
		return text[:i]
	}
	return text
}

const whitespace = " \t\n\v\f\r"

func isSpace(c byte) bool    { return c == ' ' || '\t' <= c && c <= '\r' }
func isDigit(c byte) bool    { return '0' <= c && c <= '9' }
func isLetter(c byte) bool   { return 'a' <= c|0x20 && c|0x20 <= 'z' }
func isHexDigit(c byte) bool { return digitValue(c) < 16 }

// digitValue returns the value of a digit in bases up to 36, and 36 for other characters.
func digitValue(c byte) int {
	switch {
	case isDigit(c):
		return int(c - '0')
	case isLetter(c):
		return int(c|0x20-'a') + 10
	}
	return 36
}

func hasPrefixFold(text, prefix string) bool {
	return len(text) >= len(prefix) && strings.EqualFold(text[:len(prefix)], prefix)
}

// parseNumber converts a whole string, which may have white space around the number.
func parseNumber(text string) (float64, bool) {
	text = strings.Trim(BeforeNUL(text), whitespace)
	f, n := scanNumber(text)
	return f, n > 0 && n == len(text)
}

// scanNumber reads the longest number at the start of a text, like strtod, and returns its
// length: 0 if there is none.
func scanNumber(text string) (f float64, length int) {
	sign, start := 1.0, 0
	if text != "" && (text[0] == '-' || text[0] == '+') {
		start = 1
		if text[0] == '-' {
			sign = -1
		}
	}
	f, length = scanUnsigned(text[start:])
	if length == 0 {
		return 0, 0
	}
	return math.Copysign(f, sign), start + length
}

func scanUnsigned(text string) (float64, int) {
	switch {
	case text == "":
		return 0, 0
	case isLetter(text[0]):
		return scanNonFinite(text)
	case hasPrefixFold(text, "0x"):
		if n, hasExponent := scanDigits(text[2:], 16, 'p'); n > 0 {
			literal := text[:2+n]
			if !hasExponent {
				literal += "p0"
			}
			f, _ := strconv.ParseFloat(literal, 64) // A value out of range becomes infinite.
			return f, 2 + n
		}
	}
	n, _ := scanDigits(text, 10, 'e')
	if n == 0 {
		return 0, 0
	}
	f, _ := strconv.ParseFloat(text[:n], 64) // A value out of range becomes infinite.
	return f, n
}

func scanNonFinite(text string) (float64, int) {
	switch {
	case hasPrefixFold(text, "infinity"):
		return math.Inf(1), 8
	case hasPrefixFold(text, "inf"):
		return math.Inf(1), 3
	case !hasPrefixFold(text, "nan"):
		return 0, 0
	}
	if strings.HasPrefix(text[3:], "(") {
		end := 4
		for end < len(text) && isNameByte(text[end]) {
			end++
		}
		if strings.HasPrefix(text[end:], ")") {
			return -invalid(), end + 1
		}
	}
	return -invalid(), 3
}

// scanDigits returns the length of digits with an optional point and exponent.
func scanDigits(text string, base int, exponentLetter byte) (n int, hasExponent bool) {
	digits, point := 0, false
	for ; n < len(text); n++ {
		if digitValue(text[n]) < base {
			digits++
		} else if text[n] == '.' && !point {
			point = true
		} else {
			break
		}
	}
	if digits == 0 {
		return 0, false
	}
	if n == len(text) || text[n]|0x20 != exponentLetter {
		return n, false
	}
	end := n + 1
	if end < len(text) && (text[end] == '-' || text[end] == '+') {
		end++
	}
	for ; end < len(text) && isDigit(text[end]); end++ {
		n, hasExponent = end+1, true
	}
	return n, hasExponent
}

// parseInBase converts a whole string like strtoul: negative numbers wrap, and large ones saturate.
func parseInBase(text string, base int) (float64, bool) {
	text = strings.Trim(BeforeNUL(text), whitespace)
	negative := strings.HasPrefix(text, "-")
	if negative || strings.HasPrefix(text, "+") {
		text = text[1:]
	}
	if base == 16 && hasPrefixFold(text, "0x") {
		text = text[2:]
	}
	for i := range len(text) {
		if digitValue(text[i]) >= base {
			return 0, false
		}
	}
	u, err := strconv.ParseUint(text, base, 64)
	if negative && err == nil {
		u = -u
	}
	return float64(u), text != ""
}
