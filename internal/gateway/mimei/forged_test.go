package mimei

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Heading and Item are what tests outside make exports of.
type (
	Heading = heading
	Item    = item
)

// Data returns an item with data.
func Data(p string) *Item { return &item{Op: opData, data: []byte(p)} }

// Forge returns an export that says whatever its author likes, and gives the heading its mid.
func Forge(t testing.TB, head *Heading, list ...*Item) (out []byte) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	sum := sha256.Sum256(key.Public().(ed25519.PublicKey))
	head.Format, head.Author, head.ID = streamFormat, digest(sum[:]), "id"+head.Ver
	head.Mid = midOf(head.Author, head.App, head.Ext, head.Mark)
	put := func(i *item) {
		var err error
		if out, err = appendItem(out, i); err != nil {
			t.Fatal(err)
		}
	}
	put(&item{Op: opHead, Head: head})
	for _, i := range list {
		put(i)
	}
	s := items{sum: sha256.New()}
	s.sum.Write(out)
	put(&item{Op: opEnd, Key: key.Public().(ed25519.PublicKey), Sig: ed25519.Sign(key, s.statement())})
	return out
}

// A medium with many files can travel, and an item has no more elements than an export gives it.
func TestSizesOfItems(t *testing.T) {
	head := &heading{Refs: map[string]int{}}
	for i := range 40_000 {
		head.Refs[fmt.Sprintf("%027d", i)] = 1
	}
	if _, err := readItems(bytes.NewReader(Forge(t, head))).verify(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := unpacked(make([]byte, pageBytes+4)); err != nil {
		t.Error(err)
	}
	if list, err := unpacked(make([]byte, 2*pageBytes)); !errors.Is(err, atoll.ErrCorrupt) {
		t.Errorf("%d elements, %v", len(list), err)
	}
}

// Nothing is fetched for a user who is not known to be there.
func TestRefreshAsksForTheUser(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the other cluster was asked") }))
	defer peer.Close()
	if err := serviceOf(t, absent{}).refresh(t.Context(), "mid", &source{From: peer.URL, User: "gone"}); err == nil {
		t.Error("it was fetched")
	}
}
