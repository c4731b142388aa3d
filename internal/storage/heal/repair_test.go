package heal

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/storage/node"
)

// damaged is a volume that stays open on three nodes, with a sealed segment of 3 MiB.
type damaged struct {
	*mediumtest.Cluster
	t     *testing.T
	owner *mediumtest.Owner
	catalog.Sealed
	file string
}

func (d *damaged) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func withDamage(t *testing.T, test func(*damaged)) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := &damaged{Cluster: mediumtest.NewCluster(t, 3), t: t}, t.Context()
		defer d.Close()
		d.owner = d.Owner("primary")
		rec := d.owner.Create("disk", 2048)
		m := d.owner.Open(rec.ID)
		v, err := volume.Open(ctx, volume.OnMedium(m), volume.Options{})
		d.must(err)
		data := make([]byte, 256<<10)
		for i := range data {
			data[i] = byte(i)
		}
		for range 12 {
			d.must(v.Write(ctx, nil, data, 0, true))
		}
		d.must(m.Roll(ctx, catalog.Hot))
		d.must(v.Close(ctx))
		time.Sleep(time.Second) // The seal reaches the head.
		recorded, err := serverMedia{d.owner.Options()}.sealed(ctx, rec.ID)
		d.must(err)
		for _, s := range recorded {
			if s.Length > d.Length {
				d.Sealed, d.file = s, fmt.Sprintf("%s/%v.seg", node.SegmentsDir, s.Seg)
			}
		}
		test(d)
	})
}

// heal starts a healer without a scrub for node 3.
func (d *damaged) heal() *Healer {
	media := serverMedia{d.owner.Options()}
	return Open(Options{
		Catalog: d.owner.Catalog, Nodes: d.owner.Nodes, Media: media, Sealed: media.sealed,
		Local: func() map[atoll.NodeID]Node { return map[atoll.NodeID]Node{3: d.Node(3)} },
	})
}

func (d *damaged) loseFile() {
	d.Kill(3)
	d.must(d.Disk(3).Remove(d.file))
	d.Restart(3)
}

func (d *damaged) rot(ids ...atoll.NodeID) {
	for _, id := range ids {
		d.must(d.Disk(id).Corrupt(d.file, 5*atoll.BlockSize, 1))
	}
	_, err := d.Node(3).Verify(d.t.Context(), d.Seg)
	d.must(err)
}

func TestKnownDamageIsRepairedAtOnce(t *testing.T) {
	for name, damage := range map[string]func(*damaged){
		"a lost file": (*damaged).loseFile,
		"a bad block": func(d *damaged) { d.rot(3) },
		"an interrupted repair": func(d *damaged) {
			d.loseFile()
			ctx, epoch := d.t.Context(), d.Node(3).FencedAt(d.Seg)
			first, err := d.Node(1).Fetch(ctx, d.Seg, 0, 1)
			d.must(err)
			defer first.Release()
			d.must(d.Node(3).Create(ctx, d.Seg, epoch, 2048))
			d.must(d.Node(3).Extend(ctx, d.Seg, epoch, 0, first.Bytes()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDamage(t, func(d *damaged) {
				damage(d)
				if got := DamageOf(d.owner.Catalog.State(), 3, d.Node(3)); got == nil || got.Segments[0] != d.Seg {
					d.t.Fatalf("the node reports %+v", got)
				}
				h := d.heal()
				defer h.Close()
				time.Sleep(repairLook)
				v, err := d.Node(3).Verify(d.t.Context(), d.Seg)
				if err != nil || v.Blocks != d.Length || len(v.Damaged) > 0 || h.damageOf(3) != nil {
					d.t.Errorf("the replica has %+v, %v; the node reports %+v", v, err, h.damageOf(3))
				}
			})
		})
	}
}

func TestDamageBeyondRepairIsRarelyReadAgain(t *testing.T) {
	withDamage(t, func(d *damaged) {
		d.rot(1, 2, 3)
		h := d.heal()
		defer h.Close()
		time.Sleep(5 * time.Minute)
		reads := d.Disk(3).Inject(host.Rule{Ops: host.OpRead, Delay: time.Microsecond})
		time.Sleep(3 * time.Minute)
		if got := h.damageOf(3); got == nil || got.Err == "" || reads.Hits() > 30 {
			d.t.Errorf("after %d further reads the node reports %+v", reads.Hits(), got)
		}
	})
}

func TestLateSourceIsNotReportedAsAbsent(t *testing.T) {
	withDamage(t, func(d *damaged) {
		h := d.heal()
		defer h.Close()
		for _, id := range []atoll.NodeID{1, 2} {
			d.Node(id).Pause()
			defer d.Node(id).Resume()
		}
		r := &refiller{h: h, id: 3, node: d.Node(3)}
		if _, err := r.plan(d.t.Context(), d.Sealed, 1); !errors.Is(err, atoll.ErrTimeout) {
			d.t.Errorf("two nodes have the segment, but the repair says: %v", err)
		}
	})
}
