package offsite

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Servers that each have a local directory at a remote's path do not pass for sharing it, even if
// earlier attempts have set up a store in each.
func TestProbeTellsStoresApart(t *testing.T) {
	ctx := t.Context()
	at := func(dir string) catalog.Remote {
		return catalog.Remote{Name: "nas", Kind: catalog.RemoteDirectory, Address: filepath.Join(dir, "store")}
	}
	mine, theirs := at(t.TempDir()), at(t.TempDir())
	if _, err := Open(ctx, theirs); !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("a store that was not set up: %v", err)
	}
	var stores []*Store
	for _, rec := range []catalog.Remote{mine, mine, theirs} {
		s, err := Create(ctx, rec)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		stores = append(stores, s)
	}
	var used string
	err := stores[0].WithProbe(ctx, func(probe string) error {
		if err := stores[2].FindProbe(ctx, probe); !errors.Is(err, atoll.ErrIdentity) {
			t.Errorf("another directory: %v", err)
		}
		used = probe
		return stores[1].FindProbe(ctx, probe)
	})
	if err != nil {
		t.Errorf("the same directory: %v", err)
	}
	if stores[0].FindProbe(ctx, used) == nil {
		t.Error("the probe stays in the store")
	}
}

func TestKeyFileMustBeRegular(t *testing.T) {
	dir := t.TempDir()
	_, err := Open(t.Context(), catalog.Remote{Name: "nas", Kind: catalog.RemoteDirectory, Address: dir, KeyFile: dir})
	if !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a directory as the key: %v", err)
	}
}
