package chaos

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	database  = "db0"
	listLimit = 100 // A client begins another list after this many elements.
	listsKept = 3
)

func (l *Load) addDatabase(ctx context.Context, _ uint64) error {
	if _, err := l.c.Servers[0].Atoll(ctx, "db", "create", database); err != nil {
		return err
	}
	for _, s := range []*Server{l.c.Servers[2], l.c.Servers[4]} {
		l.add("counter", s, 20*time.Millisecond, &counterClient{redisConn: redisConn{at: s}})
		l.add("transaction", s, 20*time.Millisecond, &multiClient{redisConn: redisConn{at: s}})
		l.add("list", s, 20*time.Millisecond, &listClient{redisConn: redisConn{at: s}, lists: map[int]*sequence{0: {}}})
	}
	return nil
}

// redisConn is a connection to the Redis port on a server's own loopback.
type redisConn struct {
	at     *Server
	db     int // Any other database than 0 has a single client.
	client *redis.Client
}

// redis returns the client, which never sends a command twice.
func (r *redisConn) redis() *redis.Client {
	if r.client == nil {
		r.client = redis.NewClient(&redis.Options{
			Addr: "127.0.0.1:6380", Dialer: r.at.Dial, DialerRetries: 1, MaxRetries: -1, PoolSize: 1, Protocol: 2,
			DisableIdentity: true, ContextTimeoutEnabled: true, ReadTimeout: stepTimeout, DB: r.db,
		})
	}
	return r.client
}

func (r *redisConn) disconnect() {
	if r.client != nil {
		r.client.Close()
		r.client = nil
	}
}

// connect makes sure of a connection, so that a server that is down does not add
// to the writes of unknown outcome.
func (r *redisConn) connect(ctx context.Context) error {
	if r.client != nil {
		return nil
	}
	return r.redis().Ping(ctx).Err()
}

// key returns a key that belongs to the clients at this server.
func (r *redisConn) key(name string) string {
	if r.db != 0 {
		return name
	}
	return r.at.Name + ":" + name
}

// refused reports whether an error promises that the command changed nothing.
func refused(err error) bool {
	text := err.Error()
	return strings.HasPrefix(text, "OOM ") || strings.HasPrefix(text, "EXECABORT ")
}

// number returns an integer reply; a key that is absent counts as 0.
func number(cmd *redis.StringCmd) (int64, error) {
	if err := cmd.Err(); errors.Is(err, redis.Nil) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	n, err := cmd.Int64()
	if err != nil {
		return 0, wrongf("%v", cmd)
	}
	return n, nil
}

// counterClient increments one key.
type counterClient struct {
	redisConn
	model counter
}

func (c *counterClient) step(ctx context.Context) error {
	if err := c.connect(ctx); err != nil {
		return err
	}
	n, err := c.redis().Incr(ctx, c.key("counter")).Result()
	if err == nil {
		return c.model.saw(n, 1)
	}
	if !refused(err) {
		c.model.unknown++
	}
	return errors.Join(err, c.verify(ctx))
}

func (c *counterClient) verify(ctx context.Context) error {
	n, err := number(c.redis().Get(ctx, c.key("counter")))
	if err != nil {
		return err
	}
	return c.model.saw(n, 0)
}

// multiClient increments a string and a field of a hash in one transaction.
type multiClient struct {
	redisConn
	model counter
}

func (m *multiClient) step(ctx context.Context) error {
	if err := m.connect(ctx); err != nil {
		return err
	}
	tx := m.redis().TxPipeline()
	a, b := tx.Incr(ctx, m.key("left")), tx.HIncrBy(ctx, m.key("right"), "n", 1)
	_, err := tx.Exec(ctx)
	if err == nil {
		return m.saw(a.Val(), b.Val(), 1)
	}
	if !refused(err) {
		m.model.unknown++
	}
	return errors.Join(err, m.verify(ctx))
}

func (m *multiClient) verify(ctx context.Context) error {
	tx := m.redis().TxPipeline()
	left, right := tx.Get(ctx, m.key("left")), tx.HGet(ctx, m.key("right"), "n")
	if _, err := tx.Exec(ctx); err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	a, errA := number(left)
	b, errB := number(right)
	if err := errors.Join(errA, errB); err != nil {
		return err
	}
	return m.saw(a, b, 0)
}

func (m *multiClient) saw(a, b, acknowledged int64) error {
	if a != b {
		return wrongf("a transaction was applied in part: %d and %d", a, b)
	}
	return m.model.saw(a, acknowledged)
}

// listClient appends to a list, goes on to the next one when that is long, and
// deletes old ones.
type listClient struct {
	redisConn
	lists   map[int]*sequence
	current int
	next    int64
}

func (l *listClient) list(n int) string { return l.key("list" + strconv.Itoa(n)) }

// element pads a number so that the database has tables to flush and compact.
func element(n int64) string { return fmt.Sprintf("%01000d", n) }

func (l *listClient) step(ctx context.Context) error {
	if err := l.connect(ctx); err != nil {
		return err
	}
	if len(l.lists[l.current].known) >= listLimit {
		l.current++
		l.lists[l.current] = &sequence{}
		if old := l.current - listsKept; old >= 0 {
			delete(l.lists, old)
			if err := l.redis().Del(ctx, l.list(old)).Err(); err != nil && refused(err) {
				return wrongf("DEL was refused: %v", err)
			}
		}
	}
	model := l.lists[l.current]
	l.next++
	err := l.redis().RPush(ctx, l.list(l.current), element(l.next)).Err()
	if err == nil {
		model.known = append(model.known, l.next)
	} else if !refused(err) {
		model.unknown = append(model.unknown, l.next)
	}
	if err != nil || l.next%8 == 0 {
		err = errors.Join(err, l.read(ctx, l.current))
	}
	return err
}

func (l *listClient) verify(ctx context.Context) error {
	for n := range l.lists {
		if err := l.read(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

func (l *listClient) read(ctx context.Context, n int) error {
	elements, err := l.redis().LRange(ctx, l.list(n), 0, -1).Result()
	if err != nil {
		return err
	}
	numbers := make([]int64, len(elements))
	for i, e := range elements {
		if numbers[i], err = strconv.ParseInt(e, 10, 64); err != nil || e != element(numbers[i]) {
			return wrongf("element %d of %s was never written: %.40q", i, l.list(n), e)
		}
	}
	return l.lists[n].saw(numbers)
}
