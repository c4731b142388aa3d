package main

import (
	"bufio"
	"bytes"
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/mimei"
)

const (
	// memoryLimit is the server's --memory, in MiB.
	memoryLimit = 512
	// blockBytes is the size of all volumes together, twice the limit so that caches fill.
	blockBytes = 2 * memoryLimit << 20
	// fileBytes is the size of the files that clients write and read.
	fileBytes = 4 << 20
)

// gatewayLoad is the usual load of one gateway.
type gatewayLoad struct {
	name           string
	media, clients int
	// create makes a medium, and connect returns the workers of one of its clients.
	create  func(m *memoryBench, ctx context.Context, medium string) error
	connect func(m *memoryBench, ctx context.Context, medium string, client int) ([]worker, error)
}

// worker makes one request, or a few.
type worker func() error

var gatewayLoads = []gatewayLoad{
	{"nbd", 4, 8, (*memoryBench).createVolume, (*memoryBench).nbdClient},
	{"redis", 2, 20, (*memoryBench).createDatabase, (*memoryBench).redisClient},
	{"http", 2, 8, (*memoryBench).createFiles, (*memoryBench).httpClient},
	{"mimei", 1, 8, (*memoryBench).createMiMei, (*memoryBench).mimeiClient},
	{"fuse", 1, 4, (*memoryBench).createMount, (*memoryBench).fuseClient},
}

// memoryUsual loads all gateways of one server concurrently, and compares the peak of its resident memory with
// --memory. It mounts, and so needs root.
func (b *versionsBench) memoryUsual(ctx context.Context) error { return b.memory(ctx, 1) }

// memoryTenfold is like memoryUsual, with ten times the media and clients.
func (b *versionsBench) memoryTenfold(ctx context.Context) error { return b.memory(ctx, 10) }

func (b *versionsBench) memory(ctx context.Context, factor int) error {
	port, err := freePorts()
	if err != nil {
		return err
	}
	m := &memoryBench{b: b, factor: factor, redis: "127.0.0.1:" + strconv.Itoa(port+5), data: make([]byte, fileBytes), mids: map[string][2]string{}}
	crand.Read(m.data)
	m.c, err = b.cluster(ctx, "memory", "--memory", strconv.Itoa(memoryLimit)+"M", "--disk-limit", "8G", "--redis", m.redis)
	if err != nil {
		return err
	}
	err = m.run(ctx)
	for _, fn := range m.closers {
		err = errors.Join(err, fn())
	}
	return errors.Join(err, m.c.remove())
}

type memoryBench struct {
	b      *versionsBench
	c      *cluster
	factor int
	redis  string
	data   []byte // data holds random bytes.

	mu      sync.Mutex
	closers []func() error
	mids    map[string][2]string // mids maps a name to its MiMei file system and database IDs.
}

// tally counts the requests of a gateway.
type tally struct{ served, refused atomic.Int64 }

func (m *memoryBench) run(ctx context.Context) error {
	workers := make([][]worker, len(gatewayLoads))
	var setup errgroup.Group
	for i, load := range gatewayLoads {
		setup.Go(func() (err error) {
			workers[i], err = m.prepare(ctx, load)
			return err
		})
	}
	if err := setup.Wait(); err != nil {
		return err
	}
	name := fmt.Sprintf("memory, load ×%d: ", m.factor)
	m.b.table.add(name+"peak with idle clients", "MB", goal{}, memory(m.c))
	m.b.tell("%sclients begin", name)
	busy, cancel := context.WithTimeout(ctx, m.b.second*time.Duration(m.b.rounds))
	defer cancel()
	g, busy := errgroup.WithContext(busy)
	tallies := make([]tally, len(gatewayLoads))
	for i, load := range gatewayLoads {
		for _, w := range workers[i] {
			g.Go(func() error { return repeat(busy, load.name, w, &tallies[i]) })
		}
	}
	err := g.Wait()
	m.b.table.add(name+"peak", "MB", goal{}, memory(m.c))
	m.b.table.add(name+"peak, of --memory", "×", goal{most: 1.1}, memory(m.c)/memoryLimit)
	for i, load := range gatewayLoads {
		m.b.table.add(name+load.name+" served (beside: refused)", "", goal{least: 1}, float64(tallies[i].served.Load()), float64(tallies[i].refused.Load()))
	}
	return err
}

// prepare makes the media of a gateway and connects its clients.
func (m *memoryBench) prepare(ctx context.Context, load gatewayLoad) (all []worker, err error) {
	media := load.media * m.factor
	for i := range load.clients * m.factor {
		medium := load.name + strconv.Itoa(i%media)
		if i < media {
			if err := load.create(m, ctx, medium); err != nil {
				return nil, fmt.Errorf("create %s: %w", medium, err)
			}
		}
		workers, err := load.connect(m, ctx, medium, i)
		if err != nil {
			return nil, fmt.Errorf("connect to %s: %w", medium, err)
		}
		all = append(all, workers...)
	}
	return all, nil
}

// repeat runs a worker until ctx ends. A refusal is counted; any other error is a failure.
func repeat(ctx context.Context, gateway string, w worker, t *tally) error {
	for ctx.Err() == nil {
		switch err := w(); {
		case err == nil:
			t.served.Add(1)
		case errors.Is(err, atoll.ErrBusy), errors.Is(err, mimei.ErrUnavailable):
			t.refused.Add(1)
		default:
			return fmt.Errorf("%s: %w", gateway, err)
		}
	}
	return nil
}

func (m *memoryBench) closeLater(fn func() error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closers = append(m.closers, fn)
}

func (m *memoryBench) createVolume(ctx context.Context, name string) error {
	c, err := m.c.create(ctx, name, blockBytes/int64(4*m.factor)>>20<<20, "volatile")
	if err != nil {
		return err
	}
	return c.Close()
}

// nbdClient has 16 requests in flight: reads and writes, half of 4 KiB and half of 1 MiB.
func (m *memoryBench) nbdClient(ctx context.Context, name string, _ int) (workers []worker, err error) {
	c, err := m.c.open(ctx, name)
	if err != nil {
		return nil, err
	}
	m.closeLater(c.Close)
	for i := range 16 {
		size := int64(4 << 10 << (i % 2 * 8))
		place := func() int64 { return rand.Int64N(c.Size()/size) * size }
		if i < 8 {
			workers = append(workers, func() error { return c.WriteAt(ctx, m.data[:size], place(), false) })
			continue
		}
		p := make([]byte, size)
		workers = append(workers, func() error { return c.ReadAt(ctx, p, place()) })
	}
	return workers, nil
}

func (m *memoryBench) createDatabase(ctx context.Context, name string) error {
	return m.c.run(ctx, "db", "create", name)
}

// redisClient sends pipelines of 64 SET and GET of 1 KiB. Every fourth client sets a hash's field
// to 2 MiB and reads it instead.
func (m *memoryBench) redisClient(_ context.Context, name string, client int) ([]worker, error) {
	c := &redisConn{addr: m.redis, database: name}
	m.closeLater(c.close)
	if client/(2*m.factor)%4 == 3 {
		key := "hash" + strconv.Itoa(client)
		return []worker{func() error {
			return c.call([][]any{{"HSET", key, "f", m.data[:2<<20]}, {"HGET", key, "f"}})
		}}, c.call(nil)
	}
	return []worker{func() error {
		var calls [][]any
		for range 32 {
			value := m.data[rand.IntN(fileBytes/2):][:1<<10]
			calls = append(calls, []any{"SET", strconv.Itoa(rand.IntN(100_000)), value}, []any{"GET", strconv.Itoa(rand.IntN(100_000))})
		}
		return c.call(calls)
	}}, c.call(nil)
}

// redisConn connects when it is first used, and again after a refusal, which may end a connection.
type redisConn struct {
	addr, database string
	nc             net.Conn
	r              *bufio.Reader
}

func (c *redisConn) call(calls [][]any) (err error) {
	if c.nc == nil {
		if c.nc, err = net.Dial("tcp", c.addr); err != nil {
			return err
		}
		c.r, calls = bufio.NewReader(c.nc), append([][]any{{"SELECT", c.database}}, calls...)
	}
	if err = redisCalls(c.nc, c.r, calls); err != nil {
		err = errors.Join(err, c.close())
	}
	return err
}

func (c *redisConn) close() error {
	if c.nc == nil {
		return nil
	}
	defer func() { c.nc = nil }()
	return c.nc.Close()
}

// redisCalls sends a pipeline of commands, whose arguments are strings or bytes, and discards the
// replies, none of which is an array.
func redisCalls(nc net.Conn, r *bufio.Reader, calls [][]any) error {
	var b []byte
	for _, call := range calls {
		b = fmt.Appendf(b, "*%d\r\n", len(call))
		for _, arg := range call {
			p, ok := arg.([]byte)
			if !ok {
				p = []byte(arg.(string))
			}
			b = append(append(fmt.Appendf(b, "$%d\r\n", len(p)), p...), "\r\n"...)
		}
	}
	if err := nc.SetDeadline(time.Now().Add(2 * time.Minute)); err != nil {
		return err
	}
	if _, err := nc.Write(b); err != nil {
		return err
	}
	for range calls {
		line, err := r.ReadString('\n')
		if n, _ := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(line, "$"))); err == nil && line[0] == '$' && n >= 0 {
			_, err = r.Discard(n + 2)
		}
		switch {
		case err != nil:
			return err
		case strings.HasPrefix(line, "-TRYAGAIN"), strings.HasPrefix(line, "-OOM"):
			return atoll.ErrBusy
		case line[0] == '-':
			return fmt.Errorf("the server answers %q", line)
		}
	}
	return nil
}

func (m *memoryBench) createFiles(ctx context.Context, name string) error {
	return m.c.run(ctx, "fs", "create", name)
}

// httpClient puts a file and gets it.
func (m *memoryBench) httpClient(ctx context.Context, name string, client int) ([]worker, error) {
	c := &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(m.c.dir, "api.sock"))
	}}}
	m.closeLater(func() error { c.CloseIdleConnections(); return nil })
	do := func(method string, body []byte) error {
		req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+files.Address(name, strconv.Itoa(client)), bytes.NewReader(body))
		if err != nil {
			return err
		}
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if _, err := io.Copy(io.Discard, resp.Body); err != nil || resp.StatusCode < 300 {
			return err
		}
		if resp.StatusCode == http.StatusServiceUnavailable || resp.StatusCode == http.StatusTooManyRequests {
			return atoll.ErrBusy
		}
		return fmt.Errorf("%s: %s", method, resp.Status)
	}
	return []worker{func() error {
		if err := do(http.MethodPut, m.data); err != nil {
			return err
		}
		return do(http.MethodGet, nil)
	}}, do(http.MethodPut, nil)
}

// mimeiLogin returns a new connection and its session.
func (m *memoryBench) mimeiLogin() (*mimei.Client, string, error) {
	c, err := mimei.Dial(m.c.api(), nil)
	if err != nil {
		return nil, "", err
	}
	m.closeLater(c.Close)
	passport, err := mimei.As[string](c.GetVarByContext("", "context_ppt"))
	if err != nil {
		return nil, "", err
	}
	me, err := c.Login(passport)
	if err != nil {
		return nil, "", err
	}
	return c, me.Sid, nil
}

// createMiMei makes a file system, and a database with a hash of 4 MiB.
func (m *memoryBench) createMiMei(_ context.Context, name string) error {
	c, sid, err := m.mimeiLogin()
	if err != nil {
		return err
	}
	fs, err1 := c.MMCreate(sid, "", "", name+"-files", mimei.FileSystem, 0)
	db, err2 := c.MMCreate(sid, "", "", name+"-data", mimei.Database, 0)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	m.mids[name] = [2]string{fs, db}
	h, err := c.MMOpen(sid, db, "cur")
	for i := 0; i < 8 && err == nil; i++ {
		_, err = c.Hset(h, "hash", strconv.Itoa(i), m.data[:fileBytes/8])
	}
	return err
}

// mimeiClient writes a slice of a file and reads it. Every other client reads the whole hash instead.
func (m *memoryBench) mimeiClient(_ context.Context, name string, client int) ([]worker, error) {
	c, sid, err := m.mimeiLogin()
	if err != nil {
		return nil, err
	}
	if client/m.factor%2 == 1 {
		h, err := c.MMOpen(sid, m.mids[name][1], "cur")
		return []worker{func() error { _, err := c.Hgetall(h, "hash"); return err }}, err
	}
	h, err := c.MFOpenByPath(sid, m.mids[name][0], strconv.Itoa(client), os.O_RDWR|os.O_CREATE)
	return []worker{func() error {
		off := rand.Int64N(4) * slice
		if _, err := c.MFSetData(h, m.data[:slice], off); err != nil {
			return err
		}
		_, err := c.MFGetData(h, off, slice)
		return err
	}}, err
}

func (m *memoryBench) createMount(ctx context.Context, name string) error {
	dir := filepath.Join(m.b.dir, name)
	if err := errors.Join(os.MkdirAll(dir, 0o755), m.createFiles(ctx, name), m.c.run(ctx, "mount", name, dir)); err != nil {
		return err
	}
	m.closeLater(func() error { return m.c.run(context.WithoutCancel(ctx), "umount", "--force", dir) })
	return nil
}

// fuseClient writes a large file and twenty small ones.
func (m *memoryBench) fuseClient(_ context.Context, name string, client int) ([]worker, error) {
	path := filepath.Join(m.b.dir, name, strconv.Itoa(client))
	return []worker{func() error {
		err := os.WriteFile(path, m.data, 0o644)
		for i := 0; i < 20 && err == nil; i++ {
			err = os.WriteFile(path+"-"+strconv.Itoa(rand.Int()), m.data[:100], 0o644)
		}
		return err
	}}, nil
}
