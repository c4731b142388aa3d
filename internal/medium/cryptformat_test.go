package medium

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/base/crypt"
)

func keyedManifest() *manifest {
	m := sampleManifest()
	m.Key = bytes.Repeat([]byte{0xa5}, crypt.WrappedSize)
	return m
}

func saltedEntries() []entry {
	list := codedEntries()
	list[0].Salt = 0xfedcba9876543210
	return append(list, entry{State: stateOpen, Copyset: 3, Salt: 1})
}

func TestEncryptedFormats(t *testing.T) {
	p := keyedManifest().encode()
	golden(t, "v3.manifest", p)
	if got, err := parseManifest(p); err != nil || p[4] != 3 || !reflect.DeepEqual(got, keyedManifest()) {
		t.Errorf("manifest of version %d: %v\n%+v", p[4], err, got)
	}
	p = encodeChunk(1, 1, saltedEntries())
	golden(t, "v4.chunk", p)
	if _, _, got, err := parseChunk(p); err != nil || p[4] != 4 || !reflect.DeepEqual(got, saltedEntries()) {
		t.Errorf("chunk of version %d: %v\n%+v", p[4], err, got)
	}
}

// Rewriting reports whether the files in testdata are to be regenerated.
func Rewriting() bool { return *rewrite }
