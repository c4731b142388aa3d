package mimei

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// Hset sets a field of a hash, and returns 1 if it is new, else 0.
func (c calls) Hset(ctx context.Context, dbsid, key, field string, value any) (n int64, err error) {
	v, err := valueOf(value)
	if err == nil {
		err = keyOf(key, field)
	}
	if err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, dbsid, func(d data) error {
		n = 0
		fresh, err := d.HSet([]byte(key), []byte(field), v)
		if fresh {
			n = 1
		}
		return err
	})
	return n, err
}

// Hget returns the value of a field; nil if there is none.
func (c calls) Hget(ctx context.Context, dbsid, key, field string) (any, error) {
	var v db.Value
	err := c.s.read(ctx, dbsid, func(d data) (err error) { v, err = d.reply.value(d.HGet([]byte(key), []byte(field))); return err })
	if err != nil {
		return nil, err
	}
	return v.Any()
}

// Hmset sets fields, all or none; of the same field the last counts.
func (c calls) Hmset(ctx context.Context, dbsid, key string, values ...mimei.FVPair) error {
	if len(values) == 0 {
		return fail(mimei.ErrArg, "want one field at least")
	}
	list := make([]db.Value, len(values))
	for i, p := range values {
		v, err := valueOf(p.Value)
		if err == nil {
			err = keyOf(key, p.Field)
		}
		if err != nil {
			return err
		}
		list[i] = v
	}
	return c.s.grow(ctx, dbsid, func(d data) error {
		for i, p := range values {
			if _, err := d.HSet([]byte(key), []byte(p.Field), list[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// Hmget returns the values of fields in order, nil for those that are not there.
func (c calls) Hmget(ctx context.Context, dbsid, key string, fields ...string) ([]any, error) {
	return c.values(ctx, dbsid, fields, func(d data, field []byte) (db.Value, error) { return d.HGet([]byte(key), field) })
}

// Hdel removes fields and returns how many there were.
func (c calls) Hdel(ctx context.Context, dbsid, key string, field ...string) (int64, error) {
	return c.count(ctx, dbsid, field, func(d data, f []byte) (bool, error) { return d.HDel([]byte(key), f) })
}

// count does something for each name, all or nothing, and counts where it had an
// effect.
func (c calls) count(ctx context.Context, dbsid string, names []string, do func(data, []byte) (bool, error)) (n int64, err error) {
	return countIn(ctx, c.s.write, dbsid, names, do)
}

// countIn is count with Service.write or Service.grow as run.
func countIn(ctx context.Context, run func(context.Context, string, func(data) error) error, dbsid string, names []string,
	do func(data, []byte) (bool, error)) (n int64, err error) {
	if err := keyOf(names...); err != nil {
		return 0, err
	}
	err = run(ctx, dbsid, func(d data) error {
		n = 0
		for _, name := range names {
			did, err := do(d, []byte(name))
			if err != nil {
				return err
			}
			if did {
				n++
			}
		}
		return nil
	})
	return n, err
}

// Hlen returns how many fields there are.
func (c calls) Hlen(ctx context.Context, dbsid, key string) (int64, error) {
	return c.length(ctx, dbsid, db.Hash, key)
}

func (c calls) length(ctx context.Context, dbsid string, kind db.Kind, key string) (n int64, err error) {
	err = c.s.read(ctx, dbsid, func(d data) (err error) { n, err = d.Len(kind, []byte(key)); return err })
	return n, err
}

// HincrBy adds to an integer in a field, 0 if there is none, and returns the sum.
func (c calls) HincrBy(ctx context.Context, dbsid, key, field string, delta int64) (n int64, err error) {
	if err := keyOf(key, field); err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, dbsid, func(d data) error {
		var v db.Value
		if n, err = d.HIncrBy([]byte(key), []byte(field), delta); err == nil {
			v, err = d.HGet([]byte(key), []byte(field))
		}
		if err == nil && v.Tag() != db.Int { // as Redis keeps it
			_, err = d.HChange([]byte(key), []byte(field), db.IntValue(n))
		}
		return err
	})
	return n, err
}

// Hgetall returns all fields in their order.
func (c calls) Hgetall(ctx context.Context, dbsid, key string) ([]mimei.FVPair, error) {
	return c.pairs(ctx, dbsid, key, everything)
}

// Hkeys returns the names of all fields in their order.
func (c calls) Hkeys(ctx context.Context, dbsid, key string) ([]string, error) {
	return c.names(ctx, dbsid, db.Hash, key, everything)
}

// names returns names of fields or members.
func (c calls) names(ctx context.Context, dbsid string, kind db.Kind, key string, s scan) ([]string, error) {
	out := []string{}
	err := c.each(ctx, dbsid, kind, key, s, func() { out = []string{} }, func(name []byte, _ db.Value) { out = append(out, string(name)) })
	return out, err
}

// Hscan returns fields in ascending order. match is a regular expression, or "glob:"
// and a pattern as in Redis.
func (c calls) Hscan(ctx context.Context, dbsid, key, beginfield, match string, count int, inclusive bool) ([]mimei.FVPair, error) {
	s, err := newScan(beginfield, match, count, inclusive, false)
	if err != nil {
		return nil, err
	}
	return c.pairs(ctx, dbsid, key, s)
}

// Hrevscan returns fields in descending order.
func (c calls) Hrevscan(ctx context.Context, dbsid, key, beginfield, match string, count int, inclusive bool) ([]mimei.FVPair, error) {
	s, err := newScan(beginfield, match, count, inclusive, true)
	if err != nil {
		return nil, err
	}
	return c.pairs(ctx, dbsid, key, s)
}

func (c calls) pairs(ctx context.Context, dbsid, key string, s scan) ([]mimei.FVPair, error) {
	var fields []string
	var values []db.Value
	err := c.each(ctx, dbsid, db.Hash, key, s, func() { fields, values = nil, nil }, func(name []byte, v db.Value) {
		fields, values = append(fields, string(name)), append(values, v)
	})
	if err != nil {
		return nil, err
	}
	list, err := anyOf(values)
	out := make([]mimei.FVPair, len(list))
	for i := range list {
		out[i] = mimei.FVPair{Field: fields[i], Value: list[i]}
	}
	return out, err
}

// Hclear removes a hash and returns how many fields it had.
func (c calls) Hclear(ctx context.Context, mmsid, key string) (int64, error) {
	return c.clear(ctx, mmsid, db.Hash, key)
}

// clear removes a collection and returns how many elements it had.
func (c calls) clear(ctx context.Context, id string, kind db.Kind, key string) (n int64, err error) {
	err = c.s.write(ctx, id, func(d data) (err error) {
		if n, err = d.Len(kind, []byte(key)); err == nil && n > 0 {
			d.Del(kind, []byte(key))
		}
		return err
	})
	return n, err
}

// Hmclear removes hashes and returns how many there were.
func (c calls) Hmclear(ctx context.Context, dbsid string, key ...string) (int64, error) {
	return c.remove(ctx, dbsid, db.Hash, key)
}
