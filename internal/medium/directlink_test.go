package medium

import (
	"errors"
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
)

func sampleLink() *directLink {
	return &directLink{
		seg:    atoll.SegmentID{Medium: 0x1122334455667788, Ordinal: 77, Copyset: 6},
		entry:  entry{State: stateLive, Lane: catalog.Shards, Code: catalog.Code{Data: 4, Parity: 2}, Copyset: 6, Length: 4100, Size: 4100, Salt: 1<<63 + 5},
		record: segment.Record{Kind: FirstKind, Blocks: 3, Key: 1 << 40, Aux: 9},
		block:  4097, sums: []uint32{1, 1 << 31, 3},
	}
}

func TestLinkFormat(t *testing.T) {
	p := sampleLink().encode()
	golden(t, "v1.link", p)
	if got, err := parseLink(p); err != nil || !reflect.DeepEqual(got, sampleLink()) {
		t.Errorf("%+v, %v", got, err)
	}
	for name, spoil := range map[string]func(*directLink){
		"beyond the segment": func(l *directLink) { l.block++ },
		"too few checksums":  func(l *directLink) { l.sums = l.sums[1:] },
		"no code":            func(l *directLink) { l.entry.Code = catalog.Code{} },
		"no data shards":     func(l *directLink) { l.entry.Code.Data = 0 },
		"a manifest":         func(l *directLink) { l.record.Kind = kindManifest },
	} {
		l := sampleLink()
		spoil(l)
		if _, err := parseLink(l.encode()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzLink(f *testing.F) {
	p := sampleLink().encode()
	f.Add(p[:frameLength(p)])
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < linkFixed {
			return
		}
		l, err := parseLink(finish(append([]byte(nil), p...)))
		if err != nil {
			return
		}
		if again, err := parseLink(l.encode()); err != nil || !reflect.DeepEqual(again, l) {
			t.Errorf("%+v became %+v, %v", l, again, err)
		}
	})
}
