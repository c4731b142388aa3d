package catalog

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func catalogAtLevel(t *testing.T, level int) *Catalog {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	c := openCatalog(t, store.Client("test"))
	t.Cleanup(func() { c.Close() })
	must(c.Init(t.Context(), Cluster{Name: "test", Level: level}))(t)
	return c
}

func TestForeignKeysWaitForFinalization(t *testing.T) {
	c := catalogAtLevel(t, LevelForeignKeys-1)
	_, err := c.AddForeignKey(t.Context(), AccessKey{ID: "shop", User: Root}, "a secret", nil)
	wantErr(t, err, atoll.ErrUnsupported)
	restore := must(c.ImportKeys(t.Context(), nil))(t)
	wantErr(t, restore.Add(t.Context(), CarriedKey{ID: "shop", Secret: "a secret", User: Root}, User{Name: Root}), atoll.ErrUnsupported)
}

func TestMirrorFollowsAReusedKeyID(t *testing.T) {
	c := catalogAtLevel(t, Level)
	bring := func(mirror, secret string, created int64) error {
		k := CarriedKey{ID: "shop", Secret: secret, User: "alice", Created: time.Unix(created, 0)}
		return must(c.ImportKeys(t.Context(), nil))(t).AddStandby(t.Context(), k, mirror)
	}
	wantErr(t, bring("m", "revoked secret", 1), nil)
	wantErr(t, bring("m", "current secret", 2), nil)
	wantErr(t, bring("other", "another cluster's", 3), atoll.ErrInvalid)
	k := must(c.AccessKeys(t.Context()))(t)[0]
	if string(k.Stored) != "current secret" || len(k.Mirrors) != 1 {
		t.Errorf("the key has %q from %q", k.Stored, k.Mirrors)
	}
}
