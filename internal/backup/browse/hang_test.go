package browse_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// hang blocks whoever opens a pack of a store until resume, by means of the kernel's file leases.
// reached reports whether somebody has tried.
func hang(t *testing.T, dir string) (reached func() bool, resume func()) {
	t.Helper()
	var files []*os.File
	resume = sync.OnceFunc(func() {
		for _, f := range files {
			_ = f.Close()
		}
	})
	t.Cleanup(resume)
	packs, _ := objects(filepath.Join(dir, "packs"))
	for _, pack := range packs {
		f, err := os.Open(pack)
		clienttest.NoError(t, err)
		files = append(files, f)
		clienttest.Eventually(t, "a file lease", func() bool {
			_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
			return err != unix.EAGAIN
		})
		if err != nil {
			t.Skipf("no file leases: %v", err)
		}
	}
	return func() bool {
		return slices.ContainsFunc(files, func(f *os.File) bool {
			lease, _ := unix.FcntlInt(f.Fd(), unix.F_GETLEASE, 0)
			return lease != unix.F_WRLCK
		})
	}, resume
}

func TestHangingStoreSparesLiveDatabases(t *testing.T) {
	tiertest.Standard(t)
	dir := t.TempDir()
	s := newServer(t)
	addVault(t, s, dir, false)
	live, reader := clienttest.DialRedis(t, s), clienttest.DialRedis(t, s)
	for n := 0; n < 6000; {
		command := []byte("RPUSH list")
		for range 50 {
			command, n = fmt.Appendf(command, " %x", contents(n, 500)), n+1
		}
		live.Want(fmt.Sprint(":", n), string(command))
	}
	engine, release := clienttest.OpenEngine(t, s, catalog.KindDB, "db0")
	clienttest.Eventually(t, "a flushed index", func() bool { // The log would be read when the copy opens.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		engine.(*db.DB).FlushIndex(ctx)
		return ctx.Err() == nil
	})
	release()
	copyToVault(t, s, "db0")
	reader.Want("+OK", "SELECT db0@1@vault")
	reader.Want(":6000", "LLEN list")

	reached, resume := hang(t, dir)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer resume()
	reading.Go(func() { reader.Want("$-1", "LPOS list absent") })
	clienttest.Eventually(t, "a read from the store", reached)
	live.Want("+PONG", "PING")
	live.Want("+OK", "SET greeting hello")
}

func TestOpeningOutlastsItsCaller(t *testing.T) {
	tiertest.Standard(t)
	dir := t.TempDir()
	s := newServer(t)
	addVault(t, s, dir, false)
	createFiles(t, s, 1, 100)
	copyToVault(t, s, "photos")
	request := route.Request{Credential: auth.LoggedIn(catalog.Root), Action: auth.Read, Kind: catalog.KindFS, Name: "photos@1@vault"}

	reached, resume := hang(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error, 1)
	go func() { failed <- clienttest.ErrorOf(s.Env().Router.Find(ctx, request)) }()
	clienttest.Eventually(t, "a read from the store", reached)
	first, _ := objects(filepath.Join(dir, "leases"))
	cancel()
	clienttest.WantError(t, <-failed, atoll.ErrTimeout)
	resume()
	clienttest.Succeeds(t)(s.Env().Router.Find(t.Context(), request))
	if second, _ := objects(filepath.Join(dir, "leases")); len(first) != 1 || !slices.Equal(first, second) {
		t.Errorf("the copy was opened again: the leases were %v, and are %v", first, second)
	}
}
