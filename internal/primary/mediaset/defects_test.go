package mediaset

import (
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

func TestFailedReadRecordsDamage(t *testing.T) {
	spoil := func(s *testServer, c stream.Copy) {
		s.want(s.cluster.Disk(c.Node).Corrupt("segments/"+c.Seg.String()+".seg", 0, c.Length.Bytes()), nil)
	}
	remove := func(s *testServer, c stream.Copy) {
		s.want(s.cluster.Node(c.Node).Delete(s.t.Context(), c.Seg, c.Epoch), nil)
	}
	stop := func(s *testServer, c stream.Copy) { s.cluster.Kill(c.Node) }
	keep := func(*testServer, stream.Copy) {}
	type faults [3]func(*testServer, stream.Copy)
	for name, tc := range map[string]struct {
		faults  faults
		err     error
		damaged bool
	}{
		"all damaged": {faults{spoil, spoil, spoil}, atoll.ErrCorrupt, true},
		"all missing": {faults{remove, remove, remove}, atoll.ErrCorrupt, true},
		"one is down": {faults{spoil, remove, stop}, atoll.ErrUnavailable, false},
		"one is left": {faults{spoil, remove, keep}, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(ctx context.Context, s *testServer) {
				o := s.acquire(s.create("volume", catalog.KindVolume))
				defer o.Release()
				s.write(o, 'a')
				s.want(o.Medium().Roll(ctx, catalog.Hot), nil)
				replicas, err := s.process.Nodes.List(ctx, o.ID())
				s.want(err, nil)
				for _, c := range replicas {
					if c.Seg.Ordinal == 1 {
						tc.faults[c.Node-1](s, c)
					}
				}
				s.cache.Resize(0)
				s.want(o.Volume().Read(ctx, make([]byte, atoll.BlockSize), 0), tc.err)
				s.want(s.RecordDefects(ctx, 1), nil)
				defects := s.cat.State().Defects
				if _, got := defects[catalog.DefectKey{Medium: o.ID(), Code: catalog.DefectDamaged}]; got != tc.damaged {
					s.t.Errorf("the defects are %v", defects)
				}
			})
		})
	}
}
