package server

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// rivalStore changes a medium's record just before one transaction that depends on its revision.
type rivalStore struct {
	kv.KV
	countdown atomic.Int64 // The transaction that takes it to zero meets the conflict.
	change    func()       // Without it, the record is written again as it is.
}

func (s *rivalStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	for _, c := range t.If {
		if !strings.Contains(c.Key, "/media/record/") || c.Rev == 0 {
			continue
		}
		if s.countdown.Add(-1) != 0 {
			break
		}
		if s.change != nil {
			s.change()
		} else if record, err := s.Get(ctx, c.Key); err == nil {
			_, _ = s.KV.Txn(ctx, kv.Txn{If: []kv.Cmp{c}, Then: []kv.Op{{Key: c.Key, Value: record.Value}}})
		}
		break
	}
	return s.KV.Txn(ctx, t)
}

func startWithRival(t *testing.T) (*Server, *rivalStore) {
	memory := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = memory.Close() })
	store, cfg := &rivalStore{KV: memory.Client("server")}, testConfig(t, testDir(t))
	cfg.Etcd = []string{"unix://" + cfg.Data + "/unused.sock"}
	return start(t, cfg, Options{Machine: Machine{Store: store}}), store
}

// Of two concurrent renames of a medium, only one succeeds.
func TestRenameLosesToRename(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRenameLosesToRename)
}

func testRenameLosesToRename(t *testing.T) {
	s, store := startWithRival(t)
	ctx, c := t.Context(), client(t, s)
	if _, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "old", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	store.change = func() {
		if _, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: "old", To: "winner"}); err != nil {
			t.Error(err)
		}
	}
	store.countdown.Store(1)
	_, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: "old", To: "loser"})
	want(t, err, atoll.ErrConflict)
	if _, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "winner"}); err != nil {
		t.Error(err)
	}
}

// A command succeeds although the medium's record changes during any one of its steps, as it does when
// a restore resizes the medium or a client attaches it.
func TestCommandsRetryConflicts(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCommandsRetryConflicts)
}

func testCommandsRetryConflicts(t *testing.T) {
	s, store := startWithRival(t)
	ctx, c := t.Context(), client(t, s)
	if _, err := c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice"}); err != nil {
		t.Fatal(err)
	}
	for i, command := range recordCommands(ctx, c) {
		for step := int64(1); ; step++ {
			name := fmt.Sprintf("v%d-%d", i, step)
			if _, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20}); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}, Name: "first"}); err != nil {
				t.Fatal(err)
			}
			export.Release(open(t, s, name))
			store.countdown.Store(step)
			_, err := command.run(name)
			met := store.countdown.Swap(-1) <= 0
			if err != nil {
				t.Errorf("%s with a conflict in step %d: %v", command.name, step, err)
			}
			if !met {
				if step == 1 {
					t.Errorf("%s has met no conflict", command.name)
				}
				break
			}
		}
	}
}

type recordCommand struct {
	name string
	run  func(volume string) (any, error)
}

func recordCommands(ctx context.Context, c *api.Client) []recordCommand {
	return []recordCommand{
		{"quota", func(v string) (any, error) {
			return c.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: v, Bytes: 1 << 30})
		}},
		{"limit", func(v string) (any, error) {
			return c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: v, Limits: &atollv1.Limits{Iops: &atollv1.Limit{Rate: 500}}})
		}},
		{"resize", func(v string) (any, error) {
			return c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: v, SizeBytes: 2 << 20})
		}},
		{"redundancy", func(v string) (any, error) {
			return c.Volumes.SetRedundancy(ctx, &atollv1.SetRedundancyRequest{Name: v, Redundancy: "replicas=1", MinReplicas: new(int32(1))})
		}},
		{"attach", func(v string) (any, error) {
			return c.Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{Name: v, Host: "host", Slot: "slot", Id: strings.Repeat("a", 32)})
		}},
		{"clone", func(v string) (any, error) {
			return c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: v + "@first", Name: v + "-clone"})
		}},
		{"schedule", func(v string) (any, error) {
			return c.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: v, Schedule: "every=24h:7"})
		}},
		{"import", func(v string) (any, error) {
			begun, err := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: v, From: "first", To: "second", SizeBytes: 2 << 20})
			if err != nil {
				return nil, err
			}
			return c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{ImportId: begun.ImportId, Medium: v, To: "second"})
		}},
		{"rename", func(v string) (any, error) {
			return c.Names.Rename(ctx, &atollv1.RenameRequest{From: v, To: v + "-renamed"})
		}},
		{"change owner", func(v string) (any, error) {
			return c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: v, Owner: "alice"})
		}},
		{"set properties", func(v string) (any, error) {
			return c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: v, Properties: map[string]string{"k": "v"}})
		}},
		{"trash and restore", func(v string) (any, error) {
			entry, err := c.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: v})
			if err != nil {
				return nil, err
			}
			return c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: entry.Id})
		}},
		{"delete", func(v string) (any, error) {
			return c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: v, Now: true})
		}},
	}
}
