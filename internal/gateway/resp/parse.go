package resp

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/medium/db"
)

// Limits of requests; those of Redis.
const (
	maxInline    = 64 << 10
	maxArgs      = 1 << 20
	maxBulk      = 512 << 20 // default of proto-max-bulk-len
	maxRequest   = 1 << 30   // bytes of a request that is not complete
	strangerArgs = 10        // before a client has logged in
	strangerBulk = 16 << 10
)

// parser takes requests off a stream. Its input comes in pieces: what is left of
// one is in front of the next.
type parser struct {
	rest  []byte // kept from the last piece: a request that is not complete
	pos   int    // how far it is parsed
	left  int    // arguments still to come; 0 before the request's first line
	bulk  int    // length of the next argument, -1 before its line
	lent  bool   // A paused job may have arguments in rest, which must not be overwritten.
	spans []span
	args  [][]byte
	limit struct{ args, bulk int }
}

type span struct{ from, to int }

// protocolError is a request after which the stream has no meaning any more.
type protocolError string

func (e protocolError) Error() string { return "Protocol error: " + string(e) }

var errMore = errors.New("request is not complete")

// next parses the request at the beginning of data, which is what was left the
// last time with more behind it. It returns the arguments, which lie in data, and
// how long the request is; errMore if it is not complete. No arguments are an
// empty request, to be ignored.
func (p *parser) next(data []byte) (args [][]byte, n int, err error) {
	if p.left == 0 {
		if len(data) == 0 {
			return nil, 0, errMore
		}
		if data[0] != '*' {
			return p.inline(data)
		}
		line, err := p.line(data, "too big mbulk count string")
		if err != nil {
			return nil, 0, err
		}
		count, ok := db.ParseInt(line[1:])
		if !ok || count > int64(p.limit.args) {
			if ok && p.limit.args == strangerArgs {
				return nil, 0, protocolError("unauthenticated multibulk length")
			}
			return nil, 0, protocolError("invalid multibulk length")
		}
		if count <= 0 {
			n := p.pos
			p.pos = 0
			return nil, n, nil
		}
		p.left, p.bulk, p.spans = int(count), -1, p.spans[:0]
	}
	for p.left > 0 {
		if p.bulk < 0 {
			if p.pos < len(data) && data[p.pos] != '$' {
				return nil, 0, protocolError(fmt.Sprintf("expected '$', got '%c'", data[p.pos]))
			}
			line, err := p.line(data, "too big bulk count string")
			if err != nil {
				return nil, 0, err
			}
			size, ok := db.ParseInt(line[1:])
			if !ok || size < 0 || size > int64(p.limit.bulk) {
				if ok && size > strangerBulk && p.limit.bulk == strangerBulk {
					return nil, 0, protocolError("unauthenticated bulk length")
				}
				return nil, 0, protocolError("invalid bulk length")
			}
			p.bulk = int(size)
		}
		if len(data)-p.pos < p.bulk+2 {
			return nil, 0, errMore
		}
		p.spans = append(p.spans, span{p.pos, p.pos + p.bulk})
		p.pos += p.bulk + 2
		p.bulk = -1
		p.left--
	}
	p.args = p.args[:0]
	for _, s := range p.spans {
		p.args = append(p.args, data[s.from:s.to:s.to])
	}
	n = p.pos
	p.pos = 0
	return p.args, n, nil
}

// line returns the line at pos without its end and goes past it.
func (p *parser) line(data []byte, tooLong protocolError) ([]byte, error) {
	from := p.pos
	end := bytes.IndexByte(data[from:min(len(data), from+maxInline)], '\r')
	if end < 0 || from+end+1 >= len(data) {
		if len(data)-from >= maxInline {
			return nil, tooLong
		}
		return nil, errMore
	}
	p.pos = from + end + 2
	return data[from : from+end], nil
}

// inline parses a request as a person types it.
func (p *parser) inline(data []byte) ([][]byte, int, error) {
	end := bytes.IndexByte(data, '\n')
	if end < 0 {
		if len(data) > maxInline {
			return nil, 0, protocolError("too big inline request")
		}
		return nil, 0, errMore
	}
	line := bytes.TrimSuffix(data[:end], []byte("\r"))
	args, ok := splitArgs(line)
	if !ok {
		return nil, 0, protocolError("unbalanced quotes in request")
	}
	return args, end + 1, nil
}

// splitArgs splits a line at spaces; parts may be in quotes, with escapes in
// double ones.
func splitArgs(line []byte) (args [][]byte, ok bool) {
	for i := 0; ; {
		for i < len(line) && space(line[i]) {
			i++
		}
		if i == len(line) {
			return args, true
		}
		var arg []byte
		arg, i, ok = word(line, i)
		if !ok {
			return nil, false
		}
		args = append(args, arg)
	}
}

func space(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' || c == 0 }

// word reads one argument from i on and returns where it ends.
func word(line []byte, i int) ([]byte, int, bool) {
	arg := []byte{}
	var quote byte
	for ; i < len(line); i++ {
		c := line[i]
		switch {
		case quote == 0 && space(c):
			return arg, i, true
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote != 0 && c == quote:
			return arg, i + 1, i+1 == len(line) || space(line[i+1])
		case quote == '\'' && c == '\\' && i+1 < len(line) && line[i+1] == '\'':
			i++
			arg = append(arg, '\'')
		case quote == '"' && c == '\\' && i+1 < len(line):
			i++
			if line[i] == 'x' && i+2 < len(line) && hex(line[i+1]) >= 0 && hex(line[i+2]) >= 0 {
				arg = append(arg, byte(hex(line[i+1])<<4|hex(line[i+2])))
				i += 2
				continue
			}
			arg = append(arg, unescape(line[i]))
		default:
			arg = append(arg, c)
		}
	}
	return arg, i, quote == 0
}

func unescape(c byte) byte {
	switch c {
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	case 't':
		return '\t'
	case 'b':
		return '\b'
	case 'a':
		return '\a'
	}
	return c
}

func hex(c byte) int {
	switch {
	case c >= '0' && c <= '9':
		return int(c - '0')
	case c|0x20 >= 'a' && c|0x20 <= 'f':
		return int(c|0x20-'a') + 10
	}
	return -1
}
