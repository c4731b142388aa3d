package lua

import (
	"math"
	"strconv"
	"strings"
)

// directive is a conversion of C's printf.
type directive struct {
	flags     string
	width     int
	precision int // precision is -1 if none is given.
	verb      byte
}

func (d directive) has(flag byte) bool { return strings.IndexByte(d.flags, flag) >= 0 }

func stringFormat(s *State) int {
	format, out := s.stringArg(1), buffer{s: s}
	for arg := 1; ; {
		s.Poll()
		literal, rest, found := strings.Cut(format, "%")
		out.add(literal)
		if !found {
			return s.Return(out.finish())
		}
		if strings.HasPrefix(rest, "%") {
			out.addByte('%')
			format = rest[1:]
			continue
		}
		arg++
		s.argCheck(arg <= s.ArgCount(), arg, "no value")
		var d directive
		d, format = s.cutDirective(rest)
		s.formatArg(&out, d, arg)
	}
}

func (s *State) cutDirective(format string) (d directive, rest string) {
	rest = strings.TrimLeft(format, "-+ #0")
	d.flags, d.precision = format[:len(format)-len(rest)], -1
	if len(d.flags) > 5 {
		s.Errorf("invalid format (repeated flags)")
	}
	twoDigits := func() (n int) {
		for i := 0; i < 2 && rest != "" && isDigit(rest[0]); i++ {
			n, rest = 10*n+digitValue(rest[0]), rest[1:]
		}
		return n
	}
	d.width = twoDigits()
	if strings.HasPrefix(rest, ".") {
		rest = rest[1:]
		d.precision = twoDigits()
	}
	if rest == "" {
		return d, ""
	}
	d.verb = rest[0]
	if isDigit(d.verb) {
		s.Errorf("invalid format (width or precision too long)")
	}
	return d, rest[1:]
}

func (s *State) formatArg(out *buffer, d directive, arg int) {
	switch d.verb {
	case 'c':
		code := Truncate(s.numberArg(arg))
		if code != int64(int32(code)) {
			code = 0
		}
		out.add(BeforeNUL(d.pad("", string([]byte{byte(code)}), false)))
	case 'd', 'i':
		i := Truncate(s.numberArg(arg))
		magnitude := uint64(i)
		if i < 0 {
			magnitude = -magnitude
		}
		out.add(d.integer(d.sign(i < 0), magnitude))
	case 'o', 'u', 'x', 'X':
		out.add(d.integer("", truncateUnsigned(s.numberArg(arg))))
	case 'e', 'E', 'f', 'g', 'G':
		out.add(d.float(s.numberArg(arg)))
	case 'q':
		addQuoted(out, s.stringArg(arg))
	case 's':
		text := s.stringArg(arg)
		if d.precision >= 0 {
			text = BeforeNUL(text[:min(len(text), d.precision)])
		} else if len(text) < 100 { // a longer one is copied whole
			text = BeforeNUL(text)
		}
		out.add(d.pad("", text, false))
	default:
		s.Errorf("invalid option '%%%s' to 'format'", BeforeNUL(string([]byte{d.verb})))
	}
}

func (d directive) sign(negative bool) string {
	switch {
	case negative:
		return "-"
	case d.has('+'):
		return "+"
	case d.has(' '):
		return " "
	}
	return ""
}

// pad fills up to the width. Zeros go between prefix and body.
func (d directive) pad(prefix, body string, mayUseZeros bool) string {
	switch missing := max(d.width-len(prefix)-len(body), 0); {
	case d.has('-'):
		return prefix + body + strings.Repeat(" ", missing)
	case d.has('0') && mayUseZeros:
		return prefix + strings.Repeat("0", missing) + body
	default:
		return strings.Repeat(" ", missing) + prefix + body
	}
}

func (d directive) integer(prefix string, magnitude uint64) string {
	base := 10
	switch d.verb {
	case 'o':
		base = 8
	case 'x', 'X':
		base = 16
		if d.has('#') && magnitude != 0 {
			prefix = "0x"
		}
	}
	digits := strconv.FormatUint(magnitude, base)
	if magnitude == 0 && d.precision == 0 {
		digits = ""
	}
	digits = strings.Repeat("0", max(d.precision-len(digits), 0)) + digits
	if base == 8 && d.has('#') && !strings.HasPrefix(digits, "0") {
		digits = "0" + digits
	}
	return d.inCase(d.pad(prefix, digits, d.precision < 0))
}

func (d directive) inCase(text string) string {
	if d.verb < 'a' {
		return strings.ToUpper(text)
	}
	return text
}

func (d directive) float(f float64) string {
	sign, magnitude := d.sign(math.Signbit(f)), math.Abs(f)
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return d.inCase(d.pad(sign, string(AppendFloat(nil, magnitude, 0)), false))
	}
	style, precision := d.verb|0x20, d.precision
	if precision < 0 {
		precision = 6
	}
	if style == 'g' {
		precision = max(precision, 1)
	}
	if style == 'g' && d.has('#') { // trailing zeros stay
		style, precision = 'e', precision-1
		_, suffix, _ := strings.Cut(strconv.FormatFloat(magnitude, 'e', precision, 64), "e")
		if exponent, _ := strconv.Atoi(suffix); -4 <= exponent && exponent <= precision {
			style, precision = 'f', precision-exponent
		} else if exponent == precision+1 && magnitude < math.Pow10(exponent) {
			precision = 0 // glibc drops them when rounding has changed the style
		}
	}
	digits := strconv.FormatFloat(magnitude, style, precision, 64)
	if d.has('#') && !strings.Contains(digits, ".") {
		digits = strings.Replace(digits, "e", ".e", 1)
		if style == 'f' {
			digits += "."
		}
	}
	return d.inCase(d.pad(sign, digits, true))
}

// addQuoted adds a string as a literal that Lua reads back.
func addQuoted(out *buffer, text string) {
	out.addByte('"')
	for i := range len(text) {
		switch c := text[i]; c {
		case '"', '\\', '\n':
			out.addByte('\\')
			out.addByte(c)
		case '\r':
			out.add(`\r`)
		case 0:
			out.add(`\000`)
		default:
			out.addByte(c)
		}
	}
	out.addByte('"')
}
