package mimei

// MMClose closes a handle of any kind.
func (c *Client) MMClose(mmsid string) error {
	return tell(c, "MMClose", mmsid)
}

// Begin starts a transaction on a handle; it is rolled back after timeout seconds,
// a minute if that is 0.
func (c *Client) Begin(dbsid string, timeout int) error {
	return tell(c, "Begin", dbsid, timeout)
}

// Commit makes the changes of a transaction, all or none. ErrConflict when others
// changed what it has read or written. When an answer is lost, TxStatus tells by the id,
// which is new each time, whether it was done.
func (c *Client) Commit(dbsid string, id ...string) error {
	return tell(c, "Commit", flat(id, dbsid)...)
}

// TxStatus reports whether a transaction was committed that Commit was given this id for.
// If it was not it never will be: do it again under another id. So nobody needs to
// guess when an answer was lost. Ids are remembered for a week; that takes room,
// and the right to write.
func (c *Client) TxStatus(dbsid, id string) (bool, error) {
	return ask[bool](c, "TxStatus", dbsid, id)
}

// Blpop is Lpop of the first list that has an element, and waits for one if none has;
// nil if none comes in time. In a transaction it does not wait.
func (c *Client) Blpop(mmsid string, seconds int, keys ...string) (*Popped, error) {
	return ask[*Popped](c, "Blpop", flat(keys, mmsid, seconds)...)
}

// Brpop is Blpop for the right ends.
func (c *Client) Brpop(mmsid string, seconds int, keys ...string) (*Popped, error) {
	return ask[*Popped](c, "Brpop", flat(keys, mmsid, seconds)...)
}

// DBStat returns how many keys there are of each type, and the number of the last change.
func (c *Client) DBStat(dbsid string) (*DBStat, error) {
	return ask[*DBStat](c, "DBStat", dbsid)
}

// Rollback ends a transaction without a change.
func (c *Client) Rollback(dbsid string) error {
	return tell(c, "Rollback", dbsid)
}

// Set makes a key a string with a value, whatever it was; its time to live ends.
func (c *Client) Set(dbsid, key string, value any) error {
	return tell(c, "Set", dbsid, key, value)
}

// Get returns the value of a string; nil if there is none.
func (c *Client) Get(dbsid, key string) (any, error) {
	return c.Call("Get", dbsid, key)
}

// Mset sets strings, all or none: key, value, key, value…
func (c *Client) Mset(dbsid string, pairs ...any) error {
	return tell(c, "Mset", flat(pairs, dbsid)...)
}

// Mget returns the values of strings in order, nil for those that are not there.
func (c *Client) Mget(dbsid string, keys ...string) ([]any, error) {
	return ask[[]any](c, "Mget", flat(keys, dbsid)...)
}

// Del removes strings, in a unified database keys of any type, and returns how
// many there were.
func (c *Client) Del(dbsid string, key ...string) (int64, error) {
	return ask[int64](c, "Del", flat(key, dbsid)...)
}

// Incr adds 1 to an integer.
func (c *Client) Incr(dbsid, key string) (int64, error) {
	return ask[int64](c, "Incr", dbsid, key)
}

// IncrBy adds to an integer, 0 if there is none, and returns the sum.
func (c *Client) IncrBy(dbsid, key string, delta int64) (int64, error) {
	return ask[int64](c, "IncrBy", dbsid, key, delta)
}

// Strlen returns the length of a string: characters of texts, bytes of bytes, the
// digits of a number.
func (c *Client) Strlen(dbsid, key string) (int64, error) {
	return ask[int64](c, "Strlen", dbsid, key)
}

// Append adds a text or bytes to a string and returns its new length in bytes. The
// type stays.
func (c *Client) Append(dbsid, key string, value any) (int64, error) {
	return ask[int64](c, "Append", dbsid, key, value)
}

// Getrange returns the bytes of a string from start to end, both included;
// negative ones count from the end.
func (c *Client) Getrange(dbsid, key string, start, end int64) ([]byte, error) {
	return ask[[]byte](c, "Getrange", dbsid, key, start, end)
}

// DBSize returns how many keys there are.
func (c *Client) DBSize(dbsid string) (int64, error) {
	return ask[int64](c, "DBSize", dbsid)
}

// Flush removes all keys and returns how many there were.
func (c *Client) Flush(dbsid string) (int64, error) {
	return ask[int64](c, "Flush", dbsid)
}

// GetLastSeq returns the number of the database's last change.
func (c *Client) GetLastSeq(mmsid string) (uint64, error) {
	return ask[uint64](c, "GetLastSeq", mmsid)
}

// CheckIntegrity compares a whole database with itself. The type, the key and
// whether to repair are upstream's: what is damaged on disks is repaired from
// other copies as it is read, and what else is wrong is told, not guessed.
func (c *Client) CheckIntegrity(mmsid string, dataType uint8, key string, repair bool) error {
	return tell(c.slow(), "CheckIntegrity", mmsid, dataType, key, repair)
}

// Hset sets a field of a hash, and returns 1 if it is new, else 0.
func (c *Client) Hset(dbsid, key, field string, value any) (int64, error) {
	return ask[int64](c, "Hset", dbsid, key, field, value)
}

// Hget returns the value of a field; nil if there is none.
func (c *Client) Hget(dbsid, key, field string) (any, error) {
	return c.Call("Hget", dbsid, key, field)
}

// Hmset sets fields, all or none; of the same field the last counts.
func (c *Client) Hmset(dbsid, key string, values ...FVPair) error {
	return tell(c, "Hmset", flat(values, dbsid, key)...)
}

// Hmget returns the values of fields in order, nil for those that are not there.
func (c *Client) Hmget(dbsid, key string, fields ...string) ([]any, error) {
	return ask[[]any](c, "Hmget", flat(fields, dbsid, key)...)
}

// Hdel removes fields and returns how many there were.
func (c *Client) Hdel(dbsid, key string, field ...string) (int64, error) {
	return ask[int64](c, "Hdel", flat(field, dbsid, key)...)
}

// Hlen returns how many fields there are.
func (c *Client) Hlen(dbsid, key string) (int64, error) {
	return ask[int64](c, "Hlen", dbsid, key)
}

// HincrBy adds to an integer in a field, 0 if there is none, and returns the sum.
func (c *Client) HincrBy(dbsid, key, field string, delta int64) (int64, error) {
	return ask[int64](c, "HincrBy", dbsid, key, field, delta)
}

// Hgetall returns all fields in their order.
func (c *Client) Hgetall(dbsid, key string) ([]FVPair, error) {
	return ask[[]FVPair](c, "Hgetall", dbsid, key)
}

// Hkeys returns the names of all fields in their order.
func (c *Client) Hkeys(dbsid, key string) ([]string, error) {
	return ask[[]string](c, "Hkeys", dbsid, key)
}

// Hscan returns fields in ascending order. match is a regular expression, or "glob:"
// and a pattern as in Redis.
func (c *Client) Hscan(dbsid, key, beginfield, match string, count int, inclusive bool) ([]FVPair, error) {
	return ask[[]FVPair](c, "Hscan", dbsid, key, beginfield, match, count, inclusive)
}

// Hrevscan returns fields in descending order.
func (c *Client) Hrevscan(dbsid, key, beginfield, match string, count int, inclusive bool) ([]FVPair, error) {
	return ask[[]FVPair](c, "Hrevscan", dbsid, key, beginfield, match, count, inclusive)
}

// Hclear removes a hash and returns how many fields it had.
func (c *Client) Hclear(mmsid, key string) (int64, error) {
	return ask[int64](c, "Hclear", mmsid, key)
}

// Hmclear removes hashes and returns how many there were.
func (c *Client) Hmclear(dbsid string, key ...string) (int64, error) {
	return ask[int64](c, "Hmclear", flat(key, dbsid)...)
}

// Lpush adds values at the left end, one after the other, and returns the length.
func (c *Client) Lpush(mmsid, key string, value ...any) (int64, error) {
	return ask[int64](c, "Lpush", flat(value, mmsid, key)...)
}

// Rpush adds values at the right end and returns the length.
func (c *Client) Rpush(mmsid, key string, value ...any) (int64, error) {
	return ask[int64](c, "Rpush", flat(value, mmsid, key)...)
}

// Lpop removes the element at the left end and returns it; nil if there is none.
func (c *Client) Lpop(mmsid, key string) (any, error) {
	return c.Call("Lpop", mmsid, key)
}

// Rpop removes the element at the right end and returns it; nil if there is none.
func (c *Client) Rpop(mmsid, key string) (any, error) {
	return c.Call("Rpop", mmsid, key)
}

// Lrange returns the elements from start to stop, both included; negative ones
// count from the end.
func (c *Client) Lrange(mmsid, key string, start, stop int32) ([]any, error) {
	return ask[[]any](c, "Lrange", mmsid, key, start, stop)
}

// Lindex returns an element; nil if there is none.
func (c *Client) Lindex(mmsid, key string, index int32) (any, error) {
	return c.Call("Lindex", mmsid, key, index)
}

// Llen returns the length of a list.
func (c *Client) Llen(mmsid, key string) (int64, error) {
	return ask[int64](c, "Llen", mmsid, key)
}

// Lset replaces an element. ErrNotExist if there is no list, ErrRange if it is
// shorter.
func (c *Client) Lset(mmsid, key string, index int32, value any) error {
	return tell(c, "Lset", mmsid, key, index, value)
}

// Lclear removes a list and returns its length.
func (c *Client) Lclear(mmsid, key string) (int64, error) {
	return ask[int64](c, "Lclear", mmsid, key)
}

// Lmclear removes lists and returns how many there were.
func (c *Client) Lmclear(mmsid string, keys ...string) (int64, error) {
	return ask[int64](c, "Lmclear", flat(keys, mmsid)...)
}

// Ltrim keeps the elements from start to stop only.
func (c *Client) Ltrim(mmsid, key string, start, stop int64) error {
	return tell(c, "Ltrim", mmsid, key, start, stop)
}

// Lrem removes the first count elements equal to a value, from the end if count
// is negative, all if it is 0, and returns how many there were.
func (c *Client) Lrem(mmsid, key string, count int64, value any) (int64, error) {
	return ask[int64](c, "Lrem", mmsid, key, count, value)
}

// Linsert puts a value before or after the first element equal to pivot, and
// returns the length; -1 if there is no such element, 0 if there is no list.
func (c *Client) Linsert(mmsid, key string, before bool, pivot, value any) (int64, error) {
	return ask[int64](c, "Linsert", mmsid, key, before, pivot, value)
}

// Lpos returns the index of the first element equal to a value; -1 if there is none.
func (c *Client) Lpos(mmsid, key string, value any) (int64, error) {
	return ask[int64](c, "Lpos", mmsid, key, value)
}

// Lmove takes the element at an end of one list ("left" or "right") to an end of
// another, and returns it; nil if there is none.
func (c *Client) Lmove(mmsid, from, to, fromEnd, toEnd string) (any, error) {
	return c.Call("Lmove", mmsid, from, to, fromEnd, toEnd)
}

// Sadd adds members and returns how many are new.
func (c *Client) Sadd(mmsid, key string, args ...string) (int64, error) {
	return ask[int64](c, "Sadd", flat(args, mmsid, key)...)
}

// Srem removes members and returns how many there were.
func (c *Client) Srem(mmsid, key string, m ...string) (int64, error) {
	return ask[int64](c, "Srem", flat(m, mmsid, key)...)
}

// Scard returns how many members there are.
func (c *Client) Scard(mmsid, key string) (int64, error) {
	return ask[int64](c, "Scard", mmsid, key)
}

// Smembers returns the members in their order.
func (c *Client) Smembers(mmsid, key string) ([]string, error) {
	return ask[[]string](c, "Smembers", mmsid, key)
}

// Sismember reports whether a set has a member.
func (c *Client) Sismember(mmsid, key, member string) (bool, error) {
	return ask[bool](c, "Sismember", mmsid, key, member)
}

// Sscan returns members in ascending order.
func (c *Client) Sscan(mmsid, key, begin, match string, count int, inclusive bool) ([]string, error) {
	return ask[[]string](c, "Sscan", mmsid, key, begin, match, count, inclusive)
}

// Srevscan returns members in descending order.
func (c *Client) Srevscan(mmsid, key, begin, match string, count int, inclusive bool) ([]string, error) {
	return ask[[]string](c, "Srevscan", mmsid, key, begin, match, count, inclusive)
}

// Smove takes a member from one set to another, and reports whether it was there.
func (c *Client) Smove(mmsid, from, to, member string) (bool, error) {
	return ask[bool](c, "Smove", mmsid, from, to, member)
}

// Sdiff returns what the first set has and the others do not.
func (c *Client) Sdiff(mmsid string, keys ...string) ([]string, error) {
	return ask[[]string](c, "Sdiff", flat(keys, mmsid)...)
}

// Sinter returns what all sets have.
func (c *Client) Sinter(mmsid string, keys ...string) ([]string, error) {
	return ask[[]string](c, "Sinter", flat(keys, mmsid)...)
}

// Sunion returns what any set has.
func (c *Client) Sunion(mmsid string, keys ...string) ([]string, error) {
	return ask[[]string](c, "Sunion", flat(keys, mmsid)...)
}

// Sdiffstore makes a key the set of what the first of several has and the others do
// not, and returns how many members that are.
func (c *Client) Sdiffstore(mmsid, to string, keys ...string) (int64, error) {
	return ask[int64](c, "Sdiffstore", flat(keys, mmsid, to)...)
}

// Sinterstore makes a key the set of what several have, and returns how many members
// that are.
func (c *Client) Sinterstore(mmsid, to string, keys ...string) (int64, error) {
	return ask[int64](c, "Sinterstore", flat(keys, mmsid, to)...)
}

// Sunionstore makes a key the set of what any of several has, and returns how many
// members that are.
func (c *Client) Sunionstore(mmsid, to string, keys ...string) (int64, error) {
	return ask[int64](c, "Sunionstore", flat(keys, mmsid, to)...)
}

// Spop removes up to count members, whichever, and returns them.
func (c *Client) Spop(mmsid, key string, count int) ([]string, error) {
	return ask[[]string](c, "Spop", mmsid, key, count)
}

// Srandmember returns up to count different members, whichever.
func (c *Client) Srandmember(mmsid, key string, count int) ([]string, error) {
	return ask[[]string](c, "Srandmember", mmsid, key, count)
}

// Sclear removes a set and returns how many members it had.
func (c *Client) Sclear(mmsid, key string) (int64, error) {
	return ask[int64](c, "Sclear", mmsid, key)
}

// Smclear removes sets and returns how many there were.
func (c *Client) Smclear(mmsid string, key ...string) (int64, error) {
	return ask[int64](c, "Smclear", flat(key, mmsid)...)
}

// Zadd gives members scores and returns how many are new; of the same member the
// last counts.
func (c *Client) Zadd(mmsid, key string, args ...ScorePair) (int64, error) {
	return ask[int64](c, "Zadd", flat(args, mmsid, key)...)
}

// Zaddwithseq gives members the number of this change as their score, and returns
// it. In a transaction they get that of Commit in the end, which nobody knows yet.
func (c *Client) Zaddwithseq(mmsid, key string, members ...string) (int64, error) {
	return ask[int64](c, "Zaddwithseq", flat(members, mmsid, key)...)
}

// Zcard returns how many members there are.
func (c *Client) Zcard(mmsid, key string) (int64, error) {
	return ask[int64](c, "Zcard", mmsid, key)
}

// Zcount returns how many members have scores from mins to maxs.
func (c *Client) Zcount(mmsid, key string, mins, maxs int64) (int64, error) {
	return ask[int64](c, "Zcount", mmsid, key, mins, maxs)
}

// Zrem removes members and returns how many there were.
func (c *Client) Zrem(mmsid, key string, members ...string) (int64, error) {
	return ask[int64](c, "Zrem", flat(members, mmsid, key)...)
}

// Zscore returns the score of a member. ErrNotExist if there is none.
func (c *Client) Zscore(mmsid, key, member string) (int64, error) {
	return ask[int64](c, "Zscore", mmsid, key, member)
}

// Zrank returns how many members come before one; -1 if there is no such member.
func (c *Client) Zrank(mmsid, key, member string) (int64, error) {
	return ask[int64](c, "Zrank", mmsid, key, member)
}

// Zrevrank is Zrank from the highest score on.
func (c *Client) Zrevrank(mmsid, key, member string) (int64, error) {
	return ask[int64](c, "Zrevrank", mmsid, key, member)
}

// ZincrBy adds to the score of a member, 0 if there is none, and returns it.
func (c *Client) ZincrBy(mmsid, key string, delta int64, member string) (int64, error) {
	return ask[int64](c, "ZincrBy", mmsid, key, delta, member)
}

// Zrange returns the members with ranks from start to stop, both included.
func (c *Client) Zrange(mmsid, key string, start, stop int) ([]ScorePair, error) {
	return ask[[]ScorePair](c, "Zrange", mmsid, key, start, stop)
}

// Zrevrange is Zrange from the highest score on.
func (c *Client) Zrevrange(mmsid, key string, start, stop int) ([]ScorePair, error) {
	return ask[[]ScorePair](c, "Zrevrange", mmsid, key, start, stop)
}

// Zrangebyscore returns members with scores from mins to maxs: after offset of
// them at most count, all if that is negative.
func (c *Client) Zrangebyscore(mmsid, key string, mins, maxs int64, offset, count int) ([]ScorePair, error) {
	return ask[[]ScorePair](c, "Zrangebyscore", mmsid, key, mins, maxs, offset, count)
}

// Zrevrangebyscore is Zrangebyscore from the highest score on.
func (c *Client) Zrevrangebyscore(mmsid, key string, mins, maxs int64, offset, count int) ([]ScorePair, error) {
	return ask[[]ScorePair](c, "Zrevrangebyscore", mmsid, key, mins, maxs, offset, count)
}

// Zremrangebyscore removes the members with scores from mins to maxs and returns
// how many there were.
func (c *Client) Zremrangebyscore(mmsid, key string, mins, maxs int64) (int64, error) {
	return ask[int64](c, "Zremrangebyscore", mmsid, key, mins, maxs)
}

// Zremrangebyrank removes the members with ranks from start to stop and returns how
// many there were.
func (c *Client) Zremrangebyrank(mmsid, key string, start, stop int64) (int64, error) {
	return ask[int64](c, "Zremrangebyrank", mmsid, key, start, stop)
}

// Zclear removes a sorted set and returns how many members it had.
func (c *Client) Zclear(mmsid, key string) (int64, error) {
	return ask[int64](c, "Zclear", mmsid, key)
}

// Zmclear removes sorted sets and returns how many there were.
func (c *Client) Zmclear(mmsid string, key ...string) (int64, error) {
	return ask[int64](c, "Zmclear", flat(key, mmsid)...)
}

// Scan returns keys of a type in ascending order.
func (c *Client) Scan(mmsid, begin, match string, count int, inclusive bool, tp byte) ([]string, error) {
	return ask[[]string](c, "Scan", mmsid, begin, match, count, inclusive, tp)
}

// RevScan returns keys of a type in descending order.
func (c *Client) RevScan(dbsid, begin, match string, count int, inclusive bool, tp byte) ([]string, error) {
	return ask[[]string](c, "RevScan", dbsid, begin, match, count, inclusive, tp)
}

// Exists reports whether there is a string.
func (c *Client) Exists(mmsid, key string) (bool, error) {
	return ask[bool](c, "Exists", mmsid, key)
}

// Expire has a string end after some seconds, and reports whether there is one.
func (c *Client) Expire(mmsid, key string, seconds int64) (bool, error) {
	return ask[bool](c, "Expire", mmsid, key, seconds)
}

// TTL returns how many seconds a string has left: -1 for ever, -2 if there is none.
func (c *Client) TTL(mmsid, key string) (int64, error) {
	return ask[int64](c, "TTL", mmsid, key)
}

// Persist has a string last for ever, and reports whether it was to end.
func (c *Client) Persist(mmsid, key string) (bool, error) {
	return ask[bool](c, "Persist", mmsid, key)
}

// Lexists reports whether there is a list.
func (c *Client) Lexists(mmsid, key string) (bool, error) {
	return ask[bool](c, "Lexists", mmsid, key)
}

// Lexpire has a list end after some seconds, and reports whether there is one.
func (c *Client) Lexpire(mmsid, key string, seconds int64) (bool, error) {
	return ask[bool](c, "Lexpire", mmsid, key, seconds)
}

// Lttl returns how many seconds a list has left: -1 for ever, -2 if there is none.
func (c *Client) Lttl(mmsid, key string) (int64, error) {
	return ask[int64](c, "Lttl", mmsid, key)
}

// Lpersist has a list last for ever, and reports whether it was to end.
func (c *Client) Lpersist(mmsid, key string) (bool, error) {
	return ask[bool](c, "Lpersist", mmsid, key)
}

// Hexists reports whether there is a hash.
func (c *Client) Hexists(mmsid, key string) (bool, error) {
	return ask[bool](c, "Hexists", mmsid, key)
}

// Hexpire has a hash end after some seconds, and reports whether there is one.
func (c *Client) Hexpire(mmsid, key string, seconds int64) (bool, error) {
	return ask[bool](c, "Hexpire", mmsid, key, seconds)
}

// Httl returns how many seconds a hash has left: -1 for ever, -2 if there is none.
func (c *Client) Httl(mmsid, key string) (int64, error) {
	return ask[int64](c, "Httl", mmsid, key)
}

// Hpersist has a hash last for ever, and reports whether it was to end.
func (c *Client) Hpersist(mmsid, key string) (bool, error) {
	return ask[bool](c, "Hpersist", mmsid, key)
}

// Sexists reports whether there is a set.
func (c *Client) Sexists(mmsid, key string) (bool, error) {
	return ask[bool](c, "Sexists", mmsid, key)
}

// Sexpire has a set end after some seconds, and reports whether there is one.
func (c *Client) Sexpire(mmsid, key string, seconds int64) (bool, error) {
	return ask[bool](c, "Sexpire", mmsid, key, seconds)
}

// Sttl returns how many seconds a set has left: -1 for ever, -2 if there is none.
func (c *Client) Sttl(mmsid, key string) (int64, error) {
	return ask[int64](c, "Sttl", mmsid, key)
}

// Spersist has a set last for ever, and reports whether it was to end.
func (c *Client) Spersist(mmsid, key string) (bool, error) {
	return ask[bool](c, "Spersist", mmsid, key)
}

// Zexists reports whether there is a sorted set.
func (c *Client) Zexists(mmsid, key string) (bool, error) {
	return ask[bool](c, "Zexists", mmsid, key)
}

// Zexpire has a sorted set end after some seconds, and reports whether there is one.
func (c *Client) Zexpire(mmsid, key string, seconds int64) (bool, error) {
	return ask[bool](c, "Zexpire", mmsid, key, seconds)
}

// Zttl returns how many seconds a sorted set has left: -1 for ever, -2 if there is none.
func (c *Client) Zttl(mmsid, key string) (int64, error) {
	return ask[int64](c, "Zttl", mmsid, key)
}

// Zpersist has a sorted set last for ever, and reports whether it was to end.
func (c *Client) Zpersist(mmsid, key string) (bool, error) {
	return ask[bool](c, "Zpersist", mmsid, key)
}
