package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

// overloadLoad is three servers near their limit, and the troubles that they meet one after another.
type overloadLoad struct {
	name     string
	model    rig.Model
	args     []string
	media    int
	mixed    bool // One medium in twenty is a file system, and one a database.
	cache    string
	period   time.Duration // Each medium gets one write in this time.
	troubles []trouble

	// warmWrites take a medium past its first segments, which last for only a few writes.
	warmWrites int
}

func (l overloadLoad) kindOf(medium int) string {
	if !l.mixed {
		return ""
	}
	return map[int]string{1: "fs", 2: "db"}[medium%20]
}

type trouble struct {
	name   string
	ceph   bool // Ceph meets it too, on hard disks.
	strike func(*overloadRow, context.Context) error
}

func overloadLoads() []overloadLoad {
	slowFlushes := rig.SSD()
	slowFlushes.Flush = 100 * time.Millisecond
	outages := []trouble{
		{"kill", true, func(r *overloadRow, ctx context.Context) error {
			return r.loseServer(ctx, syscall.SIGKILL, r.second*7/6)
		}},
		{"stop", true, func(r *overloadRow, ctx context.Context) error {
			return r.loseServer(ctx, syscall.SIGTERM, r.second*7/6)
		}},
		{"restart", true, func(r *overloadRow, ctx context.Context) error { return r.loseServer(ctx, syscall.SIGKILL, 0) }},
		{"all", false, (*overloadRow).restartAll},
	}
	return []overloadLoad{
		{name: "hard disks", model: rig.HardDisk(), media: 300, period: 6 * time.Second, troubles: outages},
		{name: "slow flushes", model: slowFlushes, media: 100, period: time.Second, troubles: outages},
		{name: "no spares", model: slowFlushes, args: []string{"--spare", "0"}, media: 100, period: time.Second, troubles: outages},
		{name: "SSDs", model: rig.SSD(), args: []string{"--memory", "4G"}, media: 1000, mixed: true, period: time.Second,
			troubles: append(slices.Clone(outages), trouble{"starved", false, (*overloadRow).starve})},
		{name: "excess", model: rig.HardDisk(), media: 300, cache: "writethrough", warmWrites: 200, period: 6 * time.Second, troubles: []trouble{
			{"twice", true, func(r *overloadRow, ctx context.Context) error { return r.exceed(ctx, 2) }},
			{"fivefold", true, func(r *overloadRow, ctx context.Context) error { return r.exceed(ctx, 5) }},
		}},
	}
}

// overload measures how stores with hundreds of media get through failures and an excess of load.
func (b *versionsBench) overload(ctx context.Context, w *rig.World) (err error) {
	for range b.rounds {
		for _, l := range overloadLoads() {
			l.media = max(l.media/int(b.scale), 3)
			for _, store := range []string{"atoll", "ceph"} {
				chosen := l
				chosen.troubles = slices.DeleteFunc(slices.Clone(l.troubles), func(t trouble) bool {
					return !b.trialNames.MatchString(l.name+", "+t.name) || store == "ceph" && !(t.ceph && l.model == rig.HardDisk())
				})
				if len(chosen.troubles) == 0 || !b.targets.MatchString(store) || ctx.Err() != nil {
					continue
				}
				if failure := b.overloadStore(ctx, w, chosen, store); errors.Is(failure, errSkipped) {
					fmt.Printf("%s on %s is %v\n", store, l.name, failure)
				} else if failure != nil { // The other loads have clusters of their own.
					err = errors.Join(err, fmt.Errorf("%s on %s: %w", store, l.name, failure))
				}
			}
		}
	}
	return err
}

func (b *versionsBench) overloadStore(ctx context.Context, w *rig.World, l overloadLoad, store string) (err error) {
	b.tell("prepare %s on %s", store, l.name)
	c := &rig.Cluster{World: w, Mbits: 1000, Model: l.model, Args: l.args}
	defer c.Kill()
	defer c.SetFast(true)
	if err := c.Add(ctx, rig.Full, rig.Full, rig.Full); err != nil {
		return err
	}
	c.SetFast(true)
	row, suffix := overloadRow{versionsBench: b, load: l, cluster: c}, ""
	if store == "ceph" {
		c.Kill()
		ceph := &loadedCeph{rig: c, cephCluster: cephCluster{dir: w.Path("ceph-" + c.Servers[0].Name), hosts: c.Servers, disks: cephOnHardDisks}}
		defer ceph.cleanups.run(&err)
		row.store, suffix, err = ceph, ", Ceph", ceph.create(ctx, l.media)
	} else {
		row.atoll = &loadedAtoll{Cluster: c, load: l}
		row.store, err = row.atoll, row.atoll.create(ctx)
	}
	for _, t := range l.troubles {
		if err == nil {
			row.name = l.name + ", " + t.name + suffix
			err = row.measure(ctx, t)
		}
	}
	return err
}

// overloadRow is one trouble of one store.
type overloadRow struct {
	*versionsBench
	name    string
	load    overloadLoad
	cluster *rig.Cluster
	store   loadedStore
	atoll   *loadedAtoll // atoll is nil for Ceph.

	writers       *pacedWriters
	normalLatency time.Duration
	excessErrors  int
}

// add adds a figure, whose goal binds only Atoll.
func (r *overloadRow) add(what, unit string, g goal, value float64) {
	if r.atoll == nil {
		g = goal{}
	}
	r.table.add(r.name+": "+what, unit, g, value)
}

// warmUp gives each medium the load's warmWrites, once.
func (r *overloadRow) warmUp(ctx context.Context) error {
	want := r.load.warmWrites / int(r.scale)
	if r.load.warmWrites = 0; want == 0 {
		return nil
	}
	writers := startWriters(ctx, r.store, r.load.media, 0, time.Millisecond)
	defer writers.stop()
	return untilOK(ctx, pacedLimit, func(context.Context) error {
		if have := slices.Min(writers.progress().writes); have < want {
			return fmt.Errorf("a medium has had %d of %d writes to warm up", have, want)
		}
		return nil
	})
}

func (r *overloadRow) measure(ctx context.Context, t trouble) error {
	r.cluster.SetFast(true)
	if err := errors.Join(r.store.awaitHealthy(ctx), r.warmUp(ctx)); err != nil {
		return err
	}
	begun := time.Now()
	r.writers, r.excessErrors = startWriters(ctx, r.store, r.load.media, 0, r.load.period), 0
	defer r.writers.stop()
	defer r.cluster.SetFast(true)
	err := untilOK(ctx, pacedLimit, func(context.Context) error {
		if n := r.writers.writtenSince(begun); n < r.load.media {
			failures := r.writers.progress().errors
			return errors.Join(fmt.Errorf("%d of %d media are written", n, r.load.media), errors.Join(failures[:min(len(failures), 3)]...))
		}
		return nil
	})
	if err != nil {
		return err
	}
	r.cluster.SetFast(false)
	r.normalLatency = r.writers.latencyOver(ctx, r.load.period+r.second/5)
	r.tell("%s: nine in ten writes take at most %v", r.name, r.normalLatency.Round(time.Millisecond))

	watching, done := context.WithCancel(ctx)
	var watcher errgroup.Group
	watcher.Go(func() error { return r.watch(watching) })
	err = t.strike(r, ctx)
	done()
	if err := errors.Join(err, watcher.Wait(), ctx.Err()); err != nil {
		return fmt.Errorf("%s: %w", t.name, err)
	}
	failures := r.writers.progress().errors
	if r.add("errors", "count", goal{}, float64(len(failures)+r.excessErrors)); len(failures) > 0 {
		r.tell("  the first error: %v", failures[0])
	}
	return nil
}

// watch prints the media that are written in each 10 s, and counts Atoll's new segments. It misses those that last under a second.
func (r *overloadRow) watch(ctx context.Context) error {
	segments := map[string]bool{}
	list := func() error {
		if r.atoll == nil {
			return nil
		}
		return r.atoll.listSegments(segments)
	}
	err := list()
	before, begun, from := len(segments), time.Now(), time.Now()
	idleBefore, allBefore := machineTicks()
	for range retry.Every(ctx, time.Second) {
		if err = errors.Join(err, list()); time.Since(from) < 9500*time.Millisecond {
			continue
		}
		idle, all := machineTicks()
		r.tell("  %3.0f s: %4d media written, %d new segments; cores %.0f %% idle",
			time.Since(begun).Seconds(), r.writers.writtenSince(from), len(segments)-before, 100*(idle-idleBefore)/(all-allBefore))
		from, idleBefore, allBefore = time.Now(), idle, all
	}
	if r.atoll != nil {
		r.add("new segments", "each", goal{most: 3}, float64(len(segments)-before)/float64(r.load.media))
	}
	return err
}

func anyMedium(int) bool { return true }

// lastHost has neither Ceph's monitor nor its client.
const lastHost = 2

// loseServer watches a server's absence and its return. A wait includes the pause between two writes.
func (r *overloadRow) loseServer(ctx context.Context, signal syscall.Signal, absence time.Duration) error {
	var outage errgroup.Group
	outage.Go(func() error {
		if err := errors.Join(r.store.end(lastHost, signal), retry.Sleep(ctx, absence)); err != nil {
			return err
		}
		return r.store.start(ctx, lastHost)
	})
	r.add("longest wait", "s", goal{most: 30}, r.writers.longestWait(ctx, absence+2*r.second, anyMedium).Seconds())
	return outage.Wait()
}

func (r *overloadRow) restartAll(ctx context.Context) error {
	var ends, starts errgroup.Group
	for host := range r.cluster.Servers {
		ends.Go(func() error { return r.store.end(host, syscall.SIGKILL) })
	}
	if err := ends.Wait(); err != nil {
		return err
	}
	for host := range r.cluster.Servers {
		starts.Go(func() error { return r.store.start(ctx, host) })
	}
	r.add("longest wait", "s", goal{most: 60}, r.writers.longestWait(ctx, r.second*5/2, anyMedium).Seconds())
	return starts.Wait()
}

func (r *overloadRow) starve(ctx context.Context) error {
	err := onTenthOfCore(r.cluster.Servers[lastHost].Pid(), func() {
		others := r.writers.longestWait(ctx, 2*r.second, func(medium int) bool { return medium%3 != lastHost })
		r.add("others wait", "s", goal{most: 30}, others.Seconds())
	})
	if err == nil {
		r.add("wait afterwards", "s", goal{most: 10}, r.writers.longestWait(ctx, r.second, anyMedium).Seconds())
	}
	return err
}

// exceed measures the best rate, with one write at a time for each medium and no pauses. Then several writers for each
// medium offer that rate each.
func (r *overloadRow) exceed(ctx context.Context, times int) error {
	r.writers.setPeriod(0)
	if err := retry.Sleep(ctx, r.load.period); err != nil {
		return err
	}
	best, _ := rateOver(ctx, r.second/2, r.writers)
	if best == 0 {
		return errors.New("no write went through")
	}
	period := time.Duration(float64(r.load.media) / best * float64(time.Second))
	r.writers.setPeriod(period)
	lanes := []*pacedWriters{r.writers}
	for lane := 1; lane < times; lane++ {
		lanes = append(lanes, startWriters(ctx, r.store, r.load.media, lane, period))
	}
	rate, slowest := rateOver(ctx, r.second, lanes...)
	r.writers.setPeriod(r.load.period)
	for _, excess := range lanes[1:] {
		excess.stop()
		r.excessErrors += len(excess.progress().errors)
	}
	r.add("best rate", "writes/s", goal{}, best)
	r.add("rate", "of the best", goal{least: 0.8}, rate/best)
	r.add("slowest medium", "of its share", goal{least: 0.5}, slowest)
	err := retry.Sleep(ctx, 10*time.Second)
	r.add("p90 after 10 s", "of before", goal{most: 3}, float64(r.writers.latencyOver(ctx, r.load.period))/float64(r.normalLatency))
	return err
}
