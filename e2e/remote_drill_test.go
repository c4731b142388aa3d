package e2e_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	iofs "io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// drillMedia are the media of the drill, one of each kind.
var drillMedia = []string{"vm/disk", "photos", "db0"}

// All three kinds are copied to a real S3 server by schedule while clients write, a primary dies in the middle of a
// copy, the cluster is deleted, and a new one restores everything.
func TestRemoteDrill(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	s3 := s3test.Start(t)
	config, secrets := s3.Config(t), tempDir(t)
	key, login := filepath.Join(secrets, "key"), filepath.Join(secrets, "s3.env")
	writeLogin(t, login, s3.AccessKey, s3.SecretKey)
	add := []string{"remote", "add", "vault", config.Address, "--region", s3.Region, "--key-file", key}

	endpoint := fmt.Sprint("127.0.0.1:", freePorts(t, 1)) // The S3 clients know only this address.
	old := startServer(t, "--redis", fmt.Sprint("127.0.0.1:", freePorts(t, 1)), "--s3", endpoint)
	gateway := (&cluster{t: t, all: []*server{old}}).join("gateway")
	old.atoll("remote", "keygen", key)
	drillRefusals(old, s3, add, secrets)
	old.atoll(append(add, "--credentials-file", login)...)

	old.create("vm/disk", "32M", "--owner", plainUser, "--cache", "writethrough", "--replicas", "2", "--description", remoteMarker)
	old.atoll("volume", "limits", "vm/disk", "--iops", "5000:6000:2")
	old.atoll("volume", "meta", "set", "vm/disk", "os", "debian")
	old.atoll("fs", "create", "photos")
	old.atoll("quota", "photos", "1G")
	old.atoll("db", "create", "db0", "--split")
	disk := dial(t, gateway.uri("vm/disk")) // While this connection is open, the gateway is the primary.
	if err := disk.WriteAt(context.Background(), markedData(1, 16<<20), 8<<20, true); err != nil {
		t.Fatal(err)
	}
	stopLoad := startDrillLoad(old)
	defer stopLoad()

	// At this rate the volume's first copy takes minutes.
	old.atoll("remote", "limit", "vault", "64K")
	old.atoll("schedule", "vm/disk", longRule(0))
	old.atoll("remote", "schedule", "vault", "vm/disk", "--keep", "every=1m:10")
	eventually(t, "data of the first copy have arrived", func() bool { size, _ := storeContents(t, config, ""); return size > 256<<10 })
	if copies := old.copies("vault"); len(copies) > 0 {
		t.Fatalf("an unfinished copy is listed: %+v", copies)
	}
	gateway.kill()
	old.atoll("remote", "limit", "vault", "none")
	for _, name := range drillMedia[1:] {
		old.atoll("schedule", name, longRule(0))
		old.atoll("remote", "schedule", "vault", name)
	}
	awaitCopies(old, 1)

	// This copies one more version of all three at one instant. The schedules' next versions follow.
	old.atoll(append([]string{"remote", "copy", "vault"}, drillMedia...)...)
	grouped := drillContents(old, "@2")
	for _, name := range drillMedia {
		old.atoll("schedule", name, longRule(1))
	}
	awaitCopies(old, 3)
	stopLoad()
	newest, settings := drillContents(old, "@3"), drillSettings(old)
	if copies := old.copies("vault", "vm/disk"); copies[len(copies)-1].SentBytes > 8<<20 {
		t.Errorf("the last copy is not incremental: %+v", copies)
	}
	apps := startDrillApps(old, endpoint, config, key)
	old.mentions("intact", "remote", "verify", "vault", "--read")

	shown := old.atoll("remote", "ls", "-o", "json") + old.atoll("events", "-o", "jsonl") + old.atoll("task", "ls", "--all", "-o", "json")
	old.stop()
	for _, secret := range []string{s3.SecretKey, "AGE-SECRET-KEY-1" + keyPart(t, key)} {
		if _, _, onDisk := storedFiles(t, old.data, secret); onDisk || strings.Contains(shown+old.log.String()+gateway.log.String(), secret) {
			t.Errorf("a secret is in the output, or on a disk (%v)", onDisk)
		}
	}
	for _, text := range []string{remoteMarker, "vm/disk", keyPart(t, key)} {
		if _, found := storeContents(t, config, text); found {
			t.Errorf("the store shows %q", text)
		}
	}
	if err := os.RemoveAll(old.data); err != nil {
		t.Fatal(err)
	}

	// The new cluster has the address, the key, and the credentials in its environment.
	fresh := newServer(t, "--redis", fmt.Sprint("127.0.0.1:", freePorts(t, 1)), "--s3", endpoint)
	fresh.env = append(fresh.env, "AWS_ACCESS_KEY_ID="+s3.AccessKey, "AWS_SECRET_ACCESS_KEY="+s3.SecretKey)
	fresh.start()
	fresh.atoll(append(add, "--read-only")...)
	fresh.atoll("remote", "restore", "vault", "--all", "--live")
	fresh.atoll("cluster", "resume", "--yes")
	apps.verify(fresh)
	if got := drillContents(fresh, ""); !slices.Equal(got, newest) {
		t.Errorf("restored\n%q, want\n%q", got, newest)
	}
	if got := drillSettings(fresh); !reflect.DeepEqual(got, settings) {
		t.Errorf("restored settings\n%v, want\n%v", got, settings)
	}
	fresh.refuses(5, "read-only", "remote", "copy", "vault", "db0")
	for _, name := range drillMedia {
		fresh.atoll("rm", name, "--now", "--yes")
	}
	fresh.atoll("remote", "restore", "vault", "vm/disk@2", "photos@2", "db0@2")
	if got := drillContents(fresh, ""); !slices.Equal(got, grouped) {
		t.Errorf("restored version 2\n%q, want\n%q", got, grouped)
	}
	fresh.atoll("verify", "vm/disk", "photos", "db0")
}

func writeLogin(t *testing.T, path, access, secret string) {
	t.Helper()
	if err := os.WriteFile(path, fmt.Appendf(nil, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", access, secret), 0o600); err != nil {
		t.Fatal(err)
	}
}

// keyPart returns the secret part of a key file.
func keyPart(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	_, secret, found := strings.Cut(strings.TrimSpace(string(text)), "AGE-SECRET-KEY-1")
	if err != nil || !found {
		t.Fatalf("no key in %s: %v", path, err)
	}
	return secret
}

// drillRefusals adds the remote with each of its parts wrong.
func drillRefusals(s *server, s3 *s3test.Server, add []string, secrets string) {
	wrong := filepath.Join(secrets, "wrong.env")
	writeLogin(s.t, wrong, s3.AccessKey, "wrong-hunter2")
	if said := s.refuses(5, "check the credentials", append(add, "--credentials-file", wrong)...); strings.Contains(said, "hunter2") {
		s.t.Errorf("the error has the secret: %s", said)
	}
	if r := s.try(add...); r.code == 0 || !strings.Contains(r.err, "--credentials-file") {
		s.t.Errorf("without credentials: %+v", r)
	}
	at := func(address string) []string {
		return append(slices.Replace(slices.Clone(add), 3, 4, address), "--credentials-file", filepath.Join(secrets, "s3.env"))
	}
	s.refuses(2, "bucket", at(s3.Endpoint+"/no-such-bucket")...)
	s.refuses(7, "reach the store", at(fmt.Sprintf("http://127.0.0.1:%d/bucket", freePorts(s.t, 1)))...)
}

// storeContents returns how many bytes a store holds, and whether a name or an object has the text.
func storeContents(t *testing.T, config objstore.Config, text string) (size int64, found bool) {
	t.Helper()
	ctx := context.Background()
	store, err := objstore.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var objects []objstore.Object
	if err := store.List(ctx, "", "", func(o objstore.Object) bool { objects = append(objects, o); return true }); err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		if size += o.Size; text != "" {
			data := make([]byte, o.Size)
			if _, _, err := store.Get(ctx, o.Name, 0, data); err != nil {
				t.Fatal(err)
			}
			found = found || strings.Contains(o.Name, text) || bytes.Contains(data, []byte(text))
		}
	}
	return size, found
}

// awaitCopies waits until every medium's last good copy is of a version, and no task runs.
func awaitCopies(s *server, version int) {
	s.t.Helper()
	for _, name := range drillMedia {
		eventually(s.t, fmt.Sprintf("version %d of %s is copied", version, name), func() bool { return s.copyState("vault", name).Version == version })
	}
	eventually(s.t, "the tasks have ended", func() bool { return !strings.Contains(s.atoll("task", "ls"), "running") })
}

func (s *server) goClient() *atoll.Client {
	s.t.Helper()
	c, err := atoll.Dial(context.Background(), atoll.Options{Server: s.socket()})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

// startDrillLoad writes to the three media until it is stopped. It has written to each when it
// returns. Its pace keeps the test cheap.
func startDrillLoad(s *server) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	files := s.goClient().Files(context.Background(), "photos")
	db := redis.NewClient(&redis.Options{Addr: s.redisAddr(), ReadTimeout: patience})
	uri := s.uri("vm/disk")
	var disk *nbd.Client
	writers := []func(i int) error{
		func(i int) (err error) {
			if disk == nil || disk.Ended() {
				if disk, err = nbd.Dial(ctx, uri, nbd.DialOptions{}); err != nil {
					return err
				}
			}
			return disk.WriteAt(ctx, markedData(byte(i), 4096), int64(i*37%1024)*4096, false)
		},
		func(i int) error {
			return files.WriteFile(fmt.Sprint("file-", i%100), markedData(byte(i), 1000+i%9000), 0o644)
		},
		func(i int) error { return db.Set(ctx, fmt.Sprint("key-", i%500), fmt.Sprint(remoteMarker, i), 0).Err() },
	}
	var running sync.WaitGroup
	for _, write := range writers {
		if err := write(0); err != nil {
			s.t.Fatal(err)
		}
		running.Go(func() {
			for i := 1; ctx.Err() == nil; i++ {
				_ = write(i) // A write may fail while the primary changes.
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		running.Wait()
		db.Close()
		if disk != nil {
			disk.Close()
		}
	})
}

// drillContents sums up what the three media hold at "" or "@VERSION".
func drillContents(s *server, at string) []string {
	t, ctx := s.t, context.Background()
	t.Helper()
	tree, files, count := s.goClient().Files(ctx, "photos"+at), sha256.New(), 0
	err := iofs.WalkDir(tree, ".", func(path string, d iofs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		data, err := tree.ReadFile(path)
		fmt.Fprintln(files, path, info.Mode(), info.ModTime().UnixNano(), sha256.Sum256(data))
		count++
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	pool := redis.NewClient(&redis.Options{Addr: s.redisAddr(), ReadTimeout: patience})
	defer pool.Close()
	db := pool.Conn()
	defer db.Close()
	if err := db.Do(ctx, "SELECT", "db0"+at).Err(); err != nil {
		t.Fatal(err)
	}
	keys, err := db.Keys(ctx, "*").Result()
	if err != nil || len(keys) == 0 || count == 0 {
		t.Fatalf("%d files, %d keys: %v", count, len(keys), err)
	}
	slices.Sort(keys)
	values, err := db.MGet(ctx, keys...).Result()
	if err != nil {
		t.Fatal(err)
	}
	return []string{
		s.volumeSum("vm/disk" + at),
		fmt.Sprintf("%d files, %x", count, files.Sum(nil)),
		fmt.Sprintf("%d keys, %x", len(keys), sha256.Sum256(fmt.Append(nil, keys, values))),
	}
}

type mediumSettings struct {
	Kind, Owner, Redundancy, Cache, Description, Schedule string
	SizeBytes, QuotaBytes                                 int64
	Properties                                            map[string]string
	Limits                                                map[string]map[string]int64
}

func drillSettings(s *server) []mediumSettings {
	s.t.Helper()
	all := make([]mediumSettings, len(drillMedia))
	for i, name := range drillMedia {
		s.ask(&all[i], "info", name)
	}
	return all
}
