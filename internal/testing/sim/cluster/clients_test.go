package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// requestLimit is how long clients and the operator wait for an answer.
const requestLimit = 3 * time.Minute

// medium is what the clients know of a volume, database or bucket.
type medium struct {
	*kind
	w             *world
	name          string
	history       [][]access // Each register has one.
	versions      []version
	clone, parent bool

	failedDeletes int
	stopClients   func() // stopClients is nil while none runs.
}

// version is a version whose contents a client has read.
type version struct {
	name   string
	values []int64
}

func (w *world) addMedium(k *kind, name string, values []int64) *medium {
	m := &medium{kind: k, w: w, name: name, history: make([][]access, k.registers)}
	m.record(0, values, access{write: true, call: w.now(), ret: w.now()})
	w.media = append(w.media, m)
	return m
}

// record adds an access to the registers from key on.
func (m *medium) record(key int, values []int64, a access) {
	for i, value := range values {
		a.value = value
		m.history[key+i] = append(m.history[key+i], a)
	}
}

func (m *medium) recordWrite(key int, values []int64, call int64, err error) {
	a := access{write: true, call: call, ret: m.w.now()}
	if err != nil {
		a.ret = unknown
	}
	m.record(key, values, a)
}

// startClients starts clients at random gateways. A write-back cache serves one at a time.
func (m *medium) startClients() {
	if m.stopClients != nil {
		return
	}
	ctx, cancel := context.WithCancel(m.w.ctx)
	var wg sync.WaitGroup
	m.stopClients = func() {
		cancel()
		wg.Wait()
	}
	clients := 1 + m.w.rng.IntN(3)
	if m.kind == volatile || m.kind == guest {
		clients = 1
	}
	for range clients {
		wg.Go(func() {
			for m.w.think(ctx) {
				_ = m.connect(pick(m.w, m.w.gateways()...), m.name, func(c connection) error { return m.work(ctx, c) })
			}
		})
	}
}

// pause stops the medium's clients, and waits for their requests.
func (m *medium) pause() {
	if m.stopClients != nil {
		m.stopClients()
		m.stopClients = nil
	}
}

// think waits between requests: briefly while things change, and longer deep in an outage.
func (w *world) think(ctx context.Context) bool {
	slowdown := min(time.Since(w.lastChange)/10, 5*time.Second)
	return retry.Sleep(ctx, w.between(time.Millisecond, 2*time.Second)+slowdown) == nil
}

func (m *medium) connect(at *machine, name string, use func(connection) error) error {
	ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
	defer cancel()
	c, err := m.dial(ctx, at, name)
	if err == nil {
		err = use(c)
		_ = c.Close()
	}
	if err != nil {
		m.w.logf("client of %s at %v: %v", name, at, err)
	}
	return err
}

func (m *medium) work(ctx context.Context, c connection) (err error) {
	for err == nil && !m.w.oneIn(100) && m.w.think(ctx) {
		if m.w.oneIn(2) {
			err = m.writeSome(c)
		} else {
			err = m.readSome(c)
		}
	}
	return err
}

func (m *medium) drawRange() (key, n int) {
	n = 1 + m.w.rng.IntN(pick(m.w, 1, m.span))
	return m.w.rng.IntN(m.registers - n + 1), n
}

func (m *medium) writeSome(c connection) error {
	key, n := m.drawRange()
	if m.w.oneIn(10) && m.failedDeletes < 4 { // Each failed delete doubles the checker's work.
		return m.write(c, key, n, 0)
	}
	return m.write(c, key, n, m.w.nextID())
}

func (m *medium) write(c connection, key, n int, value int64) error {
	ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
	defer cancel()
	call := m.w.now()
	err := c.write(ctx, key, n, value)
	if err != nil && value == 0 {
		m.failedDeletes++
	}
	m.recordWrite(key, slices.Repeat([]int64{value}, n), call, err)
	m.w.logf("write %d to %s[%d:%d], events %d to %d: %v", value, m.name, key, key+n, call, m.w.lastEvent, err == nil)
	return err
}

func (m *medium) readSome(c connection) error {
	ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
	defer cancel()
	key, n := m.drawRange()
	call := m.w.now()
	values, err := c.read(ctx, key, n)
	if err == nil {
		m.record(key, values, access{call: call, ret: m.w.now()})
	}
	return err
}

// readAll reads the medium or one of its versions.
func (m *medium) readAll(at *machine, name string) (values []int64, err error) {
	ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
	defer cancel()
	err = m.connect(at, name, func(c connection) error {
		for len(values) < m.registers {
			more, err := c.read(ctx, len(values), m.span)
			if err != nil {
				return err
			}
			values = append(values, more...)
		}
		return nil
	})
	return values, err
}
