package settings

import (
	"errors"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
)

// sample states, apart from the declarations, how a setting has to behave and how it is stored.
type sample struct {
	byDefault, good, bad Settings // Each has only this setting. bad is zero if all values are valid.
	stored               string   // stored is the form of good in Props.
	only                 catalog.MediumKind
	inherited            bool
	mutable              mutability
}

func samples() map[string]sample {
	return map[string]sample{
		"cache": {byDefault: Settings{Cache: Writeback}, good: Settings{Cache: Writethrough}, bad: Settings{Cache: "none"},
			stored: "writethrough", inherited: true, mutable: atCreation},
		"description": {good: Settings{Description: "mail"}, stored: "mail", mutable: anytime},
		"keyspace": {byDefault: Settings{Keyspace: Unified}, good: Settings{Keyspace: Split}, bad: Settings{Keyspace: "both"},
			stored: "split", only: catalog.KindDB, inherited: true, mutable: never},
		"redundancy": {byDefault: Settings{Redundancy: catalog.Policy{Replicas: 3}}, good: Settings{Redundancy: catalog.Policy{Replicas: 3, Data: 4, Parity: 2}},
			bad: Settings{Redundancy: catalog.Policy{Replicas: 6}}, inherited: true, mutable: anytime},
		"classes": {good: Settings{Classes: catalog.Classes{Class: "ssd", ColdClass: "hdd", ColdAfter: time.Hour}},
			bad: Settings{Classes: catalog.Classes{Class: "ssd", ColdClass: "ssd"}}, inherited: true, mutable: anytime},
		"compress": {good: Settings{Compress: true}, inherited: true, mutable: anytime},
		"atoll.limits": {good: Settings{Limits: qos.Limits{qos.IOPSTotal: {Rate: 100, Burst: 200, Length: 3 * time.Second}}},
			bad: Settings{Limits: qos.Limits{qos.IOPSTotal: {Rate: -1}}}, stored: `{"iops_total":{"rate":100,"burst":200,"length":3}}`, mutable: anytime},
		"atoll.quota":          {good: Settings{Quota: 1 << 20}, bad: Settings{Quota: -1}, stored: "1048576", mutable: anytime},
		"atoll.schedule":       {good: Settings{Schedule: "daily=7"}, bad: Settings{Schedule: "dayly=7"}, stored: "daily=7", mutable: anytime},
		"atoll.min-replicas":   {good: Settings{MinReplicas: 2}, bad: Settings{MinReplicas: 4}, stored: "2", inherited: true, mutable: anytime},
		"atoll.schedule-lock":  {good: Settings{ScheduleLock: time.Hour}, bad: Settings{ScheduleLock: -time.Hour}, stored: "1h0m0s", mutable: anytime},
		"atoll.skip-unchanged": {good: Settings{SkipUnchanged: true}, stored: "true", mutable: anytime},
		"atoll.exclusive":      {good: Settings{Exclusive: true}, stored: "true", only: catalog.KindVolume, inherited: true, mutable: anytime},
		"atoll.bucket": {good: Settings{Bucket: "true"}, bad: Settings{Bucket: "yes"},
			stored: "true", only: catalog.KindFS, inherited: true, mutable: anytime},
	}
}

// field returns the index of the one field that the sample is about.
func (x sample) field() int {
	v := reflect.ValueOf(x.good)
	for i := range v.NumField() {
		if !v.Field(i).IsZero() {
			return i
		}
	}
	return -1
}

func (x sample) of(s Settings) any { return reflect.ValueOf(s).Field(x.field()).Interface() }

// to returns an edit that changes the sample's setting to what s has.
func (x sample) to(s Settings) func(*Settings) {
	return func(in *Settings) { reflect.ValueOf(in).Elem().Field(x.field()).Set(reflect.ValueOf(x.of(s))) }
}

func created(t *testing.T, kind catalog.MediumKind, s Settings, props map[string]string) catalog.Medium {
	t.Helper()
	m := catalog.Medium{Name: "m", Kind: kind}
	if err := Create(&m, s, props); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestEveryFieldIsDeclared(t *testing.T) {
	all, keys := samples(), map[int]string{}
	for _, d := range declarations() {
		key := d.declared().key
		x, ok := all[key]
		if !ok || keys[x.field()] != "" {
			t.Fatalf("setting %q needs a sample, and a field of its own", key)
		}
		keys[x.field()] = key
	}
	for i, typ := 0, reflect.TypeFor[Settings](); i < typ.NumField(); i++ {
		if keys[i] == "" {
			t.Errorf("Settings.%s has no declaration", typ.Field(i).Name)
		}
	}
}

func TestEverySettingOfEveryKind(t *testing.T) {
	for key, x := range samples() {
		for _, kind := range []catalog.MediumKind{catalog.KindVolume, catalog.KindFS, catalog.KindDB} {
			t.Run(key+"/"+string(kind), func(t *testing.T) {
				if x.only == "" || x.only == kind {
					x.checkCreate(t, key, kind)
					x.checkClone(t, kind)
					x.checkChange(t, kind)
					return
				}
				own := map[string]string{key: "a user's own"}
				if strings.HasPrefix(key, reserved) {
					own = nil
				}
				m := created(t, kind, Settings{}, own)
				if x.of(Of(m)) != x.of(Settings{}) || Properties(m)[key] != own[key] {
					t.Errorf("a property of its name: %+v, %v", Of(m), m.Props)
				}
				if a, b := Create(&m, x.good, nil), Change(&m, x.to(x.good)); !errors.Is(a, atoll.ErrInvalid) || !errors.Is(b, atoll.ErrInvalid) {
					t.Errorf("for a kind without it: %v, %v", a, b)
				}
			})
		}
	}
}

func (x sample) checkCreate(t *testing.T, key string, kind catalog.MediumKind) {
	plain := created(t, kind, Settings{}, nil)
	if x.of(Of(plain)) != x.of(x.byDefault) || !maps.Equal(plain.Props, map[string]string{"cache": "writeback"}) {
		t.Errorf("by default: %v, stored as %v", x.of(Of(plain)), plain.Props)
	}
	if m := created(t, kind, x.good, nil); x.of(Of(m)) != x.of(x.good) || m.Props[key] != x.stored {
		t.Errorf("chosen: %v, stored as %v", x.of(Of(m)), m.Props)
	}
	if x.bad == (Settings{}) {
		return
	}
	m, clone := catalog.Medium{Kind: kind}, catalog.Medium{Kind: kind}
	for _, err := range []error{Create(&m, x.bad, nil), Clone(&clone, plain, x.bad, nil), Change(&plain, x.to(x.bad))} {
		if !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("a bad value: %v", err)
		}
	}
	if m.Props != nil || clone.Props != nil || x.of(Of(plain)) != x.of(x.byDefault) {
		t.Errorf("refusals changed records: %v, %v, %v", m.Props, clone.Props, plain.Props)
	}
}

func (x sample) checkClone(t *testing.T, kind catalog.MediumKind) {
	want, m := x.byDefault, catalog.Medium{Kind: kind}
	if x.inherited {
		want = x.good
	}
	if err := Clone(&m, created(t, kind, x.good, nil), Settings{}, nil); err != nil || x.of(Of(m)) != x.of(want) {
		t.Errorf("a clone has %v, want %v: %v", x.of(Of(m)), x.of(want), err)
	}
	m = catalog.Medium{Kind: kind}
	err := Clone(&m, created(t, kind, Settings{}, nil), x.good, nil)
	if chosen := x.of(Of(m)) == x.of(x.good); chosen != (x.mutable != never) || chosen != (err == nil) {
		t.Errorf("a clone that asks for another has %v: %v", x.of(Of(m)), err)
	}
}

func (x sample) checkChange(t *testing.T, kind catalog.MediumKind) {
	m := created(t, kind, Settings{}, nil)
	m.Props["atoll.later"] = "of a later release"
	before := m.Props
	err := Change(&m, x.to(x.good))
	if changed := x.of(Of(m)) == x.of(x.good); changed != (x.mutable == anytime) || changed != (err == nil) {
		t.Errorf("after a change it is %v: %v", x.of(Of(m)), err)
	}
	err = Change(&m, x.to(Settings{}))
	if x.good.Bucket != "" {
		WasBucket.Set(&m, "")
	}
	if err != nil || x.of(Of(m)) != x.of(x.byDefault) || !maps.Equal(m.Props, before) || len(before) != 2 {
		t.Errorf("back at the default it is %v in %v: %v", x.of(Of(m)), m.Props, err)
	}
}

func TestProperties(t *testing.T) {
	own := map[string]string{"team": "mail", "redundancy": "mine", "keyspace": "split"}
	m := created(t, catalog.KindDB, Settings{Quota: 1}, own)
	Staging.Set(&m, "x")
	if err := ChangeProperties(&m, map[string]string{"description": "d", "keyspace": "split", "absent": ""}); err != nil {
		t.Fatal(err)
	}
	if s := Of(m); !maps.Equal(Properties(m), own) || s.Description != "d" || s.Keyspace != Split || Staging.Of(m) != "x" {
		t.Errorf("shown as %v and %+v", Properties(m), s)
	}
	for _, key := range []string{"cache", "keyspace", "atoll.quota", "atoll.undeclared", string(Staging), "", strings.Repeat("k", maxPropKey+1)} {
		if err := ChangeProperties(&m, map[string]string{key: "unified", "team": ""}); !errors.Is(err, atoll.ErrInvalid) || m.Props["team"] == "" {
			t.Errorf("property %.20q: %v", key, err)
		}
	}
	if err := ChangeProperties(&m, map[string]string{"long": strings.Repeat("v", maxPropBytes)}); !errors.Is(err, atoll.ErrTooLarge) {
		t.Errorf("too much: %v", err)
	}
	clone := catalog.Medium{Kind: m.Kind}
	if err := Clone(&clone, m, Settings{}, nil); err != nil || !maps.Equal(clone.Props, map[string]string{"cache": "writeback", "keyspace": "split"}) {
		t.Errorf("a clone has %v: %v", clone.Props, err)
	}
}

func TestUndeclaredStateFails(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("it was stored")
		}
	}()
	State(reserved+"undeclared").Set(&catalog.Medium{}, "x")
}

func TestFormerCodeIsNoted(t *testing.T) {
	m := created(t, catalog.KindVolume, Settings{Redundancy: catalog.Policy{Replicas: 3, Data: 4, Parity: 2, Segment: 1024}}, nil)
	err := Change(&m, func(s *Settings) { s.Redundancy = catalog.Policy{Replicas: 2} })
	if err != nil || m.Policy != (catalog.Policy{Replicas: 2, Segment: 1024}) || !reflect.DeepEqual(m.FormerCodes, []catalog.Code{{Data: 4, Parity: 2}}) {
		t.Errorf("%+v, formerly %v: %v", m.Policy, m.FormerCodes, err)
	}
}

// A clone whose record lacks the keyspace can be given that of its ancestors, and no other.
func TestRepairKeyspace(t *testing.T) {
	for stored, wantErr := range map[string]error{"split": nil, "": atoll.ErrInvalid} {
		clone := catalog.Medium{Kind: catalog.KindDB, Parent: &catalog.Parent{}}
		ancestors := []catalog.Medium{clone, {Kind: catalog.KindDB, Props: map[string]string{"keyspace": stored}}}
		err := RepairKeyspace(&clone, func(atoll.MediumID) (m catalog.Medium, _ error) {
			m, ancestors = ancestors[0], ancestors[1:]
			return m, nil
		})
		if err == nil {
			err = ChangeProperties(&clone, map[string]string{"keyspace": "split"})
		}
		if !errors.Is(err, wantErr) || clone.Props["keyspace"] != stored {
			t.Errorf("below %q: %v, %v", stored, clone.Props, err)
		}
	}
}
