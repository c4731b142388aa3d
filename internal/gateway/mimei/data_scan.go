package mimei

import (
	"context"
	"regexp"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// scan is what the calls have in common that go over names in order: from begin
// on, which itself counts if inclusive, those that match, at most count.
type scan struct {
	begin     string
	match     *regexp.Regexp // nil for all
	left      int            // how many more; below 0 all
	inclusive bool
	back      bool
}

const defaultCount = 10

func newScan(begin, match string, count int, inclusive, back bool) (scan, error) {
	s := scan{begin: begin, left: count, inclusive: inclusive, back: back}
	if count == 0 {
		s.left = defaultCount
	}
	if match == "" {
		return s, nil
	}
	expr := match
	if glob, ok := strings.CutPrefix(match, "glob:"); ok {
		expr = globExpr(glob)
	}
	re, err := regexp.Compile(expr)
	if err != nil {
		return s, fail(mimei.ErrArg, "match %q: %v", shorten(match), err)
	}
	s.match = re
	return s, nil
}

// bounds returns the range of names; an empty begin is no bound.
func (s scan) bounds() (low, high db.Bound) {
	if s.begin == "" {
		return low, high
	}
	b := db.Bound{Name: []byte(s.begin), Open: !s.inclusive}
	if s.back {
		return low, b
	}
	return b, high
}

// take tells whether a name is wanted, and whether more may be.
func (s *scan) take(name []byte) (wanted, more bool) {
	if s.match != nil && !s.match.Match(name) {
		return false, true
	}
	if s.left > 0 {
		s.left--
		return true, s.left > 0
	}
	return true, true
}

// globExpr turns a pattern of *, ?, [a-z] and \x into a regular expression.
func globExpr(glob string) string {
	var b strings.Builder
	b.WriteString(`(?s)\A`)
	for i := 0; i < len(glob); i++ {
		switch ch := glob[i]; {
		case ch == '*':
			b.WriteString(".*")
		case ch == '?':
			b.WriteString(".")
		case ch == '[' && strings.Contains(glob[i+1:], "]"):
			end := i + 1 + strings.Index(glob[i+1:], "]")
			b.WriteString("[" + strings.ReplaceAll(glob[i+1:end], `\`, `\\`) + "]")
			i = end
		case ch == '\\' && i+1 < len(glob):
			i++
			b.WriteString(regexp.QuoteMeta(glob[i : i+1]))
		default:
			b.WriteString(regexp.QuoteMeta(glob[i : i+1]))
		}
	}
	return b.String() + `\z`
}

// kindOf maps the numbers that MiMei has for types.
func kindOf(tp byte) (db.Kind, error) {
	kinds := []db.Kind{db.String, db.List, db.Hash, db.Set, db.ZSet}
	if int(tp) >= len(kinds) {
		return db.None, fail(mimei.ErrArg, "type %d: want 0 strings, 1 lists, 2 hashes, 3 sets, 4 sorted sets", tp)
	}
	return kinds[tp], nil
}

// Scan returns keys of a type in ascending order.
func (c calls) Scan(ctx context.Context, mmsid, begin, match string, count int, inclusive bool, tp byte) ([]string, error) {
	return c.scanKeys(ctx, mmsid, begin, match, count, inclusive, tp, false)
}

// RevScan returns keys of a type in descending order.
func (c calls) RevScan(ctx context.Context, dbsid, begin, match string, count int, inclusive bool, tp byte) ([]string, error) {
	return c.scanKeys(ctx, dbsid, begin, match, count, inclusive, tp, true)
}

func (c calls) scanKeys(ctx context.Context, id, begin, match string, count int, inclusive bool, tp byte, back bool) ([]string, error) {
	kind, err := kindOf(tp)
	if err != nil {
		return nil, err
	}
	s, err := newScan(begin, match, count, inclusive, back)
	if err != nil {
		return nil, err
	}
	var out []string
	err = c.s.read(ctx, id, func(d data) (err error) {
		out, d.reply.drop = []string{}, func() { out = nil }
		s := s
		low, high := s.bounds()
		d.Names(kind, low, high, back, func(name []byte, _ db.Kind) bool {
			wanted, more := s.take(name)
			if wanted {
				out = append(out, string(name))
				err = d.reply.add(len(name))
			}
			return more && err == nil
		})
		return err
	})
	return out, err
}

// each walks over a hash, set or sorted set. It calls reset first, also when it starts over.
func (c calls) each(ctx context.Context, id string, kind db.Kind, key string, s scan, reset func(), fn func(name []byte, v db.Value)) error {
	return c.s.read(ctx, id, func(d data) error {
		reset()
		d.reply.drop = reset
		var tooMuch error
		s := s
		low, high := s.bounds()
		err := d.Each(kind, []byte(key), low, high, s.back, func(name []byte, v db.Value) bool {
			wanted, more := s.take(name)
			if wanted {
				fn(name, v)
				tooMuch = d.reply.add(len(name) + len(v))
			}
			return more && tooMuch == nil
		})
		if err != nil {
			return err
		}
		return tooMuch
	})
}

// everything is the scan that leaves nothing out.
var everything = scan{left: -1}
