package cluster

import (
	"context"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/metrics"
	"runtime/pprof"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"
	_ "unsafe" // The directive go:linkname needs it.

	"github.com/atollstore/atoll/internal/base/crypt/crypttest"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// workDir is the run's temporary directory, by a name that is the same in every process.
const workDir = "/proc/self/cwd"

// world is the state of one run.
type world struct {
	t     *testing.T
	ctx   context.Context
	seed  uint64
	rng   *rand.Rand
	plan  plan
	began time.Time
	// scripted selects a history of script_test.go. The seed then draws only its details.
	scripted bool

	net      *hosttest.Net
	cuts     map[[2]string]int // Overlapping faults cut a link several times.
	etcd     *kv.Memory
	machines []*machine
	live     map[string]*process // The key is the process's name as a client of etcd.

	segments map[string]bool // These segment files have been on some disk.

	backups   []*catalog.Backup // The operator takes one of the metadata before each episode.
	lostNodes []lostNode        // The disks of these nodes are gone.
	snapshots []snapshot        // A hypervisor takes one of all running machines before each episode.
	reverted  bool              // Something has gone back in time.
	// codedOnOneHost says that a code was chosen for the disks of the only host. With a second host, status would rightly
	// stay degraded until there are enough for that code.
	codedOnOneHost bool

	endedRights []endedRight // No restore or revert may bring one back.

	media             []*medium
	s3Key, s3Secret   string
	keys              []string // These are the names of the cluster keys, the newest first.
	diskVanished      bool     // A disk was unmounted since the cluster was last healthy, so its replicas may seem damaged.
	keyStreams        crypttest.Ledger
	lastChange        time.Time // A fault or an operator's action began or ended then.
	lastID, lastEvent int64
	past              []string // past lists what has been covered.
	undo              []func() // The operator calls these once the faults have ended.

	rule            *rule    // rule is nil while the cluster has none.
	copiedByCommand []string // The remote must keep these versions.

	locks []*lock // These were asked for, and may hold.
	vault *medium // This bucket has Object Lock while there are locks.

	mountPoints []*mountPoint
	unconfirmed map[fileWrite]int // These writes are running, or have failed.
	allDurable  bool              // No client has written since all servers crashed, so a reader need not sync.
}

// stableProtoJSON keeps protobuf from adding spaces by the program's hash, which would change the time on a link.
//
//go:linkname stableProtoJSON google.golang.org/protobuf/internal/detrand.Disable
func stableProtoJSON()

// TestOneSeed is the program that the other tests run. It writes its trace to the standard output.
func TestOneSeed(t *testing.T) {
	if os.Getenv("ATOLL_SIM_PROCESS") == "" {
		tiertest.Separate(t, "make simulate")
	}
	seed := tiertest.SeedOr(t, 0)
	stableProtoJSON()
	cryptotest.SetGlobalRandom(t, seed)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
		w := &world{
			t: t, ctx: context.Background(), seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), began: time.Now(),
			net: hosttest.NewNet(seed), cuts: map[[2]string]int{}, live: map[string]*process{}, unconfirmed: map[fileWrite]int{},
			segments: map[string]bool{},
		}
		go w.collectGarbage()
		script := findScript(os.Getenv(scriptVariable))
		w.scripted = script != nil
		if w.scripted {
			script(w)
		} else {
			w.run()
		}
		w.logf("%s%v", passedMark, time.Since(w.began))
		os.Exit(0) // Some of Pebble's goroutines never end, so the bubble cannot.
	})
}

// heapLimit forces a collection in a run whose servers allocate much while its clients do little.
const heapLimit = 6 << 30

func heapBytes() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// collectGarbage replaces the runtime's pacing, which depends on the real clock.
func (w *world) collectGarbage() {
	const workPerCollection = 1500 // A client's event, or half a second of a server, counts as one.
	for collected, ticks := 0, 1; ; ticks++ {
		time.Sleep(time.Second / 2)
		if work := int(w.lastEvent) + ticks*len(w.machines); work > collected+workPerCollection || heapBytes() > heapLimit {
			collected = work
			synctest.Wait()
			runtime.GC()
			if live := heapBytes(); live > heapLimit/2 {
				w.failf("the run keeps %d MiB in memory", live>>20)
			}
		}
		if ticks%120 == 0 { // The line shows progress, and where two runs of a seed part.
			w.logf("%d events, %d copysets", w.lastEvent, w.judgeCopysets())
		}
	}
}

// judgeCopysets counts the copysets. They are never deleted, so a fault must not add them as fast as clients write.
func (w *world) judgeCopysets() (count int) {
	const limit = 1000
	for _, m := range filter(w.machines, (*machine).serves) {
		count = max(count, len(m.process.server.Nodes().State().Copysets))
	}
	if count > limit {
		w.failf("the catalog has %d copysets, want at most %d", count, limit)
	}
	return count
}

// These marks begin the lines of a trace that the driver reads.
const (
	passedMark  = "passed after "
	findingMark = "FINDING: "
	coveredMark = "covered: "
)

func (w *world) logf(format string, args ...any) {
	fmt.Printf("%s sim %s\n", time.Now().UTC().Format(clockFormat), fmt.Sprintf(format, args...))
}

const clockFormat = "15:04:05.000000"

// failf reports a finding and ends the run.
func (w *world) failf(format string, args ...any) {
	w.logf(findingMark+format, args...)
	_ = pprof.Lookup("goroutine").WriteTo(os.Stdout, 1)
	os.Exit(1)
}

func (w *world) must(what string, err error) {
	if err != nil {
		w.failf("%s: %v", what, err)
	}
}

// within retries until try succeeds. It is a finding if that takes longer than limit.
func (w *world) within(limit time.Duration, what string, try func() error) {
	logged := time.Now()
	for began := time.Now(); ; time.Sleep(min(time.Second/4+time.Since(began)/16, 10*time.Second)) {
		err := try()
		if time.Since(began) > limit {
			w.failf("%s: not within %v: %v", what, limit, err)
		}
		if err == nil {
			return
		}
		if time.Since(logged) > time.Minute/2 {
			logged = time.Now()
			w.logf("waiting: %s: %v", what, err)
		}
	}
}

// covered notes that a feature or fault has taken effect.
func (w *world) covered(name string) {
	w.past = append(w.past, name)
	w.logf("%s%s", coveredMark, name)
}

func (w *world) nextID() int64 {
	w.lastID++
	return w.lastID
}

// now returns a point in the order of all clients' events.
func (w *world) now() int64 {
	w.lastEvent++
	return w.lastEvent
}

func (w *world) oneIn(n int) bool { return w.rng.IntN(n) == 0 }

// between draws a duration, as often from each power of two.
func (w *world) between(lo, hi time.Duration) time.Duration {
	from := lo << w.rng.IntN(bits.Len64(uint64(hi/lo)))
	return from + time.Duration(w.rng.Int64N(int64(min(from, hi-from))+1))
}

func pick[T any](w *world, from ...T) T { return from[w.rng.IntN(len(from))] }

// subset draws about half of a list, and at least one.
func subset[T any](w *world, all []T) (some []T) {
	for len(some) == 0 {
		some = filter(all, func(T) bool { return w.oneIn(2) })
	}
	return some
}

func filter[T any](all []T, keep func(T) bool) (some []T) {
	for _, x := range all {
		if keep(x) {
			some = append(some, x)
		}
	}
	return some
}
