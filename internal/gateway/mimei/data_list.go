package mimei

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

func (c calls) push(ctx context.Context, id, key string, left bool, list []any) (n int64, err error) {
	values, err := valuesOf(list)
	if err == nil {
		err = keyOf(key)
	}
	if err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, id, func(d data) (err error) { n, err = d.Push([]byte(key), left, values...); return err })
	return n, err
}

func (c calls) pop(ctx context.Context, id, key string, left bool) (any, error) {
	var v db.Value
	err := c.s.write(ctx, id, func(d data) (err error) { v, err = d.Pop([]byte(key), left); return err })
	if err != nil {
		return nil, err
	}
	return v.Any()
}

// Lpush adds values at the left end, one after the other, and returns the length.
func (c calls) Lpush(ctx context.Context, mmsid, key string, value ...any) (int64, error) {
	return c.push(ctx, mmsid, key, true, value)
}

// Rpush adds values at the right end and returns the length.
func (c calls) Rpush(ctx context.Context, mmsid, key string, value ...any) (int64, error) {
	return c.push(ctx, mmsid, key, false, value)
}

// Lpop removes the element at the left end and returns it; nil if there is none.
func (c calls) Lpop(ctx context.Context, mmsid, key string) (any, error) {
	return c.pop(ctx, mmsid, key, true)
}

// Rpop removes the element at the right end and returns it; nil if there is none.
func (c calls) Rpop(ctx context.Context, mmsid, key string) (any, error) {
	return c.pop(ctx, mmsid, key, false)
}

// Lrange returns the elements from start to stop, both included; negative ones
// count from the end.
func (c calls) Lrange(ctx context.Context, mmsid, key string, start, stop int64) ([]any, error) {
	var list []db.Value
	err := c.s.read(ctx, mmsid, func(d data) error {
		list, d.reply.drop = nil, func() { list = nil }
		var tooMuch error
		err := d.Range([]byte(key), start, stop, func(v db.Value) bool {
			list = append(list, v)
			tooMuch = d.reply.add(len(v))
			return tooMuch == nil
		})
		if err != nil {
			return err
		}
		return tooMuch
	})
	if err != nil {
		return nil, err
	}
	return anyOf(list)
}

// Lindex returns an element; nil if there is none.
func (c calls) Lindex(ctx context.Context, mmsid, key string, index int64) (any, error) {
	var v db.Value
	err := c.s.read(ctx, mmsid, func(d data) (err error) { v, err = d.reply.value(d.Index([]byte(key), index)); return err })
	if err != nil {
		return nil, err
	}
	return v.Any()
}

// Llen returns the length of a list.
func (c calls) Llen(ctx context.Context, mmsid, key string) (int64, error) {
	return c.length(ctx, mmsid, db.List, key)
}

// Lset replaces an element. ErrNotExist if there is no list, ErrRange if it is
// shorter.
func (c calls) Lset(ctx context.Context, mmsid, key string, index int64, value any) error {
	v, err := valueOf(value)
	if err != nil {
		return err
	}
	return c.s.grow(ctx, mmsid, func(d data) error { return d.SetIndex([]byte(key), index, v) })
}

// Lclear removes a list and returns its length.
func (c calls) Lclear(ctx context.Context, mmsid, key string) (int64, error) {
	return c.clear(ctx, mmsid, db.List, key)
}

// Lmclear removes lists and returns how many there were.
func (c calls) Lmclear(ctx context.Context, mmsid string, keys ...string) (int64, error) {
	return c.remove(ctx, mmsid, db.List, keys)
}

// Ltrim keeps the elements from start to stop only.
func (c calls) Ltrim(ctx context.Context, mmsid, key string, start, stop int64) error {
	return c.s.write(ctx, mmsid, func(d data) error { return d.Trim([]byte(key), start, stop) })
}

// textOf is what elements are compared by.
func textOf(x any) ([]byte, error) {
	v, err := valueOf(x)
	return v.Text(), err
}

// Lrem removes the first count elements equal to a value, from the end if count
// is negative, all if it is 0, and returns how many there were.
func (c calls) Lrem(ctx context.Context, mmsid, key string, count int64, value any) (n int64, err error) {
	text, err := textOf(value)
	if err != nil {
		return 0, err
	}
	err = c.s.write(ctx, mmsid, func(d data) (err error) { n, err = d.Remove([]byte(key), count, text); return err })
	return n, err
}

// Linsert puts a value before or after the first element equal to pivot, and
// returns the length; -1 if there is no such element, 0 if there is no list.
func (c calls) Linsert(ctx context.Context, mmsid, key string, before bool, pivot, value any) (n int64, err error) {
	text, err := textOf(pivot)
	if err != nil {
		return 0, err
	}
	v, err := valueOf(value)
	if err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, mmsid, func(d data) (err error) { n, err = d.Insert([]byte(key), before, text, v); return err })
	return n, err
}

// Lpos returns the index of the first element equal to a value; -1 if there is none.
func (c calls) Lpos(ctx context.Context, mmsid, key string, value any) (int64, error) {
	text, err := textOf(value)
	if err != nil {
		return 0, err
	}
	var at []int64
	err = c.s.read(ctx, mmsid, func(d data) (err error) { at, err = d.Position([]byte(key), text, 1, 0, 0); return err })
	if err != nil || len(at) == 0 {
		return -1, err
	}
	return at[0], nil
}

// Lmove takes the element at an end of one list ("left" or "right") to an end of
// another, and returns it; nil if there is none.
func (c calls) Lmove(ctx context.Context, mmsid, from, to, fromEnd, toEnd string) (any, error) {
	for _, end := range []string{fromEnd, toEnd} {
		if end != "left" && end != "right" {
			return nil, fail(mimei.ErrArg, `end %q: want "left" or "right"`, shorten(end))
		}
	}
	if err := keyOf(to); err != nil {
		return nil, err
	}
	var v db.Value
	err := c.s.write(ctx, mmsid, func(d data) (err error) {
		if v, err = d.Pop([]byte(from), fromEnd == "left"); err == nil && v != nil {
			_, err = d.Push([]byte(to), toEnd == "left", v)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return v.Any()
}
