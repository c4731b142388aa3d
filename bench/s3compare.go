package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/retry"
)

// largeObjects is the number that a round writes. It is fixed, so that every store does the same work in bounded space.
const largeObjects = 2 * s3Clients

func (b *versionsBench) largeObjectSize() int64 { return max(64/b.scale, 1) * piece }

// storeKind is a store that the comparison can start.
type storeKind struct {
	name  string
	peer  bool // Atoll's goal is to be faster than every peer.
	start func(context.Context, *cleanups) (*objectStore, error)
}

const ownStore = "Atoll"

// storeKinds returns the stores that -targets chooses.
func (b *versionsBench) storeKinds() []storeKind {
	minio := func(osync string) func(context.Context, *cleanups) (*objectStore, error) {
		return func(ctx context.Context, undo *cleanups) (*objectStore, error) { return b.startMinIO(ctx, undo, osync) }
	}
	var kinds []storeKind
	for _, build := range b.binaries() { // The second binary counts as a peer.
		kinds = append(kinds, storeKind{ownStore + build.suffix, build.suffix != "", func(ctx context.Context, undo *cleanups) (*objectStore, error) {
			own := &versionsBench{options: b.options}
			own.bin = build.bin
			s, _, err := own.startAtollS3(ctx, undo)
			return s, err
		}})
	}
	kinds = append(kinds, []storeKind{{"MinIO", true, minio("on")}, {"Garage", true, b.startGarage}, {"radosgw", true, b.startRadosGW}}...)
	kinds = slices.DeleteFunc(kinds, func(k storeKind) bool { return !b.targets.MatchString(strings.ToLower(k.name)) })
	if b.targets.String() != "" && b.targets.MatchString("unsynced") { // This is MinIO's default, with which it does not sync its renames.
		kinds = append(kinds, storeKind{"MinIO unsynced", false, minio("off")})
	}
	return kinds
}

// objectRow has one measurement's value for each store and round.
type objectRow struct {
	what, unit string
	values     map[string][]float64
}

// objectResults has the rows in the order in which they first come.
type objectResults []objectRow

func (r *objectResults) add(what, unit, store string, value float64) {
	i := slices.IndexFunc(*r, func(row objectRow) bool { return row.what == what })
	if i < 0 {
		i, *r = len(*r), append(*r, objectRow{what, unit, map[string][]float64{}})
	}
	(*r)[i].values[store] = append((*r)[i].values[store], value)
}

// report adds each store's figures to a table, and then Atoll's ratio in each round to the peer with the best median.
func (r objectResults) report(t *table, kinds []storeKind) {
	for _, row := range r {
		bound, fastest := goal{least: 1}, slices.MaxFunc[[]string]
		if row.unit == "ms" {
			bound, fastest = goal{most: 1}, slices.MinFunc[[]string]
		}
		var peers []string
		for _, k := range kinds {
			for _, v := range row.values[k.name] {
				t.add(row.what+", "+k.name, row.unit, goal{}, v)
			}
			if k.peer && len(row.values[k.name]) > 0 {
				peers = append(peers, k.name)
			}
		}
		if len(peers) == 0 {
			continue
		}
		peer := fastest(peers, func(a, b string) int { return cmp.Compare(middle(row.values[a]), middle(row.values[b])) })
		own, other := row.values[ownStore], row.values[peer]
		for i := range min(len(own), len(other)) {
			t.add(row.what+", Atoll of "+peer, "×", bound, own[i]/other[i])
		}
	}
}

// s3Peers compares listing, PUT and GET with MinIO, Garage and radosgw. Each round begins with another store.
//
// A store is started for each round and removed after it. So no other store's background work disturbs it, and
// only one takes space: Garage and radosgw would keep deleted data for ten minutes and two hours.
func (b *versionsBench) s3Peers(ctx context.Context) error {
	kinds := b.storeKinds()
	if len(kinds) == 0 {
		return fmt.Errorf("%w: -targets %s matches no store", errSkipped, b.targets)
	}
	var results objectResults
	defer func() { results.report(&b.table, kinds) }()
	for round := range b.rounds {
		for i := range kinds {
			k := kinds[(i+round)%len(kinds)]
			b.tell("round %d  %s", round+1, k.name)
			if err := b.measureStore(ctx, k, &results); errors.Is(err, errSkipped) {
				fmt.Printf("%s is %v\n", k.name, err)
			} else if err != nil {
				return fmt.Errorf("%s: %w", k.name, err)
			}
		}
	}
	return nil
}

func (b *versionsBench) measureStore(ctx context.Context, k storeKind, results *objectResults) (err error) {
	var undo cleanups
	defer undo.run(&err)
	s, err := k.start(ctx, &undo)
	if err != nil {
		return err
	}
	// measure prints where the time went and what the disk did for each byte, which shows caching and deduplication.
	measure := func(what, unit string, work func() (value float64, bytes int64, err error)) error {
		before := s.usage()
		value, bytes, err := work()
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		client, servers := cpu(os.Getpid())-before.client, cpu(s.pids...)-before.servers
		results.add(what, unit, k.name, value)
		err = s.awaitQuiet(ctx)
		line := fmt.Sprintf("  %-13s %5s %-5s  client %2.0f %% of CPU", what, number(value), unit, 100*client.Seconds()/(client+servers).Seconds())
		if after := s.usage(); bytes > 0 {
			line += fmt.Sprintf("; disk writes %s×, reads %s×", number(float64(after.written-before.written)/float64(bytes)), number(float64(after.read-before.read)/float64(bytes)))
		}
		b.tell("%s", line)
		return err
	}

	// The listing comes first, so that all stores have the same keys, and these warm them up.
	const listed = s3Page + 100
	key := func(n int64) string { return fmt.Sprintf("listed/%08d", n) }
	if err := inOrder(ctx, extent{count: listed}, 2*s3Clients, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n), nil) }); err != nil {
		return err
	}
	if err := s.awaitQuiet(ctx); err != nil {
		return err
	}
	err = measure("page of 1,000", "ms", func() (float64, int64, error) {
		took, err := s.pageTime(ctx, "listed/", key, listed)
		return took, 0, err
	})
	if err != nil {
		return err
	}

	for _, size := range []int64{page, b.largeObjectSize()} {
		what, unit, factor, minCalls, putTime := "4 KiB", "/s", 1.0, int64(s3Clients), b.second
		if size > page {
			what, unit, factor, minCalls, putTime = fmt.Sprint(size/piece, " MiB"), "MiB/s", float64(size/piece), largeObjects, 0
		}
		// Each object begins at another of these bytes, because Garage stores equal blocks only once.
		data := make([]byte, size+piece)
		rand.Read(data)
		key := func(n int64) string { return fmt.Sprintf("%d/%08d", size, n) }
		var count int64
		err := measure("PUT "+what, unit, func() (rate float64, _ int64, err error) {
			rate, count, err = callRate(ctx, minCalls, putTime, func(ctx context.Context, n int64) error { return s.put(ctx, n, key(n), data[n%piece:][:size]) })
			return rate * factor, count * size, err
		})
		if err != nil {
			return err
		}
		err = measure("GET "+what, unit, func() (float64, int64, error) {
			rate, calls, err := callRate(ctx, minCalls, b.second, func(ctx context.Context, n int64) error { return s.get(ctx, n, key(n*7919%count), int(size)) })
			return rate * factor, calls * size, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// callRate runs s3Clients clients until they have made minCalls calls and a time has passed.
// It returns the calls a second, and their number. The calls are numbered without a gap.
func callRate(ctx context.Context, minCalls int64, during time.Duration, call func(ctx context.Context, n int64) error) (float64, int64, error) {
	g, ctx := errgroup.WithContext(ctx)
	var admitted, calls atomic.Int64
	start := time.Now()
	for range s3Clients {
		g.Go(func() (err error) {
			for err == nil && (admitted.Add(1) <= minCalls || time.Since(start) < during) {
				err = call(ctx, calls.Add(1)-1)
			}
			return err
		})
	}
	err := g.Wait()
	return float64(calls.Load()) / time.Since(start).Seconds(), calls.Load(), err
}

// storeUsage has the processor time of this program and of a store's servers, and the servers' bytes from and to the disk.
type storeUsage struct {
	client, servers time.Duration
	read, written   int64
}

func (s *objectStore) usage() storeUsage {
	u := storeUsage{client: cpu(os.Getpid()), servers: cpu(s.pids...)}
	for _, pid := range s.pids {
		read, _ := procValue(pid, "io", "read_bytes") // A kernel that does not count shows as zeros.
		written, _ := procValue(pid, "io", "write_bytes")
		u.read, u.written = u.read+read, u.written+written
	}
	return u
}

// awaitQuiet waits up to ten seconds until the servers hardly compute or write, so that one row's remaining work does not slow the next.
func (s *objectStore) awaitQuiet(ctx context.Context) error {
	const interval = 200 * time.Millisecond
	defer unix.Sync()
	for start := time.Now(); time.Since(start) < 10*time.Second; {
		before := s.usage()
		err := retry.Sleep(ctx, interval)
		if after := s.usage(); err != nil || after.servers-before.servers < interval/10 && after.written-before.written < piece {
			return err
		}
	}
	return nil
}
