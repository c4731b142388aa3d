package service

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
	"github.com/atollstore/atoll/internal/primary/route"
)

func TestDefinitionOfARemoteIsChecked(t *testing.T) {
	const secret = "AGE-SECRET-KEY-1ABC"
	for text, m := range map[string]*atollv1.Remote{
		"a store needs a key":            {Address: "/vault"},
		"not both":                       {Address: "/vault", KeyFile: "/key", Unencrypted: true},
		"its files need absolute paths":  {Address: "/vault", KeyFile: "/" + secret},
		"a directory has no credentials": {Address: "/vault", Unencrypted: true, Region: "north"},
		"must not contain a login":       {Address: "atoll://root:" + secret + "@127.0.0.1"},
		"a cluster takes no key":         {Address: "atoll://127.0.0.1", ReadOnly: true},
		"or 0 for no limit":              {Address: "/vault", Unencrypted: true, Rate: 1},
	} {
		m.Name = "vault"
		if _, err := remoteRecord(m); !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), secret) {
			t.Errorf("got %v, want %q without the secret", err, text)
		}
	}
}

func TestRemoteWithARuleIsRemovedOnlyByForce(t *testing.T) {
	ctx, cat, ok, dir := t.Context(), newCatalog(t), succeeds(t), t.TempDir()
	router := route.New(route.Options{Catalog: cat})
	defer router.Close()
	remotes := &remoteService{cat: cat, router: router}
	add := func(name string) (*atollv1.Remote, error) {
		return remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: name, Address: dir, Unencrypted: true}})
	}
	setRule := func(name string) (*atollv1.SetRemoteRuleResponse, error) {
		return remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{Name: name, Remote: "vault", All: true, Keep: "daily=7"})
	}
	if m, err := add("vault"); err != nil || m.Store != "created" {
		t.Fatalf("added %v: %v", m, err)
	}
	managetest.Fails(t, atoll.ErrExist, "has that address")(add("twin"))
	ok(setRule("nightly"))
	managetest.Fails(t, atoll.ErrExist, "for the same media and remote")(setRule("twin"))
	managetest.Fails(t, atoll.ErrBusy, `rule "nightly" uses remote`)(remotes.RemoveRemote(ctx, &atollv1.RemoveRemoteRequest{Name: "vault"}))

	ok(remotes.RemoveRemote(ctx, &atollv1.RemoveRemoteRequest{Name: "vault", Force: true}))
	if list, err := remotes.ListRemoteRules(ctx, &atollv1.ListRemoteRulesRequest{}); err != nil || len(list.Rules) != 0 {
		t.Errorf("left %v: %v", list, err)
	}
	if m, err := add("again"); err != nil || m.Store != "found" {
		t.Errorf("the store has not outlasted its remote: %v, %v", m, err)
	}
}
