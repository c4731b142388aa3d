package kv_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func openCatalog(t *testing.T, store kv.KV) *catalog.Catalog {
	t.Helper()
	c, err := catalog.Open(t.Context(), store, kv.Logger(t))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func openSession(t *testing.T, c *catalog.Catalog, host string) *catalog.Session {
	t.Helper()
	s, err := c.OpenSession(t.Context(), catalog.Process{Host: host, PID: 7})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func createVolume(t *testing.T, c *catalog.Catalog, name string) {
	t.Helper()
	if _, err := c.CreateMedium(t.Context(), catalog.Medium{Name: name, Kind: catalog.KindVolume, Size: 1 << 20}); err != nil {
		t.Fatal(err)
	}
}

// A catalog needs no permission outside /atoll/, and outlives its login token.
func TestExternalEtcd(t *testing.T) {
	tiertest.Standard(t)
	kv.CheckExternalEtcd(t, func(store kv.KV) (write func()) {
		c := openCatalog(t, store)
		session := openSession(t, c, "a")
		return func() {
			defer c.Close()
			defer session.Close(t.Context())
			createVolume(t, c, "disk")
		}
	})
}

// A session outlives the member that it was renewed through, and the catalog
// goes on through another. A machine that stalls may cost the session its lease
// for that alone, so a lost one gets more chances.
func TestMemberFallsSilent(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	dir := kv.PrivateDir(t)
	socket := filepath.Join(dir, "s", "client.sock")
	srv := kv.MustStartEtcd(t, kv.EtcdOptions{Dir: filepath.Join(dir, "etcd"), Name: "one", ClientSocket: socket, Log: kv.Logger(t)})
	defer srv.Close()
	a, b := kv.NewRelay(t, socket), kv.NewRelay(t, socket)
	store, err := kv.DialEtcd([]string{"unix://" + a.Path(), "unix://" + b.Path()}, nil, kv.Logger(t))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	c := openCatalog(t, store)
	defer c.Close()
	kept, lost := 0, 0
	for kept < 2 {
		ses := openSession(t, c, "a")
		r := []*kv.Relay{a, b}[store.Endpoint()]
		r.Freeze(true)
		createVolume(t, c, fmt.Sprint("v", kept, lost))
		second := openSession(t, c, "b") // The watch reports this session.
		for start := time.Now(); c.State().Processes[second.ID()].ID != second.ID(); time.Sleep(10 * time.Millisecond) {
			if time.Since(start) > time.Minute {
				t.Fatal("the watch does not go on")
			}
		}
		select {
		case <-ses.Lost():
			if lost++; lost > 4 {
				t.Fatal("the session was lost each time")
			}
		case <-time.After(atoll.LeaseUse + atoll.LeaseUse/4):
			kept++
		}
		r.Freeze(false)
		for _, s := range []*catalog.Session{ses, second} {
			if err := s.Close(t.Context()); err != nil && !errors.Is(err, atoll.ErrTimeout) {
				t.Error(err)
			}
		}
	}
	t.Logf("%d sessions outlived the member, %d did not", kept, lost)
}
