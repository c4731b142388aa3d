package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// These are the media of the upgrade test. They belong to alice; bob has none.
const (
	upgradeVolume   = "alice/disk"
	upgradeFiles    = "alice/files"
	upgradeDatabase = "alice/db"
	upgradePassword = "a secret of both"
)

// recordStore is a medium as a client reaches it through one server. Each record is
// written once, so a retry does no harm. One goroutine at a time uses it.
type recordStore interface {
	put(ctx context.Context, id int, value []byte) error // The record is durable when put returns nil.
	get(ctx context.Context, id int) ([]byte, error)
	Close() error
}

// volumeRecords keeps each record in a block.
type volumeRecords struct {
	uri  string
	conn *nbd.Client
}

func (v *volumeRecords) with(ctx context.Context, fn func() error) (err error) {
	if v.conn == nil {
		if v.conn, err = nbd.Dial(ctx, v.uri, nbd.DialOptions{}); err != nil {
			return err
		}
	}
	if err = fn(); err != nil {
		v.Close()
	}
	return err
}

func (v *volumeRecords) put(ctx context.Context, id int, value []byte) error {
	return v.with(ctx, func() error { return v.conn.WriteAt(ctx, value, int64(id)*blockSize, true) })
}

func (v *volumeRecords) get(ctx context.Context, id int) ([]byte, error) {
	p := make([]byte, blockSize)
	return p, v.with(ctx, func() error { return v.conn.ReadAt(ctx, p, int64(id)*blockSize) })
}

func (v *volumeRecords) Close() error {
	if v.conn != nil {
		v.conn.Close()
	}
	v.conn = nil
	return nil
}

// fileRecords keeps each record in a file.
type fileRecords struct{ *atoll.Client }

func (f fileRecords) put(ctx context.Context, id int, value []byte) error {
	return f.Files(ctx, upgradeFiles).WriteFile(strconv.Itoa(id), value, 0o644)
}

func (f fileRecords) get(ctx context.Context, id int) ([]byte, error) {
	return f.Files(ctx, upgradeFiles).ReadFile(strconv.Itoa(id))
}

// keyRecords keeps each record in a key.
type keyRecords struct{ *redis.Client }

func (k keyRecords) put(ctx context.Context, id int, value []byte) error {
	return k.Set(ctx, strconv.Itoa(id), value, 0).Err()
}

func (k keyRecords) get(ctx context.Context, id int) ([]byte, error) {
	return k.Get(ctx, strconv.Itoa(id)).Bytes()
}

// recordWriter writes the records first, first+upgradeServers, and so on.
type recordWriter struct {
	name    string
	store   recordStore
	first   int
	acked   atomic.Int64 // acked counts the acknowledged records.
	failed  atomic.Int64
	lastErr atomic.Pointer[error]
}

const upgradeServers = 3

func (w *recordWriter) id(n int64) int { return w.first + int(n)*upgradeServers }

func recordValue(id int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%15d\n", id), blockSize/16) }

// run writes until ctx ends, and retries after errors. After each record it reads back
// an earlier one. It writes at a tenth of its rate unless fast is set.
func (w *recordWriter) run(ctx context.Context, t *testing.T, fast *atomic.Bool) {
	var last time.Time
	for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
		if !fast.Load() && time.Since(last) < 500*time.Millisecond {
			continue
		}
		last = time.Now()
		n := w.acked.Load()
		err := w.store.put(ctx, w.id(n), recordValue(w.id(n)))
		if err == nil {
			w.acked.Add(1)
			var got []byte
			got, err = w.store.get(ctx, w.id(n/2))
			answered := err == nil || errors.Is(err, atoll.ErrNotExist) || errors.Is(err, redis.Nil)
			if answered && !bytes.Equal(got, recordValue(w.id(n/2))) {
				t.Errorf("%s: record %d reads %.32q, %v", w.name, w.id(n/2), got, err)
				return
			}
		}
		if err != nil && ctx.Err() == nil {
			w.failed.Add(1)
			w.lastErr.Store(&err)
		}
	}
}

// upgrade is a cluster with a writer for each kind of medium at each server.
type upgrade struct {
	cluster
	redis   []string          // redis holds each server's Redis address.
	writers [][]*recordWriter // writers is indexed by server, then by kind.
	backups int
	fast    atomic.Bool
}

// underLoad runs a step that requests can race with, while the writers are at their full rate. At that rate
// they would keep a processor busy through all the waits of the test.
func (u *upgrade) underLoad(step func()) {
	u.t.Helper()
	u.fast.Store(true)
	defer u.fast.Store(false)
	step()
}

// dial uses the server's socket, so that the client never continues at another server.
func (u *upgrade) dial(server int, user string) *atoll.Client {
	u.t.Helper()
	c, err := atoll.Dial(u.t.Context(), atoll.Options{Server: u.all[server].socket(), User: user, Password: upgradePassword})
	if err != nil {
		u.t.Fatal(err)
	}
	return c
}

// dialRedis connects as root: on loopback, Redis has no login.
func (u *upgrade) dialRedis(server int) *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr: u.redis[server], MaxRetries: -1, ReadTimeout: patience, ContextTimeoutEnabled: true,
		OnConnect: func(ctx context.Context, c *redis.Conn) error { return c.Do(ctx, "SELECT", upgradeDatabase).Err() },
	})
}

func newUpgrade(t *testing.T, released string) *upgrade {
	u := &upgrade{cluster: cluster{t: t, program: released}}
	for range upgradeServers {
		u.redis = append(u.redis, fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1)))
		u.join("controller,node,gateway", "--redis", u.redis[len(u.all)])
	}
	first := u.all[0]
	u.healthy(first, upgradeServers)
	for _, user := range []string{"alice", "bob"} {
		if r := command(t, first.env, upgradePassword+"\n", released, "user", "add", user, "--strict", "--server", first.socket()); r.code != 0 {
			t.Fatal(r.err)
		}
	}
	first.create(upgradeVolume, "1G", "--owner", "alice", "--replicas", "3")
	first.atoll("fs", "create", upgradeFiles, "--owner", "alice", "--replicas", "3")
	first.atoll("db", "create", upgradeDatabase, "--owner", "alice", "--replicas", "3")
	for i, s := range u.all {
		u.writers = append(u.writers, []*recordWriter{
			{name: fmt.Sprint("NBD at server ", i), first: i, store: &volumeRecords{uri: s.uri(upgradeVolume)}},
			{name: fmt.Sprint("files at server ", i), first: i, store: fileRecords{u.dial(i, "alice")}},
			{name: fmt.Sprint("Redis at server ", i), first: i, store: keyRecords{u.dialRedis(i)}},
		})
	}
	t.Cleanup(func() { u.each(func(w *recordWriter) { w.store.Close() }) })
	return u
}

func (u *upgrade) each(fn func(*recordWriter)) {
	for _, at := range u.writers {
		for _, w := range at {
			fn(w)
		}
	}
}

// progress waits until every writer has had more records acknowledged.
func (u *upgrade) progress() {
	u.t.Helper()
	goals := map[*recordWriter]int64{}
	u.each(func(w *recordWriter) { goals[w] = w.acked.Load() + 3 })
	for w, goal := range goals {
		u.underLoad(func() { eventually(u.t, w.name+" makes progress", func() bool { return w.acked.Load() >= goal }) })
	}
}

// serveFrom makes one server the primary of all media and uses them through every server.
func (u *upgrade) serveFrom(primary int) {
	u.t.Helper()
	s, asked := u.all[primary], u.all[(primary+1)%upgradeServers]
	for _, name := range []string{upgradeVolume, upgradeFiles, upgradeDatabase} {
		eventually(u.t, name+" is handed over", func() bool {
			var r result
			u.underLoad(func() { r = asked.try("move", name, "--to", s.api()) })
			if r.code != 0 && r.code != 6 && r.code != 7 { // Busy and unavailable may be retried.
				u.t.Fatalf("move %s: exit code %d: %s", name, r.code, r.err)
			}
			return r.code == 0
		})
	}
	u.progress()
	for i := range u.all {
		u.checkUsers(i)
	}
}

// checkUsers checks that a request keeps its user when a server forwards it.
func (u *upgrade) checkUsers(server int) {
	u.t.Helper()
	ctx := u.t.Context()
	alice, bob := u.dial(server, "alice"), u.dial(server, "bob")
	defer alice.Close()
	defer bob.Close()
	eventually(u.t, "alice makes a version", func() bool {
		u.backups++
		_, err := alice.Backup(ctx, upgradeVolume, fmt.Sprint("v", u.backups), nil)
		if err != nil && !errors.Is(err, atoll.ErrUnavailable) && !errors.Is(err, atoll.ErrTimeout) && !errors.Is(err, atoll.ErrBusy) {
			u.t.Fatalf("alice's backup through server %d: %v", server, err)
		}
		return err == nil
	})
	if _, err := bob.Backup(ctx, upgradeVolume, "bobs", nil); !errors.Is(err, atoll.ErrDenied) {
		u.t.Errorf("bob's backup through server %d: %v", server, err)
	}
	if _, err := (fileRecords{bob}).get(ctx, 0); !errors.Is(err, atoll.ErrDenied) {
		u.t.Errorf("bob's read of a file through server %d: %v", server, err)
	}
}

// verify reads every acknowledged record through a server that did not write it.
func (u *upgrade) verify() {
	var wg sync.WaitGroup
	for i, at := range u.writers {
		for kind, w := range at {
			wg.Go(func() {
				reader := u.writers[(i+1)%upgradeServers][kind].store
				for n := range w.acked.Load() {
					got, err := reader.get(u.t.Context(), w.id(n))
					if err != nil { // The end of the load may have broken the connection.
						got, err = reader.get(u.t.Context(), w.id(n))
					}
					if err != nil || !bytes.Equal(got, recordValue(w.id(n))) {
						u.t.Errorf("%s: acknowledged record %d reads %.32q, %v", w.name, w.id(n), got, err)
						return
					}
				}
			})
		}
	}
	wg.Wait()
}

// routes returns how a server answers the HTTP routes that are not RPCs, on its Unix
// socket and, without a login, on TCP.
func routes(t *testing.T, s *server) map[string]string {
	t.Helper()
	answers := map[string]string{}
	for network, addr := range map[string]string{"unix": filepath.Join(s.data, "api.sock"), "tcp": s.api()} {
		transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, addr)
		}}
		for _, route := range []string{
			"GET /", "GET /web/app.js", "GET /healthz", "GET /metrics", "GET /debug/pprof/heap", "GET /unknown",
			"POST /console/code", "POST /console/login", "POST /console/logout",
			"GET /fs/" + upgradeFiles + ":/0", "POST /curve/v1/clusterid", "GET /SnapshotCloneService",
			"GET /mimei/", "GET /mimei/ws", "POST /mimei/GetVar", "GET /mm/none/x", "GET /mf", "GET /getvar", "GET /ws/", "POST /webapi/",
		} {
			method, path, _ := strings.Cut(route, " ")
			req, err := http.NewRequestWithContext(t.Context(), method, "http://"+s.api()+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := transport.RoundTrip(req)
			if err != nil {
				t.Fatalf("%s: %v", route, err)
			}
			resp.Body.Close()
			answers[route+" on "+network] = resp.Status + ", " + resp.Header.Get("Content-Type")
		}
	}
	return answers
}

// finalize finalizes an upgrade that is due.
func (s *server) finalize() {
	s.t.Helper()
	eventually(s.t, "status says that the upgrade is due", func() bool { return strings.Contains(s.try("status", "-o", "json").out, "finalize-due") })
	if out := s.atoll("cluster", "finalize"); !strings.Contains(out, "format level raised") {
		s.t.Fatalf("finalize: %s", out)
	}
}

// finalizeFrom finalizes the upgrade from a release of the given format level. If this program has
// the same level, nothing may be due, and the command must succeed without raising it.
func (s *server) finalizeFrom(level int) {
	s.t.Helper()
	if level < catalog.Level {
		s.finalize()
		return
	}
	if status := s.try("status", "-o", "json").out; status == "" || strings.Contains(status, "finalize-due") {
		s.t.Errorf("status after an upgrade within format level %d: %s", level, status)
	}
	if out := s.atoll("cluster", "finalize"); strings.Contains(out, "format level raised") {
		s.t.Errorf("finalize within format level %d: %s", level, out)
	}
}

// refusesFormatLevel starts a server that is too old for its cluster, which must end and say why.
func (s *server) refusesFormatLevel() {
	s.t.Helper()
	s.spawn()
	select {
	case <-s.done:
	case <-time.After(patience):
		s.t.Fatalf("the released server still runs after %v\n%s", patience, s.log.tail(20))
	}
	if s.cmd = nil; s.wait == nil || !strings.Contains(s.log.tail(20), "the cluster has format level ") {
		s.t.Fatalf("the released server ends with %v\n%s", s.wait, s.log.tail(20))
	}
}

// restart gives one server another program, and waits for the cluster's health.
func (u *upgrade) restart(server int, program string) {
	u.t.Helper()
	s := u.all[server]
	u.underLoad(s.stop)
	s.program = program
	u.underLoad(s.start)
	u.healthy(s, upgradeServers)
}

// advises checks that a command was refused with the advice.
func (u *upgrade) advises(r result, advice string) {
	u.t.Helper()
	if r.code == 0 || !strings.Contains(strings.Join(strings.Fields(r.err), " "), advice) {
		u.t.Errorf("want a refusal with %q, got exit code %d: %s", advice, r.code, r.err)
	}
}

// checkMedia checks each medium with the program that its server runs.
func (u *upgrade) checkMedia() {
	u.t.Helper()
	u.all[0].atoll("volume", "check", upgradeVolume, "--read")
	u.all[1].atoll("fs", "check", upgradeFiles)
	u.all[2].atoll("db", "check", upgradeDatabase)
}

// finalizeAwaitsFirst checks that the upgrade cannot be finalized while the first server, which last ran an older format level, is stopped.
func (u *upgrade) finalizeAwaitsFirst() {
	u.t.Helper()
	eventually(u.t, "finalize names the stopped server", func() bool {
		r := u.all[1].try("cluster", "finalize")
		if r.code == 0 {
			u.t.Fatalf("finalize while an older server is stopped: %s", r.out)
		}
		return regexp.MustCompile(`host1\s+\([^)]*not\s+running\)`).MatchString(r.err)
	})
}

// goBackAndForth takes an upgraded cluster back to the released program, which has the given format level, and upgrades it again.
func (u *upgrade) goBackAndForth(released string, level int) {
	u.restart(0, released)
	u.underLoad(u.all[0].stop) // The server's record must not speak of the release that it has left.
	if level < catalog.Level {
		u.finalizeAwaitsFirst()
	}
	u.underLoad(u.all[0].start)
	u.healthy(u.all[0], upgradeServers)
	u.restart(1, released)
	u.restart(2, released)
	u.progress()
	u.checkMedia()
	u.restart(0, atollPath)
	u.restart(1, atollPath)
	u.restart(2, atollPath)
	u.progress()
}

// A cluster of the last release is upgraded one server at a time and finalized, while clients
// at every server write to a volume, a file system and a database. It also goes
// back and is upgraded again before that. In each mixed state of the first upgrade both releases
// are the primary once, and each server is the primary when it stops. No acknowledged write is
// lost, users keep their permissions, and the HTTP routes answer as before.
func TestRollingUpgrade(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	released, level := releasedProgram(t), lastRelease(t).level
	u := newUpgrade(t, released)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer func() {
		stop()
		load.Wait()
		u.each(func(w *recordWriter) {
			if err := w.lastErr.Load(); err != nil {
				t.Logf("%s: %d records, %d errors, the last: %v", w.name, w.acked.Load(), w.failed.Load(), *err)
			}
		})
	}()
	u.each(func(w *recordWriter) { load.Go(func() { w.run(ctx, t, &u.fast) }) })

	u.serveFrom(0)
	before := routes(t, u.all[0])
	for i := range u.all {
		u.restart(i, atollPath)
		u.serveFrom(i)
		if i+1 < upgradeServers {
			u.serveFrom(i + 1)
			if level < catalog.Level {
				u.advises(u.all[0].try("cluster", "finalize"), fmt.Sprintf("upgrade host%d (", i+2))
			} else {
				u.all[0].finalizeFrom(level)
			}
		}
	}
	u.goBackAndForth(released, level)
	u.underLoad(func() { u.all[0].finalizeFrom(level) })
	u.all[0].atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	u.all[0].atoll("remote", "rule", "set", "all", "vault", "--all", "--keep", longRule(0))
	u.all[0].awaitGroup(0, upgradeVolume, upgradeFiles, upgradeDatabase)
	for route, got := range routes(t, u.all[0]) {
		if got != before[route] {
			t.Errorf("%s answers %q, in the release %q", route, got, before[route])
		}
	}
	stop()
	load.Wait()
	u.verify()
	u.checkMedia()
	if level == catalog.Level {
		u.restart(2, released)
		u.verify()
		return
	}
	u.all[2].stop()
	u.all[2].program = released
	u.all[2].refusesFormatLevel()
}
