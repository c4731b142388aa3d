package medium

import (
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func samplePart() *tablePart {
	t := &tablePart{medium: 5, serial: 9}
	for i, e := range append(codedEntries(), saltedEntries()...) {
		t.rows = append(t.rows, row{atoll.Ordinal(513 + i*i), e})
	}
	t.rows[4].Targets = []target{{700, 3}, {90_000, 16_384}}
	return t
}

func manifestWithDeltas() *manifest {
	m := keyedManifest()
	m.Deltas = []partRef{{Ref{2, 1, 70, 1, 0xaa}, 513, 700, 8}, {Ref{2, 1, 72, 3, 0xbb}, 600, 600, 9}}
	return m
}

func TestTableFormats(t *testing.T) {
	p := samplePart().encode()
	golden(t, "v5.chunk", p)
	if got, err := parseTablePart(p); err != nil || !reflect.DeepEqual(got, samplePart()) {
		t.Errorf("part: %v\n got %+v", err, got)
	}
	p = manifestWithDeltas().encode()
	golden(t, "v4.manifest", p)
	if got, err := parseManifest(p); err != nil || !reflect.DeepEqual(got, manifestWithDeltas()) {
		t.Errorf("manifest: %v\n got %+v", err, got)
	}
}

func TestCacheKeepsToItsLimit(t *testing.T) {
	c, loads := NewCache(), 0
	c.Resize(minCacheBytes)
	use := func(block atoll.BlockNo) {
		_, _ = cached(c, 1, Ref{Block: block}, func() (*remap, error) {
			loads++
			return newRemap(1, 2, []move{{Old: 16_000, Blocks: 1, Ordinal: 3}}), nil
		})
	}
	const remaps = 5000
	for block := range atoll.BlockNo(remaps) {
		use(block)
		use(0)
	}
	if c.Used() > minCacheBytes || loads != remaps || c.get(1, Ref{Block: 1}) != nil {
		t.Errorf("the cache holds %d bytes after %d loads of %d remaps", c.Used(), loads, remaps)
	}
}
