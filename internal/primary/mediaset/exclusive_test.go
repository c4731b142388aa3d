package mediaset

import (
	"context"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/volume"
)

func (s *testServer) take(o *Handle, opts ExclusiveOptions) *Exclusive {
	s.t.Helper()
	x, err := o.Exclusive(s.t.Context(), opts)
	s.want(err, nil)
	return x
}

// The next primary finds what was committed, and nothing else.
func TestExclusiveAcrossTakeover(t *testing.T) {
	for end, letter := range map[string]byte{"commit": 'b', "abort": 'a', "crash": 'a', "failed commit": 'a'} {
		t.Run(end, func(t *testing.T) {
			simulate(t, func(ctx context.Context, s *testServer) {
				rec, next := s.create("disk", catalog.KindVolume), startServer(s.t, s.cluster, "second")
				o := s.acquire(rec)
				s.write(o, 'a')
				x := s.take(o, ExclusiveOptions{Rollback: true})
				s.write(o, 'b')
				switch end {
				case "commit":
					s.want(x.Commit(ctx, nil), nil)
				case "abort":
					s.want(x.Abort(), nil)
				case "failed commit":
					s.cluster.Memory.Cut("first", true)
					s.check(x.Commit(ctx, nil) != nil, "it was committed without the catalog")
					s.want(o.Admit(""), atoll.ErrBusy)
				}
				s.process.Die()
				s.wantLetter(next.acquire(rec).Volume(), letter)
			})
		})
	}
}

func TestRemoteClient(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		o := s.acquire(s.create("disk", catalog.KindVolume))
		x := s.take(o, ExclusiveOptions{Remote: true})
		s.want(o.Admit(x.ID()), nil)
		s.want(o.Admit("other"), atoll.ErrBusy)
		s.check(o.RemoteImport(x.ID()) == x && o.RemoteImport("") == nil, "the import is not found by its ID alone")
		o.Follow(1)
		s.check(x.Touch(true), "it cannot be ended")
		s.check(!x.Touch(true), "it can be ended twice")
		s.want(o.Admit(x.ID()), atoll.ErrBusy)
		s.want(x.Disconnect(ctx), atoll.ErrBusy)
		o.Follow(-1)
		s.want(x.Abort(), nil)
		s.want(o.Admit(x.ID()), atoll.ErrNotExist)
	})
}

func TestOthersWaitForBriefHolder(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		rec := s.create("disk", catalog.KindVolume)
		o := s.acquire(rec)
		holdBriefly := func(opts ExclusiveOptions) { time.AfterFunc(time.Second, s.take(o, opts).release) }
		mark := func(mirror string) {
			s.want(o.Medium().Update(ctx, func(m *catalog.Medium) { settings.Mirror.Set(m, mirror) }), nil)
		}
		mark("pair")
		holdBriefly(ExclusiveOptions{Receiving: true})
		mark("")
		holdBriefly(ExclusiveOptions{Locking: true})
		holdBriefly(ExclusiveOptions{Locking: true})
		_, err := s.acquire(rec).Backup(ctx, volume.BackupOptions{})
		s.want(err, nil)
	})
}

// Status and metrics take the slot's lock, and must answer while an import waits for storage.
func TestVolumeImportLeavesSlotUnlocked(t *testing.T) {
	simulate(t, func(ctx context.Context, s *testServer) {
		o := s.acquire(s.create("disk", catalog.KindVolume))
		s.want(o.restartEngine(ctx, restart{by: s.take(o, ExclusiveOptions{}), meanwhile: func(context.Context) error {
			if !o.slot.mu.TryRLock() {
				return atoll.ErrBusy
			}
			o.slot.mu.RUnlock()
			return nil
		}}), nil)
	})
}
