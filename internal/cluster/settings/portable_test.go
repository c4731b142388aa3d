package settings

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// A copy carries every setting, and a mirror every one that is not excused here.
func TestEverySettingIsPortable(t *testing.T) {
	notMirrored := []string{"redundancy", "classes", "compress", "atoll.limits", "atoll.quota", "atoll.schedule", "atoll.schedule-lock", "atoll.skip-unchanged"}
	for key, x := range samples() {
		kind := cmp.Or(x.only, catalog.KindVolume)
		var p Portable
		text, err := json.Marshal(Export(created(t, kind, x.good, nil)))
		if err := errors.Join(err, json.Unmarshal(text, &p)); err != nil {
			t.Fatal(err)
		}
		carries := func(p Portable) bool { return x.of(Of(created(t, kind, p.Settings(), p.Properties))) == x.of(x.good) }
		if !carries(p) {
			t.Errorf("a copy drops %s: %s", key, text)
		}
		if got, want := carries(p.ForMirror()), !slices.Contains(notMirrored, key); got != want {
			t.Errorf("a mirror carries %s: %v, want %v", key, got, want)
		}
	}
}

// Release 0.4.0 drops all classes of a copy that has coldSeconds without a cold class.
func TestAgeOfCompressionHasItsOwnKey(t *testing.T) {
	p := Export(catalog.Medium{Policy: catalog.Policy{Replicas: 3, Classes: catalog.Classes{Class: "ssd", ColdAfter: time.Hour, Compress: true}}})
	if p.ColdSeconds != 0 || p.Settings().Classes.ColdAfter != time.Hour || p.ForMirror().Settings().Classes.ColdAfter != 0 {
		t.Errorf("%+v", p)
	}
}
