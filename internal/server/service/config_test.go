package service

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
)

func TestOverridesOfSettings(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	cluster := &clusterService{cat: newCatalog(t), settings: func() []*atollv1.Setting {
		return []*atollv1.Setting{{Key: "repair-after", Value: "the server's"}}
	}}
	set := func(name, value string) (*atollv1.SetConfigResponse, error) {
		return cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: name, Value: value})
	}
	wantSettings := func(who api.Caller, want ...string) {
		t.Helper()
		out, err := cluster.GetConfig(api.WithCaller(ctx, who), &atollv1.GetConfigRequest{})
		var got []string
		for _, s := range out.GetSettings() {
			got = append(got, s.Value)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
	ok(set("repair-after", "5m"))
	managetest.Fails(t, atoll.ErrInvalid, "want at least 1s")(set("repair-after", "0s"))
	managetest.Fails(t, atoll.ErrInvalid, "change while servers run")(set("memory", "1G"))
	managetest.Fails(t, atoll.ErrInvalid, "want an http:// or https:// URL")(set("webhook", "ftp://127.0.0.1/secret"))
	wantSettings(api.Caller{}, "5m")

	ok(set("repair-after", ""))
	ok(set("webhook", "http://127.0.0.1/secret"))
	wantSettings(api.Caller{Root: true}, "the server's", "http://127.0.0.1/***")
	wantSettings(api.Caller{Name: "alice"}, "the server's", "***")
}

func TestCapOnLocksRisesOnlyAtAServer(t *testing.T) {
	notes := 0
	cluster := &clusterService{cat: newCatalog(t), note: func(context.Context, catalog.Event) { notes++ }}
	for _, c := range []struct {
		value, from string
		want        error
		after       time.Duration
	}{
		{"2h", "", nil, 2 * time.Hour},
		{"1h", "", nil, time.Hour},
		{"3h", "", atoll.ErrDenied, time.Hour},
		{"", "", atoll.ErrDenied, time.Hour},
		{"3h", api.LocalAddress, nil, 3 * time.Hour},
	} {
		_, err := cluster.SetConfig(api.WithOrigin(t.Context(), api.Origin{Address: c.from}), &atollv1.SetConfigRequest{Name: "max-lock", Value: c.value})
		if got := cluster.cat.State().Overrides.MaxLock; !errors.Is(err, c.want) || got != c.after {
			t.Errorf("%+v: got %v, and the cap is %v", c, err, got)
		}
	}
	if notes != 1 {
		t.Errorf("%d events, want one for the rise", notes)
	}
}
