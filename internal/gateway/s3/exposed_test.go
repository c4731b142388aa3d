package s3

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/medium/fs"
)

func TestWithdrawnACLsAreFoundAndRemoved(t *testing.T) {
	then, now := newGuarded(t), newGuarded(t)
	for _, g := range []*guarded{then, now} {
		g.rules.setBlock(&accessBlock{})
		g.putWithACL(200, "/public", aclPublic)
	}
	then.putWithACL(200, "/deleted", aclPublic)
	then.putWithACL(200, "/withdrawn", aclPublic)
	now.putWithACL(200, "/withdrawn", aclPrivate)
	var keys []string
	var inodes []uint64
	no(t, EachExposed(t.Context(), then.store.Client, now.store.Client, func(key string, ino uint64) error {
		keys, inodes = append(keys, key), append(inodes, ino)
		return then.store.SetFlags(ino, fs.Immutable) // That must not keep an object public.
	}))
	if !slices.Equal(keys, []string{"deleted", "withdrawn"}) {
		t.Errorf("%q would be exposed", keys)
	}
	no(t, MakePrivate(then.store.Client, inodes))
	for key, status := range map[string]int{"public": 200, "deleted": 403, "withdrawn": 403} {
		then.want(status, "", requestOf("", "GET", "/alice/"+key, ""))
	}
}

func TestBlockedPublicObjectsKeepOtherRules(t *testing.T) {
	const rules = `{"policy":"p","public":[{"prefix":"www/"},{"prefix":"","exact":true,"acl":true}],"block":{}}`
	got, err := BlockPublicObjects(rules)
	if want := `{"policy":"p","public":[{"prefix":"www/"}],"block":{"blockAcls":true}}`; err != nil || got != want || !MayHavePublicACLs(got) {
		t.Errorf("the rules became %s, want %s: %v", got, want, err)
	}
}
