package mimei

import (
	"context"
	"math"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// maxExact is the largest integer up to which floats have them all.
const maxExact = 1 << 53

// score makes a score of an integer. In a unified database scores are floats, and
// one that would be rounded is refused.
func (d data) score(i int64) (db.Score, error) {
	if d.split {
		return db.IntScore(i), nil
	}
	if i > maxExact || i < -maxExact {
		return 0, fail(mimei.ErrRange, "score %d would be rounded in a database of Redis's kind", i)
	}
	return db.FloatScore(float64(i)), nil
}

// bounds makes scores of the ends of a range, to which rounding does not matter.
func (d data) bounds(mins, maxs int64) (low, high db.Score) {
	if d.split {
		return db.IntScore(mins), db.IntScore(maxs)
	}
	low, high = db.FloatScore(float64(mins)), db.FloatScore(float64(maxs))
	if mins == math.MinInt64 {
		low = db.MinScore
	}
	if maxs == math.MaxInt64 {
		high = db.MaxScore
	}
	return low, high
}

// integer is the score as this API has it.
func (d data) integer(s db.Score) (int64, error) {
	if d.split {
		return s.Int(), nil
	}
	f := s.Float()
	if f != math.Trunc(f) || math.Abs(f) > maxExact {
		return 0, fail(mimei.ErrRange, "score %v is not an integer that this call can return", f)
	}
	return int64(f), nil
}

// Zadd gives members scores and returns how many are new; of the same member the
// last counts.
func (c calls) Zadd(ctx context.Context, mmsid, key string, args ...mimei.ScorePair) (n int64, err error) {
	if len(args) == 0 {
		return 0, fail(mimei.ErrArg, "want one member with its score at least")
	}
	for _, p := range args {
		if err := keyOf(key, p.Member); err != nil {
			return 0, err
		}
	}
	err = c.s.grow(ctx, mmsid, func(d data) error {
		n = 0
		for _, p := range args {
			s, err := d.score(p.Score)
			if err != nil {
				return err
			}
			r, err := d.ZPut([]byte(key), []byte(p.Member), s, 0)
			if err != nil {
				return err
			}
			if r.Added {
				n++
			}
		}
		return nil
	})
	return n, err
}

// Zaddwithseq gives members the number of this change as their score, and returns
// it. In a transaction they get that of Commit in the end, which nobody knows yet.
func (c calls) Zaddwithseq(ctx context.Context, mmsid, key string, members ...string) (ret int64, err error) {
	if len(members) == 0 {
		return 0, fail(mimei.ErrArg, "want one member at least")
	}
	if err := keyOf(append([]string{key}, members...)...); err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, mmsid, func(d data) error {
		ret = int64(d.OwnSeq())
		s, err := d.score(ret)
		for _, m := range members {
			if err == nil {
				_, err = d.ZPut([]byte(key), []byte(m), s, 0)
			}
		}
		return err
	})
	return ret, err
}

// Zcard returns how many members there are.
func (c calls) Zcard(ctx context.Context, mmsid, key string) (int64, error) {
	return c.length(ctx, mmsid, db.ZSet, key)
}

// Zcount returns how many members have scores from mins to maxs.
func (c calls) Zcount(ctx context.Context, mmsid, key string, mins, maxs int64) (n int64, err error) {
	err = c.s.read(ctx, mmsid, func(d data) (err error) {
		n = 0
		if mins <= maxs {
			low, high := d.bounds(mins, maxs)
			n, err = d.ZCount([]byte(key), low, high)
		}
		return err
	})
	return n, err
}

// Zrem removes members and returns how many there were.
func (c calls) Zrem(ctx context.Context, mmsid, key string, members ...string) (int64, error) {
	return c.count(ctx, mmsid, members, func(d data, m []byte) (bool, error) { return d.ZRem([]byte(key), m) })
}

// Zscore returns the score of a member. ErrNotExist if there is none.
func (c calls) Zscore(ctx context.Context, mmsid, key, member string) (n int64, err error) {
	err = c.s.read(ctx, mmsid, func(d data) error {
		s, ok, err := d.ZScore([]byte(key), []byte(member))
		if err == nil && !ok {
			err = fail(mimei.ErrNotExist, "%q has no member %q", shorten(key), shorten(member))
		}
		if err == nil {
			n, err = d.integer(s)
		}
		return err
	})
	return n, err
}

func (c calls) rank(ctx context.Context, id, key, member string, back bool) (n int64, err error) {
	err = c.s.read(ctx, id, func(d data) (err error) { n, _, err = d.ZRank([]byte(key), []byte(member), back); return err })
	return n, err
}

// Zrank returns how many members come before one; -1 if there is no such member.
func (c calls) Zrank(ctx context.Context, mmsid, key, member string) (int64, error) {
	return c.rank(ctx, mmsid, key, member, false)
}

// Zrevrank is Zrank from the highest score on.
func (c calls) Zrevrank(ctx context.Context, mmsid, key, member string) (int64, error) {
	return c.rank(ctx, mmsid, key, member, true)
}

// ZincrBy adds to the score of a member, 0 if there is none, and returns it.
func (c calls) ZincrBy(ctx context.Context, mmsid, key string, delta int64, member string) (n int64, err error) {
	if err := keyOf(key, member); err != nil {
		return 0, err
	}
	err = c.s.grow(ctx, mmsid, func(d data) error {
		s, err := d.score(delta)
		if err != nil {
			return err
		}
		r, err := d.ZPut([]byte(key), []byte(member), s, db.ZIncr)
		if err == nil {
			n, err = d.integer(r.Score)
		}
		return err
	})
	return n, err
}

// ranked collects members with their scores.
func (c calls) ranked(ctx context.Context, id string, walk func(data, func([]byte, db.Score) bool) error) ([]mimei.ScorePair, error) {
	var out []mimei.ScorePair
	err := c.s.read(ctx, id, func(d data) error {
		out, d.reply.drop = []mimei.ScorePair{}, func() { out = nil }
		var bad error
		err := walk(d, func(m []byte, s db.Score) bool {
			p := mimei.ScorePair{Member: string(m)}
			if p.Score, bad = d.integer(s); bad == nil {
				bad = d.reply.add(len(m))
			}
			out = append(out, p)
			return bad == nil
		})
		if err != nil {
			return err
		}
		return bad
	})
	return out, err
}

// Zrange returns the members with ranks from start to stop, both included.
func (c calls) Zrange(ctx context.Context, mmsid, key string, start, stop int64) ([]mimei.ScorePair, error) {
	return c.ranked(ctx, mmsid, func(d data, fn func([]byte, db.Score) bool) error {
		return d.ZRanks([]byte(key), start, stop, false, fn)
	})
}

// Zrevrange is Zrange from the highest score on.
func (c calls) Zrevrange(ctx context.Context, mmsid, key string, start, stop int64) ([]mimei.ScorePair, error) {
	return c.ranked(ctx, mmsid, func(d data, fn func([]byte, db.Score) bool) error {
		return d.ZRanks([]byte(key), start, stop, true, fn)
	})
}

func (c calls) byScore(ctx context.Context, id, key string, mins, maxs int64, offset, count int, back bool) ([]mimei.ScorePair, error) {
	return c.ranked(ctx, id, func(d data, fn func([]byte, db.Score) bool) error {
		if offset < 0 || count == 0 || mins > maxs {
			return nil
		}
		skip, left := offset, count
		low, high := d.bounds(mins, maxs)
		return d.ZScores([]byte(key), low, high, back, func(m []byte, s db.Score) bool {
			if skip > 0 {
				skip--
				return true
			}
			left--
			return fn(m, s) && left != 0
		})
	})
}

// Zrangebyscore returns members with scores from mins to maxs: after offset of
// them at most count, all if that is negative.
func (c calls) Zrangebyscore(ctx context.Context, mmsid, key string, mins, maxs int64, offset, count int) ([]mimei.ScorePair, error) {
	return c.byScore(ctx, mmsid, key, mins, maxs, offset, count, false)
}

// Zrevrangebyscore is Zrangebyscore from the highest score on.
func (c calls) Zrevrangebyscore(ctx context.Context, mmsid, key string, mins, maxs int64, offset, count int) ([]mimei.ScorePair, error) {
	return c.byScore(ctx, mmsid, key, mins, maxs, offset, count, true)
}

// Zremrangebyscore removes the members with scores from mins to maxs and returns
// how many there were.
func (c calls) Zremrangebyscore(ctx context.Context, mmsid, key string, mins, maxs int64) (n int64, err error) {
	err = c.s.write(ctx, mmsid, func(d data) (err error) {
		if mins <= maxs {
			low, high := d.bounds(mins, maxs)
			n, err = d.ZRemScores([]byte(key), low, high)
		}
		return err
	})
	return n, err
}

// Zremrangebyrank removes the members with ranks from start to stop and returns how
// many there were.
func (c calls) Zremrangebyrank(ctx context.Context, mmsid, key string, start, stop int64) (n int64, err error) {
	err = c.s.write(ctx, mmsid, func(d data) (err error) {
		n, err = d.ZRemRanks([]byte(key), start, stop)
		return err
	})
	return n, err
}

// Zclear removes a sorted set and returns how many members it had.
func (c calls) Zclear(ctx context.Context, mmsid, key string) (int64, error) {
	return c.clear(ctx, mmsid, db.ZSet, key)
}

// Zmclear removes sorted sets and returns how many there were.
func (c calls) Zmclear(ctx context.Context, mmsid string, key ...string) (int64, error) {
	return c.remove(ctx, mmsid, db.ZSet, key)
}
