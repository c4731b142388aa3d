package catalog

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func newCatalog(t *testing.T) *Catalog {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	c := openCatalog(t, store.Client("test"))
	t.Cleanup(func() { c.Close() })
	must(c.Init(t.Context(), Cluster{Name: "test", Level: Level}))(t)
	return c
}

func TestMirrorFollowsAReusedKeyID(t *testing.T) {
	c := newCatalog(t)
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
