package offsite

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

func goldenMetadata(t testing.TB) []byte { return golden(t, "metadata-1.json") }

func golden(t testing.TB, name string) []byte {
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.TrimSpace(data)
}

func TestMetadataGolden(t *testing.T) {
	asked := settings.Settings{
		Cache: settings.Writethrough, Description: "a disk", Quota: 4096, Schedule: "daily=7", Redundancy: catalog.Policy{Replicas: 3, Data: 4, Parity: 2},
	}
	asked.Limits[qos.IOPSTotal] = qos.Limit{Rate: 10, Burst: 20, Length: 3 * time.Second}
	rec := catalog.Medium{Name: "vm/disk", Kind: catalog.KindVolume, Owner: "alice"}
	if err := settings.Create(&rec, asked, map[string]string{"os": "debian"}); err != nil {
		t.Fatal(err)
	}
	settings.Attachments.Set(&rec, "what servers note is not copied")
	version := medium.Version{Number: 7, Name: "monday", Memo: "why", Used: 8192, Props: map[string]string{"group": "g1"}}
	got, err := json.Marshal(metadataOf(rec, version, ingest.Layout{Kind: catalog.KindVolume, Size: 1 << 20, Level: 5}))
	if want := goldenMetadata(t); err != nil || !bytes.Equal(got, want) {
		t.Errorf("wrote\n%s (%v), want\n%s", got, err, want)
	}
	m, err := parseMetadata(goldenMetadata(t))
	if s := m.Settings(); err != nil || s.Limits != asked.Limits || s.Cache != asked.Cache || s.Description != asked.Description {
		t.Errorf("read %+v: %v", s, err)
	}
}

func TestMetadataRefused(t *testing.T) {
	for text, want := range map[string]error{
		``: atoll.ErrCorrupt, `{"name":"a"}`: atoll.ErrCorrupt, `{"format":1,"name":"../a"}`: atoll.ErrCorrupt,
		`{"format":3,"name":["changed"]}`: atoll.ErrVersion,
	} {
		if _, err := parseMetadata([]byte(text)); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", text, err, want)
		}
	}
}

func FuzzMetadata(f *testing.F) {
	f.Add(goldenMetadata(f))
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := parseMetadata(data)
		if err != nil {
			return
		}
		rec := catalog.Medium{Name: m.Name, Kind: m.Layout.Kind}
		if settings.Create(&rec, m.Settings(), m.Properties) == nil && mediaset.Receiving(rec) {
			t.Errorf("a copy sets what only servers note: %v", rec.Props)
		}
	})
}

func TestLabelGolden(t *testing.T) {
	want := golden(t, "label-1.json")
	l := parseLabel(want)
	if got, err := json.Marshal(l); err != nil || !bytes.Equal(got, want) || l.DirOwner("vm") != "alice" {
		t.Errorf("wrote %s (%v), want %s", got, err, want)
	}
}

func FuzzLabel(f *testing.F) {
	f.Add(golden(f, "label-1.json"))
	f.Fuzz(func(t *testing.T, data []byte) {
		l := parseLabel(data)
		if l.DirOwner(catalog.ParentPath(l.Name)) != "" && catalog.ValidateName(l.Name) != nil {
			t.Errorf("accepted %+v", l)
		}
	})
}
