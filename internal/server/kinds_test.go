package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// counter reads the number that a database, or a version of one, has.
func counter(t *testing.T, s *Server, name string) (n int64) {
	t.Helper()
	stay, err := s.volumes.OpenEngineByName(t.Context(), catalog.KindDB, name)
	if err != nil {
		t.Fatal(err)
	}
	defer stay.Leave()
	err = stay.Engine.(*db.DB).View(t.Context(), func(tx *db.Tx) error {
		v, err := tx.Get([]byte("n"))
		fmt.Sscan(string(v.Text()), &n)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// count adds one to the number, times times, and returns when somebody replaced
// the database.
func addUp(ctx context.Context, s *Server, name string, times int) error {
	stay, err := s.volumes.OpenEngineByName(ctx, catalog.KindDB, name)
	if err != nil {
		return err
	}
	defer stay.Leave()
	for range times {
		err := stay.Engine.(*db.DB).Update(ctx, func(tx *db.Tx) error {
			_, err := tx.IncrBy([]byte("n"), 1)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// A database is backed up under load, read as of its versions, cloned, restored,
// and found again after a restart.
func TestDatabaseVersions(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testDatabaseVersions)
}

func testDatabaseVersions(t *testing.T) {
	dir := testDir(t)
	s := start(t, testConfig(t, dir), Options{})
	b, ctx := s.control, t.Context()
	if _, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "todo", Kind: "db"}); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := addUp(ctx, s, "todo", 300); err != nil {
			t.Error(err)
		}
	})
	for range 5 {
		if _, err := b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"todo"}}); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
	last := int64(0)
	for i := range 5 {
		n := counter(t, s, fmt.Sprintf("todo@%d", i+1))
		if n < last || n > 300 {
			t.Errorf("version %d has %d, the one before %d", i+1, n, last)
		}
		last = n
	}
	if _, err := b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "todo@5", Name: "copy"}); err != nil {
		t.Fatal(err)
	}
	stay, err := s.volumes.OpenEngineByName(ctx, catalog.KindDB, "todo")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "todo@5"}); err != nil {
		t.Fatal(err)
	}
	<-stay.Ended
	if err := stay.Engine.(*db.DB).Update(ctx, func(*db.Tx) error { return nil }); !errors.Is(err, atoll.ErrClosed) {
		t.Errorf("use of a database that was replaced: %v", err)
	}
	stay.Leave()
	if err := addUp(ctx, s, "copy", 7); err != nil {
		t.Fatal(err)
	}
	check := func() {
		t.Helper()
		if n, c := counter(t, s, "todo"), counter(t, s, "copy"); n != last || c != last+7 {
			t.Errorf("restored %d, clone %d, want %d and %d", n, c, last, last+7)
		}
	}
	check()
	mustStop(t, s)
	s = start(t, testConfig(t, dir), Options{})
	defer mustStop(t, s)
	check()
	for _, name := range []string{"todo", "copy"} {
		r, err := s.control.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Name: name, ReadAll: true})
		if err != nil || len(r.Problems) > 0 {
			t.Errorf("check %s: %v %v", name, err, r.GetProblems())
		}
	}
}

// What is not a volume is not served as one.
func TestKindRefusals(t *testing.T) {
	virtualtest.Run(t, testKindRefusals)
}

func testKindRefusals(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx := s.control, t.Context()
	if _, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "todo", Kind: "db"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x", Kind: "queue"}); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a kind that there is not: %v", err)
	}
	if _, _, err := openExport(ctx, s, "todo"); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a database over NBD: %v", err)
	}
	if _, err := b.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: "todo", SizeBytes: 1 << 20, Shrink: true}); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("resize of a database: %v", err)
	}
	if _, err := s.volumes.OpenEngineByName(ctx, catalog.KindFS, "todo"); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a database as a file system: %v", err)
	}
	_, err := b.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "todo@nope"})
	if !errors.Is(err, atoll.ErrNotExist) || !strings.Contains(err.Error(), `database "todo"`) {
		t.Errorf("restore of a database to a version that there is not: %v", err)
	}
	if all, err := b.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Limit: 10}); err != nil || len(all.Volumes) != 0 {
		t.Errorf("volumes: %v %v", all, err)
	}
	if all, err := b.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Kind: "db", Limit: 10}); err != nil || len(all.Volumes) != 1 || all.Volumes[0].Kind != "db" {
		t.Errorf("databases: %v %v", all, err)
	}
}

// More keys than one answer holds are all told, in both directions.
func TestDatabaseDiff(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDatabaseDiff)
}

func testDatabaseDiff(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx := s.control, t.Context()
	create(t, s, "disk1", "")
	if _, err := b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "todo", Kind: "db"}); err != nil {
		t.Fatal(err)
	}
	backup(t, client(t, s), "empty", "todo", "disk1")
	stay, err := s.volumes.OpenEngineByName(ctx, catalog.KindDB, "todo")
	if err != nil {
		t.Fatal(err)
	}
	defer stay.Leave()
	const n = service.DiffBatch + 1
	err = stay.Engine.(*db.DB).Update(ctx, func(tx *db.Tx) error {
		for i := range n {
			tx.Set(fmt.Append(nil, i), db.Raw(nil), false)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	backup(t, client(t, s), "full", "todo")
	for _, c := range []struct {
		from, to, change string
		n                int
		err              error
	}{
		{"empty", "todo", "none string", n, nil},
		{"full", "todo@empty", "string none", n, nil},
		{"full", "todo@cur", "", 0, nil},
		{"", "todo", "", 0, atoll.ErrInvalid},
		{"nope", "todo", "", 0, atoll.ErrNotExist},
		{"empty", "disk1", "", 0, atoll.ErrInvalid},
	} {
		told := 0
		all, err := apitest.Collect(api.Messages(client(t, s).Versions.Diff(ctx, &atollv1.DiffRequest{Name: c.to, From: c.from, Keys: true})))
		for _, m := range all {
			for _, k := range m.Keys {
				if told++; k.Was+" "+k.Is != c.change {
					t.Fatalf("%+v: told %v", c, k)
				}
			}
		}
		if told != c.n || !errors.Is(err, c.err) {
			t.Errorf("%+v: %d keys, %v", c, told, err)
		}
	}
}
