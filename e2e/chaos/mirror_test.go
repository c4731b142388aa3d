package chaos

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A writer counts through the media of a mirror: round n fills a stripe of the volume "first" with n,
// then adds n to a key of the database, then fills a stripe of "second". So one moment has
// first >= key >= second >= first-1, and each volume has exactly the newest rounds.
const (
	mirrorStripes     = 32
	mirrorStripeBytes = 256 << 10
)

var mirrorMedia = []string{"first", database, "second"}

// newSite makes a cluster of three controllers in a world that has others.
func newSite(t *testing.T, w *rig.World, name string) *Cluster {
	t.Helper()
	c := &Cluster{World: w, log: testLog(t)}
	t.Cleanup(func() {
		if t.Failed() {
			var b strings.Builder
			c.Logs(&b, 60)
			t.Log(b.String())
		}
	})
	var err error
	c.keys, err = newKeys(w.Path(name + "-keys"))
	must(t, err)
	for i := range 3 {
		must(t, c.join(t.Context(), fmt.Sprint(name, i+1), true))
	}
	c.Clients, err = w.AddHost(name + "-clients")
	must(t, err)
	_, err = c.Healthy(t.Context(), healLimit)
	must(t, err)
	return c
}

// insist repeats a command at one server after the other until it succeeds.
func insist(t *testing.T, c *Cluster, args ...string) (out string) {
	t.Helper()
	tries := 0
	_, err := rig.Eventually(t.Context(), healLimit, strings.Join(args, " "), func(ctx context.Context) (err error) {
		tries++
		if out, err = c.Servers[tries%len(c.Servers)].Atoll(ctx, args...); err != nil && tries%20 == 1 {
			t.Log(err)
		}
		return err
	})
	must(t, err)
	return out
}

// addRemote makes other a remote of c.
func addRemote(t *testing.T, c, other *Cluster, name string) {
	t.Helper()
	login, ca := c.World.Path(name+".login"), c.World.Path(name+".ca")
	must(t, os.WriteFile(login, []byte("peer:a password\n"), 0o600))
	must(t, os.WriteFile(ca, []byte(insist(t, other, "certificate", "authority")), 0o600))
	add := exec.CommandContext(t.Context(), c.World.Program, "user", "add", "peer", "--admin", "--server", other.Servers[0].Socket())
	add.Env, add.Stdin = other.Servers[0].Environ(), strings.NewReader("a password\n")
	if out, err := add.CombinedOutput(); err != nil {
		t.Fatalf("add a user: %v: %s", err, out)
	}
	var addresses []string
	for _, s := range other.Servers {
		addresses = append(addresses, s.API())
	}
	insist(t, c, "remote", "add", name, "atoll://"+strings.Join(addresses, ","), "--credentials-file", login, "--remote-ca-file", ca)
}

// writeRound writes one round, and may be repeated.
func writeRound(ctx context.Context, c *Cluster, s *Server, n uint64) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	stripe := make([]byte, mirrorStripeBytes)
	for i := 0; i < len(stripe); i += 8 {
		binary.BigEndian.PutUint64(stripe[i:], n)
	}
	fill := func(volume string) error {
		conn, err := c.dialVolume(ctx, s, volume)
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.WriteAt(ctx, stripe, int64(n%mirrorStripes)*mirrorStripeBytes, true)
	}
	r := redisConn{at: s}
	defer r.disconnect()
	if err := fill("first"); err != nil {
		return err
	}
	// A write that timed out may still arrive, and must not decrease the key.
	if err := r.redis().ZAdd(ctx, "rounds", redis.Z{Score: float64(n), Member: n}).Err(); err != nil {
		return err
	}
	return fill("second")
}

// startWriter writes the rounds after acked. stop returns when a whole round is done.
func startWriter(t *testing.T, c *Cluster, acked *atomic.Uint64) (stop func()) {
	var stopping atomic.Bool
	done := make(chan struct{})
	go func() {
		defer close(done)
		for at := 0; retry.Sleep(t.Context(), 200*time.Millisecond) == nil; {
			if writeRound(t.Context(), c, c.Servers[at%len(c.Servers)], acked.Load()+1) != nil {
				at++
			} else if acked.Add(1); stopping.Load() {
				return
			}
		}
	}()
	t.Cleanup(func() { <-done })
	return func() {
		stopping.Store(true)
		select {
		case <-done:
		case <-time.After(healLimit):
			t.Fatal("the source takes no writes")
		}
	}
}

// errTorn says that a reader has seen what the source never held.
var errTorn = errors.New("not a whole snapshot")

// volumeRound returns the newest round in a volume, whose stripe may be half written.
func volumeRound(ctx context.Context, c *Cluster, s *Server, volume string) (newest uint64, err error) {
	conn, err := c.dialVolume(ctx, s, volume)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	data := make([]byte, mirrorStripes*mirrorStripeBytes)
	if err := conn.ReadAt(ctx, data, 0); err != nil {
		return 0, err
	}
	for off := 0; off < len(data); off += blockBytes {
		newest = max(newest, binary.BigEndian.Uint64(data[off:]))
	}
	for off := 0; off < len(data); off += 8 {
		n, stripe := binary.BigEndian.Uint64(data[off:]), uint64(off/mirrorStripeBytes)
		if n+mirrorStripes < newest || n != 0 && n%mirrorStripes != stripe || n == 0 && stripe != 0 && stripe < newest {
			return 0, fmt.Errorf("%s has round %d at %d, and round %d: %w", volume, n, off, newest, errTorn)
		}
	}
	return newest, nil
}

// mirroredRound reads a cluster's media and checks that they are of one moment.
func mirroredRound(ctx context.Context, c *Cluster, s *Server) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var before, after struct{ Mirrors []struct{ Snapshot string } }
	err := s.Ask(ctx, &before, "mirror", "ls", "all")
	first, err1 := volumeRound(ctx, c, s, "first")
	last, err2 := volumeRound(ctx, c, s, "second")
	if err := errors.Join(err, err1, err2, s.Ask(ctx, &after, "mirror", "ls", "all")); err != nil {
		return 0, err
	}
	if before.Mirrors[0] != after.Mirrors[0] {
		return 0, errors.New("a newer snapshot has come meanwhile")
	}
	if last > first || last+1 < first {
		return 0, fmt.Errorf("the volumes have the rounds %d and %d: %w", first, last, errTorn)
	}
	r := redisConn{at: s}
	defer r.disconnect()
	keys, err := r.redis().ZCard(ctx, "rounds").Uint64()
	if err == nil && (keys < last || keys > first) { // Connections switch to a new snapshot a moment later.
		err = fmt.Errorf("the database has round %d, and the volumes %d and %d", keys, first, last)
	}
	return last, err
}

// reaches waits until a cluster has a round, and fails immediately on an inconsistent state.
func reaches(t *testing.T, c *Cluster, round uint64) (got uint64) {
	t.Helper()
	tries := 0
	took, err := rig.Eventually(t.Context(), healLimit, "round "+strconv.FormatUint(round, 10), func(ctx context.Context) (err error) {
		tries++
		if got, err = mirroredRound(ctx, c, c.Servers[tries%len(c.Servers)]); errors.Is(err, errTorn) {
			t.Fatal(err)
		}
		if err == nil && got < round {
			_ = retry.Sleep(ctx, time.Second)
			err = fmt.Errorf("it has round %d", got)
		}
		return err
	})
	must(t, err)
	t.Logf("round %d is there after %v", got, took.Round(time.Second))
	return got
}

// A mirror between two clusters of three hosts stays consistent and catches up through cuts, kills and full disks, and
// reverses its direction. The small size kills one server of each cluster, has a short cut, and fills no disks.
func TestMirrorAcrossHosts(t *testing.T) {
	tiertest.Extended(t)
	if !inWorld(t) {
		return
	}
	full := tiertest.FullSize() || os.Getenv("CHAOS_MIRROR") != ""
	w := newWorld(t)
	east, west := newSite(t, w, "east"), newSite(t, w, "west")
	addRemote(t, west, east, "east")
	addRemote(t, east, west, "west")
	insist(t, east, "volume", "create", "first", "8M")
	insist(t, east, "volume", "create", "second", "8M")
	insist(t, east, "db", "create", database)
	insist(t, west, append([]string{"mirror", "create", "all", "east", "--interval", "10s"}, mirrorMedia...)...)

	rng := rand.New(rand.NewPCG(tiertest.Seed(t), 0))
	var acked atomic.Uint64
	stop := startWriter(t, east, &acked)
	reaches(t, west, 1)

	// interrupt begins a transfer, and injects a fault at some point during it.
	interrupt := func(follower *Cluster, fault func()) {
		synced := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer close(synced)
			_, _ = follower.Servers[0].Atoll(ctx, "mirror", "sync", "all")
		}()
		must(t, retry.Sleep(t.Context(), time.Duration(rng.IntN(800))*time.Millisecond))
		fault()
		cancel()
		<-synced
	}
	cut := func() { must(t, w.Partition(Hosts(east.Servers...), Hosts(west.Servers...))) }
	start := func(servers ...*Server) {
		failed := make(chan error)
		for _, s := range servers {
			go func() { failed <- s.Start(t.Context()) }()
		}
		for range servers {
			must(t, <-failed)
		}
	}
	for _, c := range []*Cluster{east, west} {
		victims := c.Servers
		if !full {
			victims = victims[:1]
		}
		for _, s := range victims {
			t.Log("kill", s.Name)
			interrupt(west, s.Kill)
			reaches(t, west, acked.Load()+1)
			start(s)
			_, err := c.Healthy(t.Context(), healLimit)
			must(t, err)
		}
		t.Log("kill the whole cluster of", c.Servers[0].Name)
		interrupt(west, func() {
			for _, s := range c.Servers {
				s.Kill()
			}
		})
		start(c.Servers...)
		reaches(t, west, acked.Load()+1)
	}

	t.Log("cut the clusters apart")
	interrupt(west, cut)
	if full {
		must(t, retry.Sleep(t.Context(), 70*time.Second)) // This lets the connections time out.
	}
	reaches(t, west, 1)
	must(t, w.Heal())
	reaches(t, west, acked.Load()+1)

	if full && !w.OnDisk {
		t.Log("fill the follower's disks")
		for _, s := range west.Servers {
			must(t, s.Fill())
		}
		must(t, retry.Sleep(t.Context(), 30*time.Second))
		if _, err := west.Servers[0].Atoll(t.Context(), "mirror", "sync", "all"); err == nil {
			t.Error("a full follower is up to date")
		} else {
			t.Log(err)
		}
		reaches(t, west, 1)
		for _, s := range west.Servers {
			must(t, s.Empty())
		}
		reaches(t, west, acked.Load()+1)
	}

	t.Log("lose the source, and fail back")
	interrupt(west, cut)
	insist(t, west, "mirror", "promote", "all", "--force")
	stop()
	acked.Store(reaches(t, west, 1))
	stop = startWriter(t, west, &acked)
	must(t, w.Heal())
	insist(t, east, "mirror", "demote", "all")
	insist(t, east, "mirror", "resync", "all")
	reaches(t, east, acked.Load()+1)
	stop()
	insist(t, west, "mirror", "demote", "all")
	insist(t, east, "mirror", "promote", "all")
	if got := reaches(t, east, acked.Load()); got != acked.Load() {
		t.Errorf("east has round %d, want %d", got, acked.Load())
	}
	for _, c := range []*Cluster{east, west} {
		for _, name := range mirrorMedia {
			_, err := rig.Eventually(t.Context(), healLimit, "few versions of "+name, func(ctx context.Context) error {
				var list struct{ Versions []struct{ Number uint64 } }
				err := c.Servers[0].Ask(ctx, &list, "versions", name, "--all")
				if err == nil && len(list.Versions) > 5 { // The five are two snapshots, a pending one, the diverged one and its branch point.
					err = fmt.Errorf("it has %v", list.Versions)
				}
				return err
			})
			must(t, err)
		}
		must(t, c.Check(t.Context(), c.Servers[0]))
		must(t, errors.Join(c.Stop(), c.Crashes()))
	}
}
