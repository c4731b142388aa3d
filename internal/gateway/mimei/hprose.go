package mimei

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/mimei"
)

// The clients that MiMei has speak hprose 2: values in a text with a letter before
// each (i5; s3"abc" a2{…} m1{…}), calls as C name arguments z, and replies as
// R value z or E text z. Over a WebSocket each message has four bytes in front, by
// which a reply finds its call. Fields of structs begin with a small letter there,
// as they do in our JSON.

// packer writes values of hprose. It uses no references, which are the writer's choice.
type packer struct{ bytes.Buffer }

func (p *packer) value(x any) {
	switch x := x.(type) {
	case nil:
		p.WriteByte('n')
	case bool:
		if x {
			p.WriteByte('t')
		} else {
			p.WriteByte('f')
		}
	case int64:
		switch {
		case x >= 0 && x <= 9:
			p.WriteByte(byte('0' + x))
		case x >= math.MinInt32 && x <= math.MaxInt32:
			fmt.Fprintf(p, "i%d;", x)
		default:
			fmt.Fprintf(p, "l%d;", x)
		}
	case float64:
		p.float(x)
	case string:
		p.text(x)
	case []byte:
		p.WriteByte('b')
		p.count(len(x))
		p.WriteByte('"')
		p.Write(x)
		p.WriteByte('"')
	case time.Time:
		p.WriteString(x.UTC().Format("D20060102T150405.000000000Z"))
	case []any:
		p.WriteByte('a')
		p.count(len(x))
		p.WriteByte('{')
		for _, e := range x {
			p.value(e)
		}
		p.WriteByte('}')
	case map[string]any:
		p.WriteByte('m')
		p.count(len(x))
		p.WriteByte('{')
		for k, e := range x {
			p.text(k)
			p.value(e)
		}
		p.WriteByte('}')
	}
}

// count writes how many there are; nothing for none.
func (p *packer) count(n int) {
	if n > 0 {
		p.WriteString(strconv.Itoa(n))
	}
}

func (p *packer) float(f float64) {
	switch {
	case math.IsNaN(f):
		p.WriteByte('N')
	case math.IsInf(f, 1):
		p.WriteString("I+")
	case math.IsInf(f, -1):
		p.WriteString("I-")
	default:
		fmt.Fprintf(p, "d%s;", strconv.FormatFloat(f, 'g', -1, 64))
	}
}

// text writes a string, whose length counts as JavaScript does.
func (p *packer) text(s string) {
	if !utf8.ValidString(s) {
		p.value([]byte(s))
		return
	}
	if s == "" {
		p.WriteByte('e')
		return
	}
	p.WriteByte('s')
	p.count(units(s))
	p.WriteByte('"')
	p.WriteString(s)
	p.WriteByte('"')
}

// units is the length of a string in UTF-16.
func units(s string) (n int) {
	for _, r := range s {
		n++
		if r > 0xffff {
			n++
		}
	}
	return n
}

// unpacker reads values of hprose. After an error it gives only nil.
type unpacker struct {
	b       []byte
	err     error
	depth   int
	refs    []referred // what later values may refer to, by number
	classes [][]string // the fields of each class
	size    int        // values so far, those that references repeat included
	bytes   int        // in their texts
}

// referred is a value that others may refer to.
type referred struct {
	value any
	size  int // how many values it has in it; 0 while it is being read
	bytes int
}

const (
	maxDepth = 100
	maxBatch = 1000 // calls in one message
	// maxAhead is for how many values room is made before they have come.
	maxAhead = 64
)

func (u *unpacker) fail(why string) {
	if u.err == nil {
		u.err = fail(mimei.ErrArg, "invalid hprose: %s, %d bytes before its end", why, len(u.b))
	}
	u.b = nil
}

// count adds to what the message stands for. With references that can be far more than
// was sent.
func (u *unpacker) count(values, bytes int) {
	u.size, u.bytes = u.size+values, u.bytes+bytes
	if u.err == nil && (u.size > int(maxValues) || u.bytes > maxRequest) {
		u.b, u.err = nil, fail(mimei.ErrTooLarge, "a request may have %d values and %d MiB, with what its references repeat", maxValues, maxRequest>>20)
	}
}

func (u *unpacker) byte() byte {
	if len(u.b) == 0 {
		u.fail("it is cut short")
		return 0
	}
	c := u.b[0]
	u.b = u.b[1:]
	return c
}

func (u *unpacker) expect(c byte) {
	if got := u.byte(); got != c && u.err == nil {
		u.fail(fmt.Sprintf("%q where %q belongs", got, c))
	}
}

func (u *unpacker) take(n int) []byte {
	if n < 0 || n > len(u.b) {
		u.fail("it is cut short")
		return nil
	}
	out := u.b[:n]
	u.b = u.b[n:]
	return out
}

// until returns what comes before a byte, and skips that.
func (u *unpacker) until(c byte) string {
	i := bytes.IndexByte(u.b[:min(len(u.b), 400)], c)
	if i < 0 {
		u.fail(fmt.Sprintf("%q is missing", c))
		return ""
	}
	out := string(u.b[:i])
	u.b = u.b[i+1:]
	return out
}

// length reads a count that ends in a byte. What is counted has a byte each at
// least, so no count can be larger than the rest.
func (u *unpacker) length(end byte) int {
	text := u.until(end)
	if text == "" {
		return 0
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > len(u.b) {
		u.fail(fmt.Sprintf("a length of %q", text))
		return 0
	}
	return n
}

// refer notes a value of some bytes that others may refer to.
func (u *unpacker) refer(x any, bytes int) any {
	u.refs = append(u.refs, referred{x, 1, bytes})
	u.count(0, bytes)
	return x
}

// begin notes a list or map, to which nothing in it may refer; end ends it.
func (u *unpacker) begin() (end func(any) any) {
	i, size, bytes := len(u.refs), u.size, u.bytes
	u.refs = append(u.refs, referred{})
	return func(x any) any {
		u.refs[i] = referred{x, u.size - size + 1, u.bytes - bytes}
		u.expect('}')
		return x
	}
}

// again is the value that a reference means.
func (u *unpacker) again() any {
	n, err := strconv.Atoi(u.until(';'))
	if err != nil || n < 0 || n >= len(u.refs) || u.refs[n].size == 0 {
		u.fail("a reference to nothing")
		return nil
	}
	u.count(u.refs[n].size-1, u.refs[n].bytes)
	return u.refs[n].value
}

func (u *unpacker) value() any {
	if u.depth++; u.depth > maxDepth {
		u.fail("it is nested too deep")
	}
	u.count(1, 0)
	defer func() { u.depth-- }()
	switch c := u.byte(); c {
	case '0', '1', '2', '3', '4', '5', '6', '7', '8', '9':
		return int64(c - '0')
	case 'i', 'l', 'd':
		return u.number(u.until(';'))
	case 'n', 0:
		return nil
	case 't':
		return true
	case 'f':
		return false
	case 'N':
		return math.NaN()
	case 'I':
		if u.byte() == '-' {
			return math.Inf(-1)
		}
		return math.Inf(1)
	case 'e':
		return ""
	case 'u':
		_, n := utf8.DecodeRune(u.b)
		return string(u.take(n))
	case 's':
		s := u.text()
		return u.refer(s, len(s))
	case 'b':
		p := bytes.Clone(u.take(u.length('"')))
		u.expect('"')
		return u.refer(p, len(p))
	case 'g':
		u.expect('{')
		s := u.until('}')
		return u.refer(s, len(s))
	case 'D', 'T':
		return u.refer(u.time(c), 0)
	case 'a':
		return u.list()
	case 'm':
		return u.mapping()
	case 'c':
		u.class()
		return u.value()
	case 'o':
		return u.object()
	case 'r':
		return u.again()
	default:
		u.fail(fmt.Sprintf("%q begins no value", c))
	}
	return nil
}

// number reads a number. JavaScript has no integers beyond 32 bits and sends them
// as floats without a point.
func (u *unpacker) number(text string) any {
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		return i
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		u.fail(fmt.Sprintf("%q is not a number", text))
	}
	return f
}

// text reads a string behind its letter.
func (u *unpacker) text() string {
	n := u.length('"')
	end := 0
	for n > 0 && end < len(u.b) {
		r, size := utf8.DecodeRune(u.b[end:])
		if end += size; r > 0xffff {
			n--
		}
		n--
	}
	s := string(u.take(end))
	u.expect('"')
	return s
}

func (u *unpacker) time(c byte) time.Time {
	text, layout := string(c), "T150405"
	if c == 'D' {
		layout = "D20060102"
	}
	for u.err == nil {
		c := u.byte()
		if c == ';' || c == 'Z' {
			break
		}
		if text += string(c); len(text) > 40 {
			u.fail("a time that does not end")
		}
	}
	for _, l := range []string{layout, layout + "T150405"} { // fractions are read without being named
		if t, err := time.Parse(l, text); err == nil {
			return t.UTC()
		}
	}
	u.fail(fmt.Sprintf("%q is not a time", text))
	return time.Time{}
}

func (u *unpacker) list() any {
	n, end := u.length('{'), u.begin()
	list := make([]any, 0, min(n, maxAhead))
	for len(list) < n && u.err == nil {
		list = append(list, u.value())
	}
	return end(list)
}

func (u *unpacker) mapping() any {
	n, end := u.length('{'), u.begin()
	m := make(map[string]any, min(n, maxAhead))
	for ; n > 0 && u.err == nil; n-- {
		switch k := u.value().(type) {
		case []any, map[string]any:
			u.fail("a list or map as a key")
		case []byte:
			m[string(k)] = u.value()
		default:
			m[fmt.Sprint(k)] = u.value()
		}
	}
	return end(m)
}

func (u *unpacker) class() {
	u.text() // its name
	var fields []string
	for n := u.length('{'); n > 0 && u.err == nil; n-- {
		name, _ := u.value().(string)
		fields = append(fields, name)
	}
	u.expect('}')
	u.classes = append(u.classes, fields)
}

func (u *unpacker) object() any {
	i, err := strconv.Atoi("0" + u.until('{'))
	if err != nil || i >= len(u.classes) {
		u.fail("an object of no class")
		return nil
	}
	m, end := map[string]any{}, u.begin()
	for _, field := range u.classes[i] {
		if u.count(1, len(field)); u.err != nil {
			break
		}
		m[field] = u.value()
	}
	return end(m)
}

// hprose answers a message: one call, several, or the question which there are.
func (s *Service) hprose(ctx context.Context, msg []byte) []byte {
	out := &packer{}
	u := &unpacker{b: msg}
	if len(msg) == 0 || msg[0] == 'z' {
		names, _ := value.Plain(s.Names())
		out.WriteByte('F')
		out.value(names)
		out.WriteByte('z')
		return out.Bytes()
	}
	u.expect('C')
	for n := 0; u.err == nil; n++ {
		if n == maxBatch || out.Len() > maxRequest {
			u.err = fail(mimei.ErrTooLarge, "a message may have %d calls, and %d MiB of answers; the rest was not done", maxBatch, maxRequest>>20)
			break
		}
		name, _ := u.value().(string)
		u.refs = nil
		args := []any{}
		next := u.byte()
		if next == 'a' {
			args, _ = u.list().([]any)
			u.refs = nil
			if next = u.byte(); next == 't' { // the client wants to see its arguments again; they never change
				next = u.byte()
			}
		}
		if u.err != nil || next != 'C' && next != 'z' {
			u.fail("a call does not end")
			break
		}
		result, err := s.Call(ctx, name, args)
		if err == nil {
			result, err = value.Plain(result)
		}
		if err != nil {
			out.WriteByte('E')
			out.text(convert(err).Error())
		} else {
			out.WriteByte('R')
			out.value(result)
		}
		if next == 'z' {
			break
		}
	}
	if u.err != nil {
		out.WriteByte('E')
		out.text(u.err.Error())
	}
	out.WriteByte('z')
	return out.Bytes()
}

// serveHprose answers hprose on a WebSocket.
func (s *Service) serveHprose(w http.ResponseWriter, r *http.Request) {
	if !websocket.IsWebSocketUpgrade(r) {
		s.postHprose(w, r)
		return
	}
	c, err := s.accept(w, r)
	if err != nil {
		return // the client was told
	}
	c.serve(r.Context(), websocket.BinaryMessage, func(ctx context.Context, _ int, msg []byte) [][]byte {
		if len(msg) < 4 {
			return nil
		}
		return [][]byte{msg[:4:4], s.hprose(ctx, msg[4:])}
	})
}

// postHprose answers hprose over HTTP; GET asks which calls there are.
func (s *Service) postHprose(w http.ResponseWriter, r *http.Request) {
	var msg []byte
	c, err := s.admit(r.Context())
	if err == nil {
		defer c.release()
		r = r.WithContext(withCharge(r.Context(), c))
		msg, err = s.readBody(w, r)
	}
	if err != nil {
		out := &packer{}
		out.WriteByte('E')
		out.text(convert(err).Error())
		out.WriteByte('z')
		_, _ = w.Write(out.Bytes())
		return
	}
	w.Header().Set("Content-Type", "application/hprose")
	_, _ = replyWriter{w, c}.Write(s.hprose(r.Context(), msg))
}
