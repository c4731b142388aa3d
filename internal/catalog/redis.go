package catalog

import (
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	mediaPrefix     = root + "media/"
	redisPortPrefix = mediaPrefix + "port/"
)

// Sentinel describes the Redis gateway of a server that answers as a Sentinel.
type Sentinel struct {
	Addr  string `json:"addr"`            // Addr is where clients reach it.
	TLS   bool   `json:"tls,omitempty"`   // TLS says that clients must encrypt.
	Login bool   `json:"login,omitempty"` // Login says that clients must log in.
}

// SetSentinel records the process's Redis gateway. It returns ErrFenced if the session has ended.
func (s *Session) SetSentinel(ctx context.Context, gateway Sentinel) error {
	return s.record(ctx, func(p *Process) { p.Sentinel = gateway })
}

// RedisPort reserves a TCP port for one database name at all servers. It outlasts the database, because
// clients remember addresses, until it is released.
type RedisPort struct {
	Port int    `json:"port"`
	Name string `json:"name"` // Name is as SELECT takes it, so db0 is each user's own.
	User string `json:"user"` // User is who asked for it.

	Revision int64 `json:"-"` // Revision is that of the catalog when the port was reserved.
}

// RedisPorts returns all reservations, ordered by port.
func (c *Catalog) RedisPorts(ctx context.Context) ([]RedisPort, error) {
	ports, err := c.readAll(ctx, Scan{Prefix: redisPortPrefix}, decodeRedisPort)
	return ports, wrapf(err, "list the ports of databases")
}

// RedisPort returns the reservation of a port, which is zero if there is none.
func (c *Catalog) RedisPort(ctx context.Context, port int) (RedisPort, error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, redisPortKey(port))
	if err != nil {
		return RedisPort{}, fmt.Errorf("look up port %d: %w", port, err)
	}
	return decodeRedisPort(got[0])
}

// ReserveRedisPort stores p if its port is free, and returns the reservation that holds.
func (c *Catalog) ReserveRedisPort(ctx context.Context, p RedisPort) (RedisPort, error) {
	ctx, done := bound(ctx)
	defer done()
	res, err := c.putAt(ctx, redisPortKey(p.Port), 0, p)
	if err == errRaced {
		p, err = decodeRedisPort(res.Got[0])
	}
	if err != nil {
		return RedisPort{}, fmt.Errorf("reserve a port: %w", err)
	}
	return p, nil
}

// ReleaseRedisPort ends a reservation, if it still holds. It returns ErrBusy while a medium has its name.
func (c *Catalog) ReleaseRedisPort(ctx context.Context, p RedisPort) error {
	ctx, done := bound(ctx)
	defer done()
	key := redisPortKey(p.Port)
	conditions := []Cmp{{Key: key, Rev: p.Revision}, {Key: nameKey(p.Name)}}
	res, ok, err := c.commit(ctx, "", Txn{If: conditions, Then: []Op{{Key: key, Delete: true}}, Read: []string{key}})
	if err == nil && !ok && res.Got[0].Mod == p.Revision {
		err = fmt.Errorf("%q still exists: %w", p.Name, atoll.ErrBusy)
	}
	return wrapf(err, "release port %d", p.Port)
}

func redisPortKey(port int) string { return redisPortPrefix + hex8(uint32(port)) }

func decodeRedisPort(kv KeyValue) (p RedisPort, err error) {
	if kv.Mod != 0 {
		err = decode(kv, &p)
	}
	p.Revision = kv.Mod
	return p, err
}

// WatchDatabases calls changed at its start, and then whenever a database may have got a primary
// or a port. It returns when ctx ends or the watch breaks.
func (c *Catalog) WatchDatabases(ctx context.Context, changed func()) error {
	_, rev, err := c.scan(ctx, redisPortPrefix, "", 1)
	if err != nil {
		return fmt.Errorf("watch databases: %w", err)
	}
	ctx, stop := context.WithCancel(ctx)
	batches := c.kv.Watch(ctx, mediaPrefix, rev+1)
	defer func() {
		stop()
		for range batches { // The channel closes when the watch's goroutine has ended.
		}
	}()
	changed()
	epochs := map[string]atoll.Epoch{}
	for b := range batches {
		if b.Err != nil {
			return fmt.Errorf("watch databases: %w", b.Err)
		}
		for _, ev := range b.Events {
			if strings.HasPrefix(ev.Key, redisPortPrefix) || c.acquiresDatabase(ctx, ev, epochs) {
				changed()
			}
		}
	}
	return fmt.Errorf("watch databases: %w", atoll.ErrClosed)
}

// acquiresDatabase reports whether an event may begin an epoch of a database. It keeps the epochs of
// open media in epochs.
func (c *Catalog) acquiresDatabase(ctx context.Context, ev KeyEvent, epochs map[string]atoll.Epoch) bool {
	var h Head
	if !strings.HasPrefix(ev.Key, headPrefix) || ev.Deleted || decode(ev.KeyValue, &h) != nil || h.Process.IsZero() {
		delete(epochs, ev.Key)
		return false
	}
	if epochs[ev.Key] == h.Epoch {
		return false
	}
	epochs[ev.Key] = h.Epoch
	m, err := c.Medium(ctx, h.Medium)
	return err != nil || m.Kind == KindDB
}
