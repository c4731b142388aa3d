package mimei

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// Sadd adds members and returns how many are new.
func (c calls) Sadd(ctx context.Context, mmsid, key string, args ...string) (int64, error) {
	if len(args) == 0 {
		return 0, fail(mimei.ErrArg, "want one member at least")
	}
	if err := keyOf(key); err != nil {
		return 0, err
	}
	return countIn(ctx, c.s.grow, mmsid, args, func(d data, m []byte) (bool, error) { return d.SAdd([]byte(key), m) })
}

// Srem removes members and returns how many there were.
func (c calls) Srem(ctx context.Context, mmsid, key string, m ...string) (int64, error) {
	return c.count(ctx, mmsid, m, func(d data, m []byte) (bool, error) { return d.SRem([]byte(key), m) })
}

// Scard returns how many members there are.
func (c calls) Scard(ctx context.Context, mmsid, key string) (int64, error) {
	return c.length(ctx, mmsid, db.Set, key)
}

// Smembers returns the members in their order.
func (c calls) Smembers(ctx context.Context, mmsid, key string) ([]string, error) {
	return c.names(ctx, mmsid, db.Set, key, everything)
}

// Sismember reports whether a set has a member.
func (c calls) Sismember(ctx context.Context, mmsid, key, member string) (has bool, err error) {
	err = c.s.read(ctx, mmsid, func(d data) (err error) { has, err = d.SHas([]byte(key), []byte(member)); return err })
	return has, err
}

// Sscan returns members in ascending order.
func (c calls) Sscan(ctx context.Context, mmsid, key, begin, match string, count int, inclusive bool) ([]string, error) {
	s, err := newScan(begin, match, count, inclusive, false)
	if err != nil {
		return nil, err
	}
	return c.names(ctx, mmsid, db.Set, key, s)
}

// Srevscan returns members in descending order.
func (c calls) Srevscan(ctx context.Context, mmsid, key, begin, match string, count int, inclusive bool) ([]string, error) {
	s, err := newScan(begin, match, count, inclusive, true)
	if err != nil {
		return nil, err
	}
	return c.names(ctx, mmsid, db.Set, key, s)
}

// Smove takes a member from one set to another, and reports whether it was there.
func (c calls) Smove(ctx context.Context, mmsid, from, to, member string) (moved bool, err error) {
	if err := keyOf(to); err != nil {
		return false, err
	}
	err = c.s.write(ctx, mmsid, func(d data) (err error) {
		if moved, err = d.SRem([]byte(from), []byte(member)); err == nil && moved {
			_, err = d.SAdd([]byte(to), []byte(member))
		}
		return err
	})
	return moved, err
}

// choice tells whether a member that n of the other sets have is in a combined one.
type choice func(first bool, others int) bool

func diff(first bool, others int) bool { return first && others == 0 }

func inter(sets int) choice {
	return func(first bool, others int) bool { return first && others == sets-1 }
}

func union(bool, int) bool { return true }

// combine makes one set of several.
func (d data) combine(keys []string, how choice) ([]string, error) {
	out := []string{}
	inFirst, others := map[string]bool{}, map[string]int{}
	for i, key := range keys {
		members, err := d.Members(db.Set, []byte(key))
		if err != nil {
			return nil, err
		}
		for _, m := range members {
			if err := d.reply.add(len(m)); err != nil {
				return nil, err
			}
			if i == 0 {
				inFirst[string(m)] = true
			} else {
				others[string(m)]++
			}
		}
	}
	for m := range inFirst {
		if how(true, others[m]) {
			out = append(out, m)
		}
	}
	for m, n := range others {
		if !inFirst[m] && how(false, n) {
			out = append(out, m)
		}
	}
	slices.Sort(out)
	return out, nil
}

// combined returns a set made of several.
func (c calls) combined(ctx context.Context, mmsid string, keys []string, how choice) (out []string, err error) {
	if len(keys) == 0 {
		return nil, fail(mimei.ErrArg, "want one set at least")
	}
	err = c.s.read(ctx, mmsid, func(d data) (err error) { out, err = d.combine(keys, how); return err })
	return out, err
}

// store makes a key the set made of several, and returns how many members it has.
func (c calls) store(ctx context.Context, mmsid, to string, keys []string, how choice) (n int64, err error) {
	if len(keys) == 0 {
		return 0, fail(mimei.ErrArg, "want one set at least")
	}
	if err := keyOf(to); err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, mmsid, func(d data) error {
		members, err := d.combine(keys, how)
		if err != nil {
			return err
		}
		if _, err := d.Len(db.Set, []byte(to)); err != nil {
			return err
		}
		d.Del(db.Set, []byte(to))
		for _, m := range members {
			if _, err := d.SAdd([]byte(to), []byte(m)); err != nil {
				return err
			}
		}
		n = int64(len(members))
		return nil
	})
	return n, err
}

// Sdiffstore makes a key the set of what the first of several has and the others do not.
func (c calls) Sdiffstore(ctx context.Context, mmsid, to string, keys ...string) (int64, error) {
	return c.store(ctx, mmsid, to, keys, diff)
}

// Sinterstore makes a key the set of what several have.
func (c calls) Sinterstore(ctx context.Context, mmsid, to string, keys ...string) (int64, error) {
	return c.store(ctx, mmsid, to, keys, inter(len(keys)))
}

// Sunionstore makes a key the set of what any of several has.
func (c calls) Sunionstore(ctx context.Context, mmsid, to string, keys ...string) (int64, error) {
	return c.store(ctx, mmsid, to, keys, union)
}

// random returns up to count different members, and removes them if take is set.
func (c calls) random(ctx context.Context, mmsid, key string, count int, take bool) (out []string, err error) {
	if count < 0 {
		return nil, fail(mimei.ErrArg, "count is %d; want 0 or more", count)
	}
	seed := rand.Uint64() // a transaction runs fn twice, and has to find the same
	fn := func(d data) error {
		names, _, err := d.Random(db.Set, []byte(key), count, rand.New(rand.NewPCG(seed, 0)))
		out = make([]string, len(names))
		for i, name := range names {
			out[i] = string(name)
			if take && err == nil {
				_, err = d.SRem([]byte(key), name)
			}
		}
		return err
	}
	if take {
		err = c.s.write(ctx, mmsid, fn)
	} else {
		err = c.s.read(ctx, mmsid, fn)
	}
	return out, err
}

// Spop removes up to count members, whichever, and returns them.
func (c calls) Spop(ctx context.Context, mmsid, key string, count int) ([]string, error) {
	return c.random(ctx, mmsid, key, count, true)
}

// Srandmember returns up to count different members, whichever.
func (c calls) Srandmember(ctx context.Context, mmsid, key string, count int) ([]string, error) {
	return c.random(ctx, mmsid, key, count, false)
}

// Sdiff returns what the first set has and the others do not.
func (c calls) Sdiff(ctx context.Context, mmsid string, keys ...string) ([]string, error) {
	return c.combined(ctx, mmsid, keys, diff)
}

// Sinter returns what all sets have.
func (c calls) Sinter(ctx context.Context, mmsid string, keys ...string) ([]string, error) {
	return c.combined(ctx, mmsid, keys, inter(len(keys)))
}

// Sunion returns what any set has.
func (c calls) Sunion(ctx context.Context, mmsid string, keys ...string) ([]string, error) {
	return c.combined(ctx, mmsid, keys, union)
}

// Sclear removes a set and returns how many members it had.
func (c calls) Sclear(ctx context.Context, mmsid, key string) (int64, error) {
	return c.clear(ctx, mmsid, db.Set, key)
}

// Smclear removes sets and returns how many there were.
func (c calls) Smclear(ctx context.Context, mmsid string, key ...string) (int64, error) {
	return c.remove(ctx, mmsid, db.Set, key)
}
