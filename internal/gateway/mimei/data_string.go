package mimei

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

const (
	maxKey   = 64 << 10  // bytes of a key, field or member
	maxValue = 512 << 20 // bytes of a value
	// maxReply bounds what one call returns.
	maxReply = 256 << 20
)

// keyOf checks the length of keys, fields and members.
func keyOf(names ...string) error {
	for _, name := range names {
		if len(name) > maxKey {
			return fail(mimei.ErrTooLarge, "key %q has %d bytes; %d are allowed", shorten(name), len(name), maxKey)
		}
	}
	return nil
}

// valueOf makes a value for the database.
func valueOf(x any) (db.Value, error) {
	if x == nil {
		return nil, fail(mimei.ErrArg, "nil is not a value; delete the key or field instead")
	}
	v, err := db.ValueOf(x)
	if err == nil && len(v) > maxValue {
		err = fail(mimei.ErrTooLarge, "the value has %d bytes; %d are allowed", len(v), maxValue)
	}
	return v, err
}

func valuesOf(list []any) ([]db.Value, error) {
	if len(list) == 0 {
		return nil, fail(mimei.ErrArg, "want one value at least")
	}
	out := make([]db.Value, len(list))
	for i, x := range list {
		v, err := valueOf(x)
		if err != nil {
			return nil, err
		}
		out[i] = v
	}
	return out, nil
}

// Set makes a key a string with a value, whatever it was; its time to live ends.
func (c calls) Set(ctx context.Context, dbsid, key string, value any) error {
	v, err := valueOf(value)
	if err == nil {
		err = keyOf(key)
	}
	if err != nil {
		return err
	}
	return c.s.grow(ctx, dbsid, func(d data) error { d.Set([]byte(key), v, false); return nil })
}

// Get returns the value of a string; nil if there is none.
func (c calls) Get(ctx context.Context, dbsid, key string) (any, error) {
	var v db.Value
	err := c.s.read(ctx, dbsid, func(d data) (err error) { v, err = d.reply.value(d.Get([]byte(key))); return err })
	if err != nil {
		return nil, err
	}
	return v.Any()
}

// Mset sets strings, all or none: key, value, key, value…
func (c calls) Mset(ctx context.Context, dbsid string, pairs ...any) error {
	if len(pairs) == 0 || len(pairs)%2 != 0 {
		return fail(mimei.ErrArg, "want key, value, key, value…")
	}
	keys := make([]string, len(pairs)/2)
	values := make([]any, len(keys))
	for i := range keys {
		k, ok := pairs[2*i].(string)
		if !ok {
			return fail(mimei.ErrArg, "key number %d is not a string", i+1)
		}
		keys[i], values[i] = k, pairs[2*i+1]
	}
	list, err := valuesOf(values)
	if err == nil {
		err = keyOf(keys...)
	}
	if err != nil {
		return err
	}
	return c.s.grow(ctx, dbsid, func(d data) error {
		for i, k := range keys {
			d.Set([]byte(k), list[i], false)
		}
		return nil
	})
}

// Mget returns the values of strings in order, nil for those that are not there.
func (c calls) Mget(ctx context.Context, dbsid string, keys ...string) ([]any, error) {
	return c.values(ctx, dbsid, keys, func(d data, key []byte) (db.Value, error) { return d.Get(key) })
}

// values reads one value for each name.
func (c calls) values(ctx context.Context, dbsid string, names []string, get func(data, []byte) (db.Value, error)) ([]any, error) {
	list := make([]db.Value, len(names))
	err := c.s.read(ctx, dbsid, func(d data) (err error) {
		d.reply.drop = func() { clear(list) }
		for i, name := range names {
			if list[i], err = get(d, []byte(name)); err == nil {
				err = d.reply.add(len(list[i]))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return anyOf(list)
}

func anyOf(list []db.Value) ([]any, error) {
	out := make([]any, len(list))
	for i, v := range list {
		x, err := v.Any()
		if err != nil {
			return nil, err
		}
		out[i] = x
	}
	return out, nil
}

// Del removes strings, in a unified database keys of any type, and returns how
// many there were.
func (c calls) Del(ctx context.Context, dbsid string, key ...string) (int64, error) {
	return c.remove(ctx, dbsid, db.String, key)
}

// remove removes keys of a kind.
func (c calls) remove(ctx context.Context, dbsid string, kind db.Kind, keys []string) (n int64, err error) {
	err = c.s.write(ctx, dbsid, func(d data) error {
		n = 0
		for _, key := range keys {
			k := kind
			if !d.split && kind == db.String {
				k = db.None // whatever there is
			}
			if k != db.None && !d.split {
				if have := d.Kind([]byte(key)); have != db.None && have != k {
					return db.ErrType
				}
			}
			if d.Del(k, []byte(key)) {
				n++
			}
		}
		return nil
	})
	return n, err
}

// Incr adds 1 to an integer.
func (c calls) Incr(ctx context.Context, dbsid, key string) (int64, error) {
	return c.IncrBy(ctx, dbsid, key, 1)
}

// IncrBy adds to an integer, 0 if there is none, and returns the sum.
func (c calls) IncrBy(ctx context.Context, dbsid, key string, delta int64) (n int64, err error) {
	if err := keyOf(key); err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, dbsid, func(d data) error {
		var v db.Value
		if n, err = d.IncrBy([]byte(key), delta); err == nil {
			v, err = d.Get([]byte(key))
		}
		if err == nil && v.Tag() != db.Int { // as Redis keeps it
			err = d.Change([]byte(key), db.IntValue(n), "incrby")
		}
		return err
	})
	return n, err
}

// Strlen returns the length of a string: characters of texts, bytes of bytes, the
// digits of a number.
func (c calls) Strlen(ctx context.Context, dbsid, key string) (int64, error) {
	var v db.Value
	err := c.s.read(ctx, dbsid, func(d data) (err error) { v, err = d.Get([]byte(key)); return err })
	switch {
	case err != nil || v == nil:
		return 0, err
	case v.Tag() == db.Object:
		return 0, fail(mimei.ErrType, "the value is an object and has no length")
	case v.Tag() == db.Text:
		return int64(utf8.RuneCount(v.Text())), nil
	}
	return int64(len(v.Text())), nil
}

// Append adds a text or bytes to a string and returns its new length in bytes. The
// type stays.
func (c calls) Append(ctx context.Context, dbsid, key string, value any) (n int64, err error) {
	if err := keyOf(key); err != nil {
		return 0, err
	}
	more, err := valueOf(value)
	if err == nil && more.Tag() > db.Text {
		err = fail(mimei.ErrArg, "what is to be appended is neither text nor bytes")
	}
	if err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, dbsid, func(d data) error {
		v, err := d.Get([]byte(key))
		if err != nil {
			return err
		}
		if v == nil {
			v = more
		} else {
			if v.Tag() > db.Text {
				return fail(mimei.ErrType, "the value is neither text nor bytes")
			}
			v = append(append(make(db.Value, 0, len(v)+len(more)), v...), more.Text()...)
		}
		if len(v) > maxValue {
			return fail(mimei.ErrTooLarge, "the value would have %d bytes; %d are allowed", len(v), maxValue)
		}
		n = int64(len(v) - 1)
		return d.Change([]byte(key), v, "append")
	})
	return n, err
}

// Getrange returns the bytes of a string from start to end, both included;
// negative ones count from the end.
func (c calls) Getrange(ctx context.Context, dbsid, key string, start, end int64) (part []byte, err error) {
	err = c.s.read(ctx, dbsid, func(d data) error {
		n, err := d.Strlen([]byte(key))
		from, to := db.Clamp(start, end, n)
		part = d.Part([]byte(key), from, to+1)
		return err
	})
	return part, err
}

// DBSize returns how many keys there are.
func (c calls) DBSize(ctx context.Context, dbsid string) (n int64, err error) {
	err = c.s.read(ctx, dbsid, func(d data) error { n = d.Keys(db.None); return nil })
	return n, err
}

// Flush removes all keys and returns how many there were.
func (c calls) Flush(ctx context.Context, dbsid string) (n int64, err error) {
	h, d, err := c.s.database(ctx, dbsid, true)
	if err == nil || errors.As(err, new(*elsewhere)) {
		c.s.noteFlush(ctx, dbsid)
	}
	if err != nil {
		return 0, err
	}
	tx := h.open()
	if tx == nil {
		return d.Clear(ctx)
	}
	err = h.inTx(tx, func(tx *db.Tx) (err error) { n, err = tx.Clear(); return err })
	return n, err
}

// GetLastSeq returns the number of the database's last change.
func (c calls) GetLastSeq(ctx context.Context, mmsid string) (n uint64, err error) {
	err = c.s.read(ctx, mmsid, func(d data) error { n = d.Seq(); return nil })
	return n, err
}

// CheckIntegrity compares a whole database with itself. The type, the key and
// whether to repair are upstream's: what is damaged on disks is repaired from
// other copies as it is read, and what else is wrong is told, not guessed.
func (c calls) CheckIntegrity(ctx context.Context, mmsid string, _ uint8, _ string, _ bool) error {
	_, d, err := c.s.database(ctx, mmsid, false)
	if err != nil {
		return err
	}
	if err := d.Check(ctx); err != nil {
		return fmt.Errorf("check the database: %w", err)
	}
	return nil
}
