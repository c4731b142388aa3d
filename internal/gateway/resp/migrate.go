package resp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// maxMigrateWait is the longest timeout of MIGRATE.
const maxMigrateWait = 10 * time.Minute

// migration is the state of one MIGRATE command.
type migration struct {
	target        endpoint
	database      []byte
	timeout       time.Duration
	copy, replace bool
	keys          []migratedKey
}

// migratedKey is a key as it was sent.
type migratedKey struct {
	name, payload []byte
	ttl           int64
	kind          db.Kind
	state         db.KeyState
	arrived       bool
}

// migrate checks the client's permission, which the primary does not know, and then runs as any
// command that writes. The table's entry has no such flag, or it would be forwarded unchecked.
func (c *conn) migrate(_ *db.Tx, a [][]byte) {
	if c.mayDial() {
		cmd := *c.l.s.commands["migrate"]
		cmd.flags, cmd.run = write|frees|admin, (*conn).migrateKeys
		c.running.calls-- // The command is counted again when it runs or is forwarded.
		c.call(&cmd, a)
	}
}

// migration reads the arguments, and replies with an error if they are invalid.
func (c *conn) migration(a [][]byte) (m *migration, keys [][]byte) {
	target, ok := c.endpointOf(a[1], a[2])
	if !ok {
		return nil, nil
	}
	m, keys = &migration{target: target, database: bytes.Clone(a[4])}, a[3:4]
	for i := 6; i < len(a); i++ {
		switch login := m.target.takeLogin(a[i:]); {
		case login > 0:
			i += login - 1
		case is(a[i], "copy"):
			m.copy = true
		case is(a[i], "replace"):
			m.replace = true
		case is(a[i], "keys") && len(a[3]) > 0:
			c.fail("ERR When using MIGRATE KEYS option, the key argument must be set to the empty string")
			return nil, nil
		case is(a[i], "keys"):
			keys, i = a[i+1:], len(a)
		default:
			c.fail(msgSyntax)
			return nil, nil
		}
	}
	ms, ok := c.integer(a[5])
	if ok {
		_, ok = c.integer(a[4])
	}
	if !ok {
		return nil, nil
	}
	m.timeout = time.Duration(min(ms, maxMigrateWait.Milliseconds())) * time.Millisecond
	if ms <= 0 {
		m.timeout = time.Second
	}
	return m, keys
}

func (c *conn) migrateKeys(tx *db.Tx, a [][]byte) {
	m, keys := c.migration(a)
	if m == nil {
		return
	}
	d, total := c.db.DB, 0
	var err error
	if !c.succeeded(tx.Reading(func() { total, err = m.gather(tx, d.Split(), keys) })) || !c.succeeded(err) {
		return
	}
	if len(m.keys) == 0 {
		c.status("NOKEY")
		return
	}
	life, share := c.l.s.life, c.mem.share
	c.leaveFor(func() func() {
		claim := share.Claim()
		claim.Set(int64(total))
		defer claim.Release()
		failure := m.send(life)
		if changed, err := m.remove(life, d); err != nil {
			failure = "ERR it is not known whether the keys were removed here: " + err.Error()
		} else if changed != nil && failure == "" {
			failure = fmt.Sprintf("ERR key %.200q was changed during MIGRATE and stays here; the target has its earlier value", changed)
		}
		return func() {
			if failure != "" {
				c.fail(failure)
			} else {
				c.ok()
			}
		}
	})
}

// gather reads the keys that exist, and returns the size of their payloads.
func (m *migration) gather(tx *db.Tx, split bool, keys [][]byte) (total int, err error) {
	for _, key := range keys {
		tx.ForgetReads()
		expiry, exists := tx.Expires(db.None, key)
		if !exists {
			continue
		}
		p, err := payloadOf(tx, split, key)
		if total += len(p); err == nil && total > maxBulk {
			err = fmt.Errorf("MIGRATE takes up to %s at once: %w", atoll.FormatSize(maxBulk), atoll.ErrTooLarge)
		}
		if err != nil {
			return 0, err
		}
		k := migratedKey{name: bytes.Clone(key), payload: p, kind: tx.Kind(key)}
		if !m.copy {
			k.state = tx.State(key)
		}
		if expiry != 0 {
			k.ttl = max(expiry-tx.Now(), 1)
		}
		m.keys = append(m.keys, k)
	}
	return total, nil
}

// send restores the keys at the target, and returns the reply to the first failure.
func (m *migration) send(ctx context.Context) (failure string) {
	o, err := m.target.dial(ctx, m.timeout)
	if err == nil {
		defer o.close()
		_, err = o.ask([]byte("SELECT"), m.database)
	}
	for i := 0; i < len(m.keys) && err == nil; {
		// A group is small enough that the replies fit into the socket's buffer.
		group := m.keys[i:min(i+64, len(m.keys))]
		i += len(group)
		var refused error
		if refused, err = m.restore(o, group); failure == "" && refused != nil {
			failure = migrateError(refused)
		}
	}
	if err != nil && failure == "" {
		return migrateError(err)
	}
	return failure
}

// restore sends some keys and notes which have arrived.
func (m *migration) restore(o *outbound, keys []migratedKey) (refused, err error) {
	for _, k := range keys {
		a := [][]byte{[]byte("RESTORE"), k.name, strconv.AppendInt(nil, k.ttl, 10), k.payload}
		if m.replace {
			a = append(a, []byte("REPLACE"))
		}
		if err := o.send(a...); err != nil {
			return nil, err
		}
	}
	for i := range keys {
		_, err := o.reply()
		if errors.Is(err, errLink) {
			return refused, err
		}
		keys[i].arrived = err == nil
		refused = cmp.Or(refused, err)
	}
	return refused, nil
}

func migrateError(err error) string {
	if errors.Is(err, errLink) {
		return "IOERR error or timeout talking to the target instance: " + err.Error()
	}
	return "ERR Target instance replied with error: " + err.Error()
}

// remove deletes the keys that have arrived. Other clients ran meanwhile, so a key that differs
// from what was sent stays; the first such is returned.
func (m *migration) remove(ctx context.Context, d *db.DB) (changed []byte, err error) {
	if m.copy {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, syncLimit)
	defer cancel()
	err = d.Update(ctx, func(tx *db.Tx) error {
		for _, k := range m.keys {
			if tx.Next(); !k.arrived || !tx.Exists(db.None, k.name) {
				continue
			}
			if tx.Kind(k.name) == k.kind && tx.Unchanged(k.name, k.state) {
				tx.Del(tx.Kind(k.name), k.name)
			} else if changed == nil {
				changed = k.name
			}
		}
		return nil
	})
	return changed, err
}
