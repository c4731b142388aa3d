package migrate

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// oldCluster is a stopped cluster with the access keys of release 0.3.0.
type oldCluster struct {
	t      *testing.T
	memory *kv.Memory
	cat    *catalog.Catalog
	owners map[string]string // It has the BucketOwner that each key must get.

	mu      sync.Mutex
	backups []*catalog.Backup
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func withOldCluster(t *testing.T, level int, test func(*testing.T, *oldCluster)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), &oldCluster{t: t, memory: kv.NewMemory(kv.MemoryOptions{}), owners: map[string]string{}}
		defer c.memory.Close()
		c.cat = c.open(c.memory.Client("test"))
		defer c.cat.Close()
		_, err := c.cat.Init(ctx, catalog.Cluster{Level: level})
		must(t, err)
		for _, u := range []catalog.User{{Name: "alice"}, {Name: "bob"}, {Name: "carol", Admin: true}} {
			_, err := c.cat.CreateUser(ctx, u)
			must(t, err)
		}
		c.addBucket("early")
		for _, k := range []struct{ user, bucket, owner string }{
			{catalog.Root, "early", "alice"}, {"carol", "early" + api.BucketVersionSeparator + "1", "alice"}, {"bob", "early", "bob"},
			{"carol", "late", "carol"}, {"carol", "absent", "carol"}, {"carol", "", ""},
		} {
			made, _, err := c.cat.CreateAccessKey(ctx, catalog.AccessKey{User: k.user, Bucket: k.bucket}, nil)
			must(t, err)
			c.owners[made.ID] = k.owner
		}
		c.addBucket("late")
		test(t, c)
	})
}

func (c *oldCluster) addBucket(name string) {
	time.Sleep(time.Second)
	_, err := c.cat.CreateMedium(c.t.Context(), catalog.Medium{Name: name, Kind: catalog.KindFS, Owner: "alice", Size: 1 << 30, Created: time.Now()})
	must(c.t, err)
}

func (c *oldCluster) open(store kv.KV) *catalog.Catalog {
	cat, err := catalog.Open(c.t.Context(), store, nil)
	must(c.t, err)
	return cat
}

// start is the start of a server that reaches the catalog through store.
func (c *oldCluster) start(store kv.KV) error {
	cat := c.open(store)
	defer cat.Close()
	return Run(c.t.Context(), cat, Options{Log: slog.New(slog.DiscardHandler), Backup: func(ctx context.Context) error {
		b, err := cat.Backup(ctx)
		if err == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.backups = append(c.backups, b)
		}
		return err
	}})
}

// state returns the format level, and whether all keys have their owners.
func (c *oldCluster) state() (level int, bound bool) {
	level, err := c.cat.StoredLevel(c.t.Context())
	must(c.t, err)
	keys, err := c.cat.AccessKeys(c.t.Context())
	must(c.t, err)
	got := map[string]string{}
	for _, k := range keys {
		got[k.ID] = k.BucketOwner
	}
	return level, maps.Equal(got, c.owners)
}

func (c *oldCluster) wantMigrated() {
	c.t.Helper()
	if level, bound := c.state(); level != catalog.MinLevel || !bound {
		c.t.Fatalf("the level is %d; all keys have their owners: %v", level, bound)
	}
}

func TestMigratesOnceAfterABackup(t *testing.T) {
	withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
		if err := Check(t.Context(), c.cat); !errors.Is(err, atoll.ErrVersion) {
			t.Errorf("the check before: %v", err)
		}
		must(t, c.start(c.memory.Client("a")))
		c.wantMigrated()
		rev := c.memory.Rev()
		must(t, errors.Join(c.start(c.memory.Client("a")), Check(t.Context(), c.cat)))
		if len(c.backups) != 1 || c.memory.Rev() != rev {
			t.Fatalf("%d backups; the second start made %d writes", len(c.backups), c.memory.Rev()-rev)
		}

		// The backup is of the old cluster, so its restore is migrated again, and needs no further backup.
		restored := kv.NewMemory(kv.MemoryOptions{})
		defer restored.Close()
		must(t, catalog.Load(t.Context(), restored.Client("restore"), c.backups[0]))
		c.cat = c.open(restored.Client("test"))
		defer c.cat.Close()
		if level, bound := c.state(); level != 6 || bound {
			t.Errorf("the backup has level %d; its keys have their owners: %v", level, bound)
		}
		must(t, c.start(restored.Client("a")))
		if c.wantMigrated(); len(c.backups) != 1 {
			t.Errorf("%d backups", len(c.backups))
		}
	})
}

// dying is the store of a server that is killed at a write, before or after that takes effect.
type dying struct {
	kv.KV
	writesLeft int
	applies    bool
}

func (d *dying) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	if len(txn.Then) > 0 {
		d.writesLeft--
	}
	if d.writesLeft >= 0 {
		return d.KV.Txn(ctx, txn)
	}
	if d.applies {
		d.applies = false
		_, _ = d.KV.Txn(ctx, txn)
	}
	return kv.TxnResult{}, atoll.ErrClosed
}

func TestContinuesAfterEachWrite(t *testing.T) {
	for _, applies := range []bool{false, true} {
		writes := 0
		for killed := true; killed; writes++ {
			withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
				killed = c.start(&dying{c.memory.Client("a"), writes, applies}) != nil
				if level, bound := c.state(); level != 6 && !bound {
					t.Errorf("after %d writes the level is %d, but not all keys have their owners", writes, level)
				}
				must(t, c.start(c.memory.Client("a")))
				c.wantMigrated()
			})
		}
		if writes <= 6 {
			t.Errorf("only %d writes were tried; five keys and the level need one each", writes)
		}
	}
}

func TestNothingChangesWithoutABackup(t *testing.T) {
	withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
		rev := c.memory.Rev()
		err := Run(t.Context(), c.cat, Options{Log: slog.New(slog.DiscardHandler), Backup: func(context.Context) error { return atoll.ErrNoSpace }})
		if !errors.Is(err, atoll.ErrNoSpace) || c.memory.Rev() != rev {
			t.Errorf("%d writes: %v", c.memory.Rev()-rev, err)
		}
	})
}

// The cluster's level decides. A server of 0.5.0 knows level 8, but writes at the cluster's until that is finalized.
func TestRefusesWhileAnOlderServerRuns(t *testing.T) {
	for _, known := range []int{6, catalog.MinLevel} {
		withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
			older := c.open(c.memory.Client("older"))
			defer older.Close()
			session, err := older.OpenSession(t.Context(), catalog.Process{Host: "host2", Version: "v", Level: known})
			must(t, err)
			defer session.Close(t.Context())
			rev := c.memory.Rev()
			err = c.start(c.memory.Client("a"))
			hint := api.Hint(err)
			if !errors.Is(err, atoll.ErrVersion) || !strings.Contains(err.Error(), "host2 (v)") || !strings.Contains(hint, "stop all") || !strings.Contains(hint, "finalize") {
				t.Errorf("got %v; %s", err, hint)
			}
			if c.memory.Rev() != rev || len(c.backups) > 0 {
				t.Errorf("the refused start made %d writes and %d backups", c.memory.Rev()-rev, len(c.backups))
			}

			c.memory.Cut("older", true) // A server that stops without a quorum leaves its session behind.
			must(t, c.start(c.memory.Client("a")))
			c.wantMigrated()
		})
	}
}

func TestRefusesAnOlderServerThatStartsMeanwhile(t *testing.T) {
	withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
		var session *catalog.Session
		err := Run(t.Context(), c.cat, Options{Log: slog.New(slog.DiscardHandler), Backup: func(ctx context.Context) (err error) {
			session, err = c.cat.OpenSession(ctx, catalog.Process{Host: "host2", Level: 6})
			return err
		}})
		if level, _ := c.state(); !errors.Is(err, atoll.ErrVersion) || level != 6 {
			t.Errorf("the level is %d: %v", level, err)
		}
		must(t, session.Close(t.Context()))
	})
}

// A server that is overtaken does not take the session of the faster one for an older server's.
func TestServersStartTogether(t *testing.T) {
	withOldCluster(t, 6, func(t *testing.T, c *oldCluster) {
		var session *catalog.Session
		slow := &overtaken{KV: c.memory.Client("slow"), by: sync.OnceFunc(func() {
			must(t, c.start(c.memory.Client("fast")))
			var err error
			session, err = c.cat.OpenSession(t.Context(), catalog.Process{Host: "fast", Level: catalog.Level})
			must(t, err)
		})}
		must(t, c.start(slow))
		c.wantMigrated()
		must(t, session.Close(t.Context()))
	})
}

// overtaken is a store that calls by before each write of an access key.
type overtaken struct {
	kv.KV
	by func()
}

func (o *overtaken) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	if len(txn.Then) > 0 && bytes.Contains(txn.Then[0].Value, []byte("bucketOwner")) {
		o.by()
	}
	return o.KV.Txn(ctx, txn)
}
