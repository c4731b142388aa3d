package mimei

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"os"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// goldenStream is an export as version 1 writes it.
func goldenStream(t testing.TB) []byte {
	t.Helper()
	key := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{7}, ed25519.SeedSize))
	sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
	head := &heading{
		Format: 1, Cluster: "c", Author: digest(sum[:]), App: "app", Ext: "ext", Mark: "mark", Type: 2, Created: time.Unix(1e9, 0).UTC(),
		Ver: "3", ID: "id3", Memo: "memo", Base: "1", BaseID: "id1", Refs: map[string]int{"a": 2},
	}
	head.Mid = midOf(head.Author, head.App, head.Ext, head.Mark)
	var out []byte
	var err error
	for _, i := range []*item{
		{Op: opHead, Head: head},
		{Op: opMac, Path: "macid", Size: 4}, {Op: opData, data: []byte("data")},
		{Op: opKey, Kind: db.Hash, Name: []byte("h"), Expire: 5, data: packed([][]byte{[]byte("f"), []byte("\x01v")})},
		{Op: opDel, Kind: db.String, Name: []byte("s")},
	} {
		if out, err = appendItem(out, i); err != nil {
			t.Fatal(err)
		}
	}
	s := items{sum: sha256.New()}
	s.sum.Write(out)
	if out, err = appendItem(out, &item{Op: opEnd, Key: key.Public().(ed25519.PublicKey), Sig: ed25519.Sign(key, s.statement())}); err != nil {
		t.Fatal(err)
	}
	return out
}

// Exports are written as they were, and read for ever.
func TestGoldenStream(t *testing.T) {
	const path = "testdata/v1.export"
	made := goldenStream(t)
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(path, made, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(made, want) {
		t.Errorf("an export is written as\n%q\nfor ever it is\n%q", made, want)
	}
	if h, err := readItems(bytes.NewReader(want)).verify(t.Context()); err != nil || h.Ver != "3" || h.Refs["a"] != 2 {
		t.Errorf("%+v, %v", h, err)
	}
	for i := range want { // no bit of it can be another
		bad := bytes.Clone(want)
		bad[i] ^= 1
		if _, err := readItems(bytes.NewReader(bad)).verify(t.Context()); err == nil {
			t.Errorf("byte %d of %d may be another", i, len(want))
		}
	}
}

func FuzzStream(f *testing.F) {
	f.Add(goldenStream(f))
	f.Fuzz(func(t *testing.T, b []byte) {
		s := readItems(bytes.NewReader(b))
		for {
			i, err := s.next()
			if err != nil {
				return
			}
			if list, err := unpacked(i.data); err == nil && !bytes.Equal(packed(list), i.data) {
				t.Errorf("%q was read as %q", i.data, list)
			}
		}
	})
}
