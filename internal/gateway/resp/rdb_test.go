package resp_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// ours is a server for transfers, with a client.
type ours struct {
	*rdbtest.Client
	t     *testing.T
	addr  string
	shelf *shelf
}

func startOurs(t *testing.T) *ours {
	o := &ours{t: t}
	o.addr, o.shelf = start(t, resp.Options{Replace: o.replace})
	o.Client = rdbtest.Dial(t, o.addr)
	return o
}

// replace loads a new database, which takes the place of the old one if that succeeds.
func (o *ours) replace(ctx context.Context, _, name string, load func(*db.DB) error) (resp.Database, error) {
	if load == nil {
		return o.shelf.open(ctx, "", name, false)
	}
	d, err := db.OpenMemory(db.Options{Split: o.shelf.split})
	if err != nil {
		return resp.Database{}, err
	}
	if err := load(d); err != nil {
		d.Abort()
		return resp.Database{}, err
	}
	old := o.shelf.get(name)
	if o.shelf.put(name, d); old != nil {
		err = old.Close(context.WithoutCancel(ctx))
	}
	return resp.Database{DB: d, Writer: true}, err
}

// load imports files into db0.
func (o *ours) load(options resp.ImportOptions, files ...[]byte) (done resp.Imported, err error) {
	_, err = o.replace(o.t.Context(), "", "db0", func(d *db.DB) (err error) {
		next := 0
		done, err = o.shelf.server.Import(o.t.Context(), d, options, func() (string, io.Reader, error) {
			if next++; next > len(files) {
				return "", nil, io.EOF
			}
			return fmt.Sprint("file", next), bytes.NewReader(files[next-1]), nil
		})
		return err
	})
	return done, err
}

func (o *ours) mustLoad(options resp.ImportOptions, files ...[]byte) resp.Imported {
	o.t.Helper()
	done, err := o.load(options, files...)
	if err != nil {
		o.t.Fatal(err)
	}
	return done
}

func (o *ours) export() ([]byte, error) {
	var file bytes.Buffer
	_, err := resp.Export(o.t.Context(), o.shelf.get("db0"), resp.ExportOptions{}, &file, func() {})
	return file.Bytes(), err
}

// sameAs compares db0 with a real server, through an export that another real one loads.
func (o *ours) sameAs(program string, want *rdbtest.Server) {
	o.t.Helper()
	file, err := o.export()
	if err != nil {
		o.t.Fatal(err)
	}
	if want.Version < 700 { // Such a server cannot load an export.
		program = rdbtest.Redis(o.t)
		want = rdbtest.Start(o.t, program, want.Snapshot())
	}
	rdbtest.Same(o.t, want, rdbtest.Start(o.t, program, file))
}

var theOnly = resp.ImportOptions{Database: -1}

func commands(script string) (log []byte) {
	for line := range strings.Lines(script) {
		log = append(log, rdbtest.Encode(strings.Fields(line)...)...)
	}
	return log
}

// Keys of every type and encoding leave a real server by each way there is, and return the same.
func TestRoundTripsThroughRealServers(t *testing.T) {
	tiertest.Standard(t)
	rdbtest.Each(t, func(t *testing.T, program string) {
		source := rdbtest.Start(t, program, nil)
		source.Fill()
		keys := source.Keys()
		t.Run("files", func(t *testing.T) {
			o := startOurs(t)
			if done := o.mustLoad(theOnly, source.Snapshot()); done.Keys != int64(len(keys)) {
				t.Errorf("%+v, want %d keys", done, len(keys))
			}
			o.sameAs(program, source)
		})
		if source.Version < 700 {
			return
		}
		t.Run("payloads", func(t *testing.T) {
			o, back := startOurs(t), rdbtest.Start(t, program, nil)
			back.Must("FUNCTION", "LOAD", rdbtest.Library)
			for _, key := range keys {
				expiry := strings.Replace(source.Must("PEXPIRETIME", key), "-1", "0", 1)
				o.Must("RESTORE", key, expiry, source.Text("DUMP", key), "ABSTTL")
				back.Must("RESTORE", key, expiry, o.Text("DUMP", key), "ABSTTL")
			}
			rdbtest.Same(t, source, back)
		})
	})
}

// changes are commands that a server records as different commands, or whose effect depends on time.
const changes = `SET brief 1 PX 600000
	EXPIRE list:many 100000
	SPOP set:table 3
	INCRBYFLOAT float 1.5
	XADD stream:groups MAXLEN ~ 150 * n new
	XREADGROUP GROUP idle dan STREAMS stream:groups >
	XAUTOCLAIM stream:groups busy eve 0 50 COUNT 2
	COPY hash:small hash:copy DB 0
	MULTI
	LMOVE list:many list:other LEFT RIGHT
	DEL string:2
	EXEC
	PUBLISH news hello
	EVAL redis.call('hset',KEYS[1],'by','script') 1 hash:small`

// withoutTimes removes the consumers whose times a server does not record in its commands.
const withoutTimes = `XGROUP DESTROY stream:groups idle
	XGROUP DELCONSUMER stream:groups busy eve`

func TestImportOfAnAppendOnlyDirectory(t *testing.T) {
	tiertest.Standard(t)
	rdbtest.Each(t, func(t *testing.T, program string) {
		source := rdbtest.Start(t, program, nil, "--appendfsync", "always")
		source.Fill()
		source.Must("CONFIG", "SET", "appendonly", "yes")
		rdbtest.Eventually(t, "the base file is written", func() bool {
			info := source.Must("INFO", "persistence")
			return strings.Contains(info, "aof_rewrite_in_progress:0") && strings.Contains(info, "aof_rewrite_scheduled:0")
		})
		source.Run(changes + "\n" + withoutTimes)
		dir, names := source.Dir, []string{"appendonly.aof"}
		if source.Version >= 700 {
			dir = filepath.Join(dir, "appendonlydir")
			manifest, err := os.ReadFile(filepath.Join(dir, "appendonly.aof.manifest"))
			if err == nil {
				names, err = rdb.Manifest(bytes.NewReader(manifest))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		var files [][]byte
		for _, name := range names {
			file, err := os.ReadFile(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		o := startOurs(t)
		o.mustLoad(theOnly, files...)
		o.sameAs(program, source)
	})
}

// A key whose time has passed by now was alive when the later commands ran.
func TestKeysDoNotExpireDuringAnImport(t *testing.T) {
	o := startOurs(t)
	done := o.mustLoad(theOnly, commands("SET kept a PXAT 1000\nAPPEND kept b\nPERSIST kept\nRPUSH gone a\nPEXPIREAT gone 1000\nRPUSH gone b\nSCRIPT FLUSH"))
	if done.Keys != 1 || done.Expired != 1 || done.Commands != 6 {
		t.Errorf("%+v", done)
	}
	o.Want("ab", "GET", "kept")
	o.Want("0", "EXISTS", "gone")
	o.Want("OK", "SET", "writable", "again")
}

func golden(t testing.TB, server string) []byte {
	file, err := os.ReadFile("../../formats/rdb/testdata/" + server + ".rdb")
	if err != nil {
		t.Fatal(err)
	}
	return file
}

func TestImportReportsWhatItSkips(t *testing.T) {
	o, file := startOurs(t), golden(t, "redis-8.8")
	if done := o.mustLoad(resp.ImportOptions{Database: 2}, file); done.Keys != 1 || !reflect.DeepEqual(done.Skipped, []int64{0, 3}) {
		t.Errorf("%+v", done)
	}
	o.Want("db", "GET", "other")
	more := commands("SELECT 3\nHPEXPIREAT timed 5000000000000 FIELDS 2 a b\nMOVE wide 1\nSELECT 1\nFLUSHDB")
	if done := o.mustLoad(resp.ImportOptions{Database: 3, Lossy: true}, file, more); done.Keys != 2 {
		t.Errorf("%+v", done)
	}
	o.Want("[a 1 b 2]", "HGETALL", "timed")
	o.Want("[5000000000000]", "HPEXPIRETIME", "timed", "FIELDS", "1", "b")
	o.Want("[[1-1 [a b]]]", "XCLAIM", "x", "g", "heir", "0", "1-1") // XNACK had released this entry.
}

func TestImportRefusals(t *testing.T) {
	o, file := startOurs(t), golden(t, "redis-8.8")
	twice := "REDIS0009\x00\x01k\x01v\x00\x01k\x01v\xff\x00\x00\x00\x00\x00\x00\x00\x00"
	for _, c := range []struct {
		database int64
		file     []byte
		kind     error
		want     string
	}{
		{-1, file, resp.ErrSeveralDatabases, `key "other": databases 0 and 2 both have data`},
		{-1, commands("SET a 1\nSELECT 4\nSET b 2"), resp.ErrSeveralDatabases, `file1: offset 50: command "SET": databases 0 and 4`},
		{0, file[:len(file)-1], atoll.ErrCorrupt, fmt.Sprintf("file1: offset %d: the data is truncated", len(file)-1)},
		{0, []byte(twice), atoll.ErrCorrupt, `file1: offset 17, key "k": the key occurs twice`},
		{0, commands("MULTI\nSET a 1"), atoll.ErrCorrupt, "ends inside a transaction"},
		{0, commands("SET a 1\nJSON.SET b $ 1"), atoll.ErrUnsupported, `file1: offset 27: command "JSON.SET"`},
		{0, commands("SET a 1\nLPUSH a b\nSET c 1"), atoll.ErrInvalid, `file1: offset 27: command "LPUSH": WRONGTYPE`},
		{0, commands("SET a 1\nMULTI\nLPUSH a b\nEXEC"), atoll.ErrInvalid, `command "EXEC": WRONGTYPE`},
		{0, commands("SELECT 1\nMOVE a 0"), atoll.ErrUnsupported, "from another database"},
		{9, file, atoll.ErrInvalid, "no data in database 9, only in [0 2 3]"},
		{0, commands("SWAPDB 0 1"), atoll.ErrUnsupported, "from another database"},
		{0, commands("CONFIG SET maxclients 1"), atoll.ErrUnsupported, "cannot replay"},
		{0, commands("REPLICAOF NO ONE"), atoll.ErrUnsupported, "cannot replay"},
		{0, commands("BLPOP l 0"), atoll.ErrUnsupported, "cannot replay"},
	} {
		if _, err := o.load(resp.ImportOptions{Database: c.database}, c.file); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.60q: %v, want %s", c.file, err, c.want)
		}
	}
	_, err := o.replace(t.Context(), "", "db0", func(d *db.DB) error {
		_, err := o.shelf.server.Import(t.Context(), d, theOnly, func() (string, io.Reader, error) { return "base.rdb", strings.NewReader(""), nil })
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "base.rdb: offset 0: the data is truncated") {
		t.Errorf("an empty snapshot: %v", err)
	}
}

func TestSplitDatabasesRefuseWhatWouldChange(t *testing.T) {
	o := startOurs(t)
	o.shelf.mu.Lock()
	o.shelf.split = true
	o.shelf.mu.Unlock()
	if _, err := o.load(resp.ImportOptions{}, golden(t, "redis-7.0")); !errors.Is(err, atoll.ErrUnsupported) {
		t.Errorf("a score that is no integer: %v", err)
	}
	o.Run("ZADD z 9007199254740993 m")
	o.Must("RESTORE", "copy", "0", o.Text("DUMP", "z"))
	o.Want("9007199254740993", "ZSCORE", "copy", "m")
	if _, err := o.export(); !errors.Is(err, atoll.ErrUnsupported) || !strings.Contains(err.Error(), "would round") {
		t.Errorf("a score that is no float: %v", err)
	}
	o.Run("FLUSHDB\nSET k v\nSADD k m")
	if _, err := o.export(); !errors.Is(err, atoll.ErrUnsupported) || !strings.Contains(err.Error(), "several types") {
		t.Errorf("a name with two types: %v", err)
	}
}

func TestRestore(t *testing.T) {
	o := startOurs(t)
	o.Want("OK", "RESTORE", "k", "0", resp.Sealed("ATKV\x01\x01\x00\x04\x00old"))
	set := func(members ...string) string {
		return string(rdb.AppendPayload(nil, rdb.Set, func(w *rdb.Writer) {
			w.Count(2)
			for _, m := range members {
				w.String([]byte(m))
			}
		}))
	}
	o.Want("-ERR DUMP payload version or checksum are wrong", "RESTORE", "k", "0", strings.Replace(set("a", "b"), "a", "c", 1), "REPLACE")
	o.Want("-ERR Bad data format", "RESTORE", "k", "0", set("a", "a"), "REPLACE")
	o.Want("-ERR Bad data format", "RESTORE", "k", "0", set("a"), "REPLACE")
	consumer := rdb.ConsumerValue{Name: make([]byte, 1<<20), Pending: 100} // Each pending entry stores the name.
	vast := rdb.AppendPayload(nil, rdb.Stream, func(w *rdb.Writer) {
		pending := func(yield func(rdb.Delivery) bool) {
			for i := uint64(0); i < 100 && yield(rdb.Delivery{ID: rdb.ID{Ms: i}, Consumer: consumer.Name}); i++ {
			}
		}
		w.Stream(rdb.StreamValue{Entries: func(func(rdb.ID, [][]byte) bool) {}, Groups: []rdb.GroupValue{{Consumers: []rdb.ConsumerValue{consumer}, Pending: pending}}})
	})
	o.Want("-ERR the value is out of proportion", "RESTORE", "k", "0", string(vast), "REPLACE")
	o.Want("old", "GET", "k")
	o.Want("OK", "RESTORE", "k", "0", set("a", "b"), "REPLACE")
	o.Want("[a b]", "SMEMBERS", "k")
}

// writerFunc is a function as an io.Writer.
type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestExportIsASnapshot(t *testing.T) {
	o := startOurs(t)
	o.Must("SET", "a", strings.Repeat("x", 1<<20))
	o.Run("RPUSH z before")
	var file []byte
	_, err := resp.Export(t.Context(), o.shelf.get("db0"), resp.ExportOptions{}, writerFunc(func(p []byte) (int, error) {
		o.Run("RPUSH z during\nSET new 1\nSETRANGE a 1000000 y")
		file = append(file, p...)
		return len(p), nil
	}), func() {})
	if err != nil {
		t.Fatal(err)
	}
	o.mustLoad(theOnly, file)
	o.Want("[a z]", "KEYS", "*")
	o.Want("[before]", "LRANGE", "z", "0", "-1")
	o.Want("x", "GETRANGE", "a", "1000000", "1000000")
}

func TestClosingADatabaseEndsAStalledExport(t *testing.T) {
	o := startOurs(t)
	o.Run("SET a 1")
	d, aborted, closed := o.shelf.get("db0"), make(chan struct{}), make(chan error, 1)
	_, err := resp.Export(t.Context(), d, resp.ExportOptions{}, writerFunc(func([]byte) (int, error) {
		go func() { closed <- d.Close(t.Context()) }()
		<-aborted
		return 0, io.ErrClosedPipe
	}), func() { close(aborted) })
	if !errors.Is(err, atoll.ErrClosed) || <-closed != nil {
		t.Errorf("export: %v", err)
	}
}

func TestRedisCLIFetchesASnapshot(t *testing.T) {
	want, o := rdbtest.Start(t, rdbtest.Redis(t), nil), startOurs(t)
	for _, c := range []*rdbtest.Client{want.Client, o.Client} {
		c.Must("FUNCTION", "LOAD", rdbtest.Library)
		c.Must("SET", "long", strings.Repeat("x", 1<<20))
		c.Run("SELECT 7\nSADD s a b\nPEXPIREAT s 4102444800000")
	}
	o.Must("FUNCTION", "LOAD", rdbtest.Library) // Two databases have the same library.
	path := filepath.Join(t.TempDir(), "dump.rdb")
	_, port, _ := strings.Cut(o.addr, ":")
	if out, err := exec.Command("redis-cli", "-h", "127.0.0.1", "-p", port, "--rdb", path).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	have := rdbtest.Start(t, rdbtest.Redis(t), file)
	have.Must("SELECT", "7")
	rdbtest.Same(t, want, have)
	piped, err := exec.Command("redis-cli", "-h", "127.0.0.1", "-p", want.Port, "--rdb", "-").Output()
	if err != nil {
		t.Fatal(err)
	}
	if done := o.mustLoad(resp.ImportOptions{Database: 7}, piped); done.Keys != 1 {
		t.Errorf("from a pipe: %+v", done)
	}
	o.Want("-ERR Atoll feeds no replicas", "SYNC")
}

func TestMigrate(t *testing.T) {
	target, o := rdbtest.Start(t, rdbtest.Redis(t), nil), startOurs(t)
	target.Run("SELECT 2\nSET taken theirs\nCONFIG SET requirepass secret")
	o.Run("SET a 1 EX 100000\nRPUSH b x y\nSET taken ours")
	migrate := func(want string, args ...string) {
		t.Helper()
		o.Want(want, append([]string{"MIGRATE", "127.0.0.1", target.Port, "", "2", "60000"}, args...)...)
	}
	migrate("-ERR Target instance replied with error: NOAUTH", "KEYS", "a")
	migrate("NOKEY", "KEYS", "missing")
	migrate("OK", "COPY", "AUTH", "secret", "KEYS", "b")
	migrate("-ERR Target instance replied with error: BUSYKEY", "AUTH2", "default", "secret", "KEYS", "taken", "a")
	o.Want("[b taken]", "KEYS", "*")
	migrate("OK", "REPLACE", "AUTH", "secret", "KEYS", "taken", "b")
	o.Want("0", "DBSIZE")
	target.Want("[1 ours]", "MGET", "a", "taken")
	target.Want("[x y]", "LRANGE", "b", "0", "-1")
	target.Want("1", "PERSIST", "a")

	_, port, _ := strings.Cut(o.addr, ":")
	target.Want("OK", "MIGRATE", "127.0.0.1", port, "b", "0", "60000")
	o.Want("-ERR key", "MIGRATE", "127.0.0.1", port, "b", "0", "60000", "REPLACE") // The target is the source.
	o.Want("[x y]", "LRANGE", "b", "0", "-1")
}

// The target holds MIGRATE up, so that another client changes the key for certain meanwhile.
func TestMigrateKeepsAKeyThatChanged(t *testing.T) {
	target, o := rdbtest.Start(t, rdbtest.Redis(t), nil), startOurs(t)
	o.Run("SET k old")
	target.Run("CLIENT PAUSE 120000 WRITE")
	c := dial(t, o.addr)
	c.send("MIGRATE", "127.0.0.1", target.Port, "k", "0", "120000")
	rdbtest.Eventually(t, "RESTORE waits", func() bool { return strings.Contains(target.Must("INFO", "clients"), "blocked_clients:1") })
	o.Run("SET k new")
	target.Run("CLIENT UNPAUSE")
	if reply := c.reply(false); !strings.Contains(reply, `key "k" was changed during MIGRATE`) {
		t.Error(reply)
	}
	o.Want("new", "GET", "k")
}

func TestOnlyAdministratorsMakeTheServerDial(t *testing.T) {
	target := rdbtest.Start(t, rdbtest.Redis(t), nil)
	addr, _ := start(t, resp.Options{Login: func(_ context.Context, user, _ string) (resp.User, error) { return resp.User{Name: user}, nil }})
	c := rdbtest.Dial(t, addr)
	c.Run("AUTH alice password\nSET k v")
	for _, command := range []string{"MIGRATE 127.0.0.1 %s k 0 1000", "REPLICAOF 127.0.0.1 %s", "SLAVEOF 127.0.0.1 %s"} {
		args := strings.Fields(fmt.Sprintf(command, target.Port))
		c.Want("-NOPERM", args...)
		c.Want("-ERR This Redis command is not allowed from script", append([]string{"EVAL", "return redis.call(unpack(ARGV))", "0"}, args...)...)
		c.Must("MULTI")
		c.Want("-ERR Command not allowed inside a transaction", args...)
		c.Must("DISCARD")
	}
	if stats := target.Must("INFO", "stats"); !strings.Contains(stats, "total_connections_received:1\r\n") {
		t.Errorf("the server has connected:\n%s", stats)
	}
}

// caughtUp waits until a follower has acknowledged all that the source's client has written.
func caughtUp(source *rdbtest.Server) { source.Want("1", "WAIT", "1", "100000") }

func (o *ours) awaitRole(want string) {
	o.t.Helper()
	rdbtest.Eventually(o.t, "ROLE says "+want, func() bool { return strings.Contains(o.Text("ROLE"), want) })
}

func TestReplicaOf(t *testing.T) {
	tiertest.Standard(t)
	rdbtest.Each(t, func(t *testing.T, program string) {
		source, o := rdbtest.Start(t, program, nil), startOurs(t)
		source.Fill()
		source.Run("SELECT 5\nSET elsewhere 1\nSELECT 0\nCONFIG SET requirepass secret")
		o.Run("SET replaced 1")
		o.Want("-ERR cannot follow 127.0.0.1:"+source.Port+": NOAUTH", "REPLICAOF", "127.0.0.1", source.Port)
		o.Want("[master", "ROLE")
		o.Want("OK but the source also has keys in databases 5", "REPLICAOF", "127.0.0.1", source.Port, "AUTH", "secret")
		o.Want("-READONLY", "SET", "mine", "1")
		o.awaitRole(" connected ")
		o.Want("-READONLY", "SET", "mine", "1")
		o.Want("-READONLY", "FLUSHALL")
		if info := o.Must("INFO", "replication"); !strings.Contains(info, "role:slave") || !strings.Contains(info, "master_link_status:up") {
			t.Error(info)
		}

		source.Run("INCR counter")
		caughtUp(source)
		source.Run("CLIENT KILL TYPE replica\nINCR counter\n" + changes + "\n" + withoutTimes + "\nSELECT 5\nDEL elsewhere\nSELECT 0")
		source.Run("PEXPIREAT brief 4102444800000\nPEXPIREAT list:many 4102444800000") // Redis 6 sends times as it got them.
		caughtUp(source)
		o.Want("2", "GET", "counter")
		if stats := source.Must("INFO", "stats"); !strings.Contains(stats, "sync_full:1\r\n") {
			t.Errorf("a new connection did not go on where the last had ended:\n%s", stats)
		}

		if reply := o.Text("REPLICAOF", "NO", "ONE"); reply != "OK" {
			t.Error(reply)
		}
		o.sameAs(program, source)
		o.Want("[master", "ROLE")
		o.Want("OK", "SET", "mine", "1")
	})
}

func TestFollowerTakesKeysFromOtherDatabasesByANewSnapshot(t *testing.T) {
	source, o := rdbtest.Start(t, rdbtest.Redis(t), nil, "--repl-diskless-sync", "no"), startOurs(t)
	o.Want("OK", "REPLICAOF", "127.0.0.1", source.Port, "DB", "3")
	o.awaitRole(" connected ")
	source.Run("SET k v\nMOVE k 3")
	rdbtest.Eventually(t, "the key is here", func() bool { return o.Text("GET", "k") == "v" })
}

func TestFollowerStopsAtWhatItCannotRun(t *testing.T) {
	source, o := rdbtest.Start(t, rdbtest.Redis(t), nil), startOurs(t)
	o.Want("OK", "REPLICAOF", "127.0.0.1", source.Port)
	o.awaitRole(" connected ")
	source.Run("SET k v\nEVAL redis.set_repl(redis.REPL_NONE);redis.call('del','k') 0\nLPUSH k element\nSET later 1")
	o.awaitRole(`failed: offset`)
	o.Want("0", "EXISTS", "later")
	o.Want("-READONLY", "SET", "mine", "1")
	o.Want("OK but the database may be behind its source", "REPLICAOF", "NO", "ONE")
	o.Want("OK", "SET", "mine", "1")
}

// Redis Stack writes a record for each of its modules, also if no key uses them.
func TestImportOfModuleRecords(t *testing.T) {
	const record = "\xf7\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03" + "\x02\x01" + "\x01\x07" + "\x03four" + "\x04eight..." + "\x05\x02ab" + "\x00"
	o, file := startOurs(t), []byte("REDIS0015"+record+"\xfe\x00\x00\x01k\x01v"+record+"\xff\x00\x00\x00\x00\x00\x00\x00\x00")
	if _, err := o.load(resp.ImportOptions{}, file); !errors.Is(err, resp.ErrLossy) || !strings.Contains(err.Error(), "ReJSON-RL") {
		t.Errorf("without Lossy: %v", err)
	}
	if done := o.mustLoad(resp.ImportOptions{Lossy: true}, file); done.Keys != 1 || done.ModuleRecords != 2 {
		t.Errorf("%+v", done)
	}
	o.Want("v", "GET", "k")
}
