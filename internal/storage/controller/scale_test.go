package controller

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var scale = flag.Bool("scale", false, "run 1,000 nodes and 100,000 media, as docs/internals/scale.md tells of")

// counted is a KV that counts what the store has to do.
type counted struct {
	kv.KV
	txns, written, heard, heardBytes atomic.Int64
}

func (c *counted) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := c.KV.Txn(ctx, t)
	if res.OK && len(t.Then) > 0 {
		c.txns.Add(1)
		for _, op := range t.Then {
			c.written.Add(int64(len(op.Key) + len(op.Value)))
		}
	}
	return res, err
}

func (c *counted) Watch(ctx context.Context, prefix string, rev int64) <-chan kv.WatchBatch {
	in, out := c.KV.Watch(ctx, prefix, rev), make(chan kv.WatchBatch)
	go func() { // ends with in
		defer close(out)
		for b := range in {
			for _, e := range b.Events {
				c.heard.Add(1)
				c.heardBytes.Add(int64(len(e.Key) + len(e.Value)))
			}
			select {
			case out <- b:
			case <-ctx.Done():
			}
		}
	}()
	return out
}

// scaled is what a cluster of a size costs.
type scaled struct {
	nodes, media, sets int
	placing, lost      time.Duration // CPU of all plans until the sets are made; of one plan with a dead host
	moves              int
	txns               int64   // to make the copysets
	reports            float64 // a second, of all nodes, as every process hears them
	reportBytes        float64
	stateBytes         int64 // what every process loads and keeps
	mediaBytes         int64 // the rest
	rollBytes          int64 // written for one segment
}

// TestScale runs the controller's decisions and the catalog over growing clusters of
// nodes that exist in the catalog only, and looks whether what they cost grows like the
// cluster. Only numbers that do not depend on the machine are judged.
func TestScale(t *testing.T) {
	tiertest.Standard(t)
	sizes := [][2]int{{50, 500}, {100, 1000}, {200, 2000}}
	if *scale {
		sizes = [][2]int{{250, 25_000}, {500, 50_000}, {1000, 100_000}}
	}
	var all []scaled
	for _, n := range sizes {
		s := runScale(t, n[0], n[1])
		all = append(all, s)
		t.Logf("%d nodes, %d media: %d copysets in %d txns, planned in %v; a dead host: %d moves planned in %v; "+
			"each process hears %.0f reports/s, %.1f kB/s; state %.2f MB, media %.1f MB (%d B each), %d B written for a roll",
			s.nodes, s.media, s.sets, s.txns, s.placing, s.moves, s.lost, s.reports, s.reportBytes/1e3,
			float64(s.stateBytes)/1e6, float64(s.mediaBytes)/1e6, s.mediaBytes/int64(s.media), s.rollBytes)
	}
	first, last := all[0], all[len(all)-1]
	by := float64(last.nodes) / float64(first.nodes)
	for what, pair := range map[string][2]float64{
		"copysets":      {float64(first.sets), float64(last.sets)},
		"transactions":  {float64(first.txns), float64(last.txns)},
		"state":         {float64(first.stateBytes), float64(last.stateBytes)},
		"media":         {float64(first.mediaBytes), float64(last.mediaBytes)},
		"cost of rolls": {float64(first.rollBytes) * by, float64(last.rollBytes) * by},
	} {
		if grew := pair[1] / pair[0]; grew > 1.5*by {
			t.Errorf("%s grew %.1f times, the cluster %.0f times", what, grew, by)
		}
	}
	// What each process hears must not grow for ever, since there are more of them, too.
	if last.reports > 50 {
		t.Errorf("every process hears %.0f reports a second", last.reports)
	}
}

func runScale(t *testing.T, nodes, media int) scaled {
	out := scaled{nodes: nodes, media: media}
	mem := kv.NewMemory(kv.MemoryOptions{})
	defer mem.Close()
	kv := &counted{KV: mem.Client("a")}
	ctx := context.Background()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cat, err := catalog.Open(ctx, kv, slog.New(slog.DiscardHandler))
	must(err)
	defer cat.Close()
	_, err = cat.Init(ctx, catalog.Cluster{})
	must(err)
	ses, err := cat.OpenSession(ctx, catalog.Process{Host: "a", Level: catalog.Level})
	must(err)
	defer ses.Close(ctx)
	const perHost, perRack = 4, 20
	for i := range nodes {
		var disk atoll.UUID
		binary.BigEndian.PutUint32(disk[:], uint32(i+1))
		_, err := cat.RegisterNode(ctx, ses, catalog.Node{
			Disk: disk, Incarnation: disk, Addr: fmt.Sprintf("10.0.%d.%d:7401", i/perHost/250, i/perHost%250), Host: fmt.Sprintf("host%d", i/perHost), Rack: fmt.Sprintf("rack%d", i/perHost/perRack),
			State: catalog.NodeActive, Report: report(time.Now()),
		})
		must(err)
	}
	before := kv.txns.Load()
	for more := true; more; {
		st := cat.State()
		all, sets := slices.Collect(maps.Values(st.Nodes)), slices.Collect(maps.Values(st.Copysets))
		begun := time.Now()
		p := placement(all, sets, []int{3})
		out.placing += time.Since(begun)
		for _, set := range p.Make {
			_, err := cat.EnsureCopyset(ctx, set)
			must(err)
		}
		more = p.More
	}
	out.txns, out.sets = kv.txns.Load()-before, len(cat.State().Copysets)

	out.reports, out.reportBytes = hearReports(t, cat, ses, kv, nodes)
	st := *cat.State()
	st.Nodes = maps.Clone(st.Nodes)
	for id, n := range st.Nodes {
		if n.Host == "host0" {
			n.Up, n.Down = false, time.Now().Add(-time.Hour)
			st.Nodes[id] = n
		}
	}
	begun := time.Now()
	p := planRepair(&st, time.Now().Add(time.Hour), time.Minute)
	out.lost, out.moves = time.Since(begun), len(p.Start)
	if out.moves == 0 {
		t.Error("nothing is repaired")
	}

	var one catalog.Medium
	for i := range media {
		one, err = cat.CreateMedium(ctx, catalog.Medium{Name: fmt.Sprintf("team%d/volume%d", i%100, i), Kind: catalog.KindVolume, Owner: "root", Size: 1 << 40, Policy: catalog.Policy{Replicas: 3}})
		must(err)
	}
	k, err := cat.Backup(ctx)
	must(err)
	for _, key := range k.Keys {
		if len(key.Key) > 6 && key.Key[:6] == "state/" {
			out.stateBytes += int64(len(key.Key) + len(key.Value))
		} else {
			out.mediaBytes += int64(len(key.Key) + len(key.Value))
		}
	}
	out.rollBytes = roll(t, cat, ses, kv, one.ID)
	return out
}

func report(at time.Time) catalog.NodeReport {
	return catalog.NodeReport{Total: 8 << 40, Free: 4 << 40, Segments: 60_000, Open: 100, P99: time.Millisecond, At: at}
}

// hearReports has all nodes report every second for a minute of their clocks, and
// returns how many of these reports a process hears a second, and their bytes.
func hearReports(t *testing.T, cat *catalog.Catalog, ses *catalog.Session, kv *counted, nodes int) (reports, bytes float64) {
	t.Helper()
	before, size := kv.txns.Load(), kv.written.Load()
	const seconds = 60
	now := time.Now()
	for s := range seconds {
		r := report(now.Add(time.Duration(s+1) * time.Second))
		r.Free -= int64(s+1) * atoll.BlockSize // An idle node would stop reporting.
		for id := range nodes {
			if err := cat.ReportNode(t.Context(), ses, atoll.NodeID(id+1), r); err != nil {
				t.Fatal(err)
			}
		}
	}
	return float64(kv.txns.Load()-before) / seconds, float64(kv.written.Load()-size) / seconds
}

// roll returns what is written to the catalog when an owner goes on in another
// segment, with as many in its head as there usually are.
func roll(t *testing.T, cat *catalog.Catalog, ses *catalog.Session, kv *counted, id atoll.MediumID) int64 {
	t.Helper()
	h, err := cat.Acquire(t.Context(), id, ses)
	if err != nil {
		t.Fatal(err)
	}
	h.Manifest = &catalog.BlockRef{Seg: atoll.SegmentID{Medium: id, Ordinal: 1, Copyset: 1}, Block: 10, Blocks: 1, CRC: 1 << 31}
	for i := range 18 { // half of what a manifest takes over, and the open ones
		seg := atoll.SegmentID{Medium: id, Ordinal: atoll.Ordinal(i + 2), Copyset: 100}
		if i < 16 {
			h.Sealed = append(h.Sealed, catalog.Sealed{Seg: seg, Length: 16000})
		} else {
			h.Unsealed = append(h.Unsealed, catalog.Unsealed{Seg: seg, Size: 16384})
		}
	}
	before := kv.written.Load()
	if _, err := cat.SwapHead(t.Context(), h); err != nil {
		t.Fatal(err)
	}
	return kv.written.Load() - before
}
