package cluster

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// These are the goals of a cluster near its limit.
const (
	writtenAgainLimit = 30 * time.Second // No medium goes without a write for longer when one server fails.
	coldStartLimit    = time.Minute      // The same holds from the start of all servers.
	reliefLimit       = 10 * time.Second // This long after an excess of load or a lack of processor time, all is normal.
	segmentsPerMedium = 3                // A trouble creates at most so many, on average.
	shareOfBestRate   = 0.8              // So much goes through under an excess of load.
)

// load is a cluster of three servers with one disk each, and the steady writes that it carries.
type load struct {
	name     string
	disk     diskModel
	callCost time.Duration
	flags    []string
	media    map[*kind]int
	period   time.Duration // Each medium gets one durable write of 4 KiB in this time.
}

// flushed is a volume with the default cache mode, whose client flushes each write.
var flushed = &kind{guest.name, 128, 64, dialNBD(nbdConnection{flushesWrites: true})}

// These are the rig's disks.
var (
	rigHardDisk = diskModel{"hdd", 6500 * time.Microsecond, 8 * time.Millisecond, 150e6}
	rigSSD      = diskModel{"ssd", 0, 5 * time.Millisecond, 400e6}
	rigSlowSSD  = diskModel{"ssd", 0, 100 * time.Millisecond, 400e6}
	instantDisk = diskModel{"ssd", 0, time.Microsecond, 1e12}
)

const usualCallCost = 30 * time.Microsecond

var (
	hardDisks   = load{"hard-disks", rigHardDisk, usualCallCost, nil, map[*kind]int{flushed: 300}, 6 * time.Second}
	slowFlushes = load{"slow-flushes", rigSlowSSD, usualCallCost, nil, map[*kind]int{flushed: 100}, time.Second}
	noSpares    = load{"no-spares", rigSlowSSD, usualCallCost, []string{"--spare", "0"}, map[*kind]int{flushed: 100}, time.Second}
	manyMedia   = load{"ssds", rigSSD, usualCallCost, nil, map[*kind]int{flushed: 900, fileSystem: 50, database: 50}, time.Second}
	// Several clients may write to each of these volumes.
	sharedVolumes = load{"shared-volumes", rigHardDisk, usualCallCost, nil, map[*kind]int{writethrough: 300}, 6 * time.Second}
	// These processors are so slow that few writes, which are cheap to simulate, need far more than a tenth of them.
	slowProcessors = load{"slow-processors", rigSSD, 500 * time.Microsecond, nil, map[*kind]int{flushed: 90, fileSystem: 5, database: 5}, time.Second}
)

// overload is a run in which a trouble strikes a loaded cluster.
type overload struct {
	load
	troubleName string
	trouble     func(*loadedCluster)
}

func overloads() (all []overload) {
	for _, l := range []load{hardDisks, slowFlushes, noSpares, manyMedia} {
		all = append(all,
			overload{l, "kill", func(c *loadedCluster) { c.loseServer(killFault, writtenAgainLimit+5*time.Second) }},
			overload{l, "stop", func(c *loadedCluster) { c.loseServer(restartFault, writtenAgainLimit+5*time.Second) }},
			overload{l, "restart", func(c *loadedCluster) { c.loseServer(killFault, 2*time.Second) }},
			overload{l, "all", (*loadedCluster).restartAll},
		)
	}
	return append(all,
		overload{sharedVolumes, "twice", func(c *loadedCluster) { c.exceed(2) }},
		overload{sharedVolumes, "fivefold", func(c *loadedCluster) { c.exceed(5) }},
		overload{slowProcessors, "starved", (*loadedCluster).starve},
	)
}

func (o overload) script() string { return o.name + "/" + o.troubleName }

// loadedCluster is the state of such a run.
type loadedCluster struct {
	*world
	*crowd
	normalLatency  time.Duration
	segmentsBefore int
	wrongAdvice    string // Status has advised to start nodes, although all were up.
}

// figureMark begins the lines of a trace that TestOverload prints.
const figureMark = "figures: "

func (o overload) run(w *world) {
	w.logf("episode: overload, %s", o.script())
	c := o.start(w)
	go c.report()
	go c.watchStatus()
	o.trouble(c)
	c.judgeEffects()
	c.stop()
	c.checkValues()
	w.covered("overload")
}

// start sets the cluster up at no cost, and returns once it has carried its load for a while.
func (l load) start(w *world) *loadedCluster {
	w.scripted = true
	w.plan = plan{
		settings: append([]string{"--memory", "4G"}, l.flags...), models: []diskModel{instantDisk},
		embeddedEtcd: true, etcdDelay: time.Millisecond / 2, stripes: -1,
	}
	w.net.SetBandwidth(10e9 / 8)
	w.startServers(scriptedServers, func(int) *machine {
		m := w.newMachine(false, 1)
		d := m.disks[0]
		d.class, d.sharedFlush = l.disk.class, true
		d.files.ShareFlush()
		d.files.SetSize(1 << 40)
		return m
	})
	w.within(requestLimit, "the cluster becomes healthy", w.healthy)
	time.Sleep(takeoverLimit) // The first copysets get their members, and the nodes write their spare files.
	for _, k := range []*kind{flushed, writethrough, fileSystem, database} {
		for range l.media[k] {
			w.must("create a medium", errorOf(w.createMediumOf(k)))
		}
	}
	c := &loadedCluster{world: w, crowd: w.startCrowd(0, l.period)}
	w.within(requestLimit, "the first writes", func() error { return noneOf(unwrittenSince(c.writers, w.began)) })
	w.within(requestLimit, "the loaded cluster is healthy", w.healthy)
	for _, m := range w.machines {
		m.disks[0].diskModel, m.cpu.callCost = l.disk, l.callCost
	}
	c.normalLatency = c.latencyOver(6 * time.Second)
	c.segmentsBefore = len(w.segments)
	w.logf(figureMark+"%d media in %d segments; nine in ten writes take at most %v", len(w.media), len(w.segments), c.normalLatency.Round(time.Millisecond))
	return c
}

func noneOf(waiting []*steadyWriter) error {
	if len(waiting) > 0 {
		return fmt.Errorf("%d media wait, such as %s at %v", len(waiting), waiting[0].name, waiting[0].at)
	}
	return nil
}

func (c *loadedCluster) newSegments() int { return len(c.segments) - c.segmentsBefore }

// report adds the figures of each 10 s to the trace.
func (c *loadedCluster) report() {
	const interval = 10 * time.Second
	m := c.machines[0]
	for began := time.Now(); ; {
		from, disk, cpu := time.Now(), m.disks[0].used, m.cpu.used
		latency := c.latencyOver(interval - time.Microsecond) // The line precedes a finding at the interval's end.
		c.logf(figureMark+"%3.0f s: %4d media written, nine in ten writes within %v, %d new segments, %d errors; %v has its disk %d %% busy, its processor %d %%",
			time.Since(began).Seconds(), len(c.writers)-len(unwrittenSince(c.writers, from)), latency.Round(time.Millisecond), c.newSegments(), len(c.errors),
			m, 100*(m.disks[0].used-disk)/interval, 100*(m.cpu.used-cpu)/interval)
	}
}

// watchStatus notes advice to start nodes while all have been up for a while.
func (c *loadedCluster) watchStatus() {
	for upSince := time.Now(); ; time.Sleep(5 * time.Second) {
		if slices.ContainsFunc(c.machines, func(m *machine) bool { return !m.isUp() || m.cpu.starved > 0 }) {
			upSince = time.Now()
		}
		if time.Since(upSince) < takeoverLimit {
			continue
		}
		status, _ := ask(c.world, c.machines[0].process.api.Cluster.GetStatus, &atollv1.GetStatusRequest{}) // A server that does not answer advises nothing.
		for _, p := range status.GetProblems() {
			if adviceToStart.MatchString(p.Fix) {
				c.wrongAdvice = cmp.Or(c.wrongAdvice, p.Text+": "+p.Fix)
			}
		}
	}
}

var adviceToStart = regexp.MustCompile(`\bstart (the|that|its) (node|server)`)

// judgeEffects has the goals that hold in every trouble.
func (c *loadedCluster) judgeEffects() {
	switch {
	case len(c.errors) > 0:
		c.failf("clients got %d errors, first of %s", len(c.errors), c.errors[0])
	case c.newSegments() > segmentsPerMedium*len(c.media):
		c.failf("%d media got %d new segments, want at most %d for each", len(c.media), c.newSegments(), segmentsPerMedium)
	case c.wrongAdvice != "":
		c.failf("all servers are up, but status says: %s", c.wrongAdvice)
	}
}

// expectWrites demands for some time that none of the writers goes without an acknowledgement for longer than limit.
func (c *loadedCluster) expectWrites(writers []*steadyWriter, limit, length time.Duration) {
	time.Sleep(limit)
	for end := time.Now().Add(length - limit); ; time.Sleep(time.Second) {
		c.must(fmt.Sprint("no write for ", limit), noneOf(unwrittenSince(writers, time.Now().Add(-limit))))
		if c.judgeEffects(); !time.Now().Before(end) {
			return
		}
	}
}

// victim is never the first machine, whose figures are reported.
func (c *loadedCluster) victim() *machine { return pick(c.world, c.machines[1:]...) }

// loseServer takes one server away, and watches its absence and its return.
func (c *loadedCluster) loseServer(f fault, absence time.Duration) {
	go c.inject(f, c.victim(), absence)
	time.Sleep(time.Second) // Writes that were under way prove nothing.
	c.expectWrites(c.writers, writtenAgainLimit-time.Second, absence+writtenAgainLimit+10*time.Second)
	c.must("the server's return", c.allServe())
}

func (c *loadedCluster) restartAll() {
	f := pick(c.world, killFault, restartFault)
	concurrently(c.machines, func(m *machine) { c.inject(f, m, 2*time.Second) })
	c.expectWrites(c.writers, coldStartLimit, coldStartLimit)
}

// exceed measures the best rate, with one write at a time for each medium and no pauses. Then it offers a multiple of that.
func (c *loadedCluster) exceed(times int) {
	const length = 30 * time.Second
	usual := c.period
	c.period = 0
	time.Sleep(usual)
	best, _ := rateOver(length/2, c.crowd)
	c.period = time.Duration(float64(len(c.media)) / best * float64(time.Second))
	crowds := []*crowd{c.crowd}
	for key := 1; key < times; key++ {
		crowds = append(crowds, c.startCrowd(key, c.period))
	}
	rate, slowest := rateOver(length, crowds...)
	c.logf(figureMark+"the best rate is %.0f writes a second; of %d times that, %.0f go through, and the slowest medium gets %.2f of its share", best, times, rate, slowest)
	if rate < shareOfBestRate*best || slowest < 0.5 {
		c.failf("want %v of the best rate, and half of its share for each medium", shareOfBestRate)
	}
	c.period = usual
	for _, excess := range crowds[1:] {
		go excess.stop()
	}
	time.Sleep(reliefLimit)
	if latency := c.latencyOver(usual); latency > 3*c.normalLatency {
		c.failf("%v after the excess, nine in ten writes take up to %v, against %v before", reliefLimit, latency, c.normalLatency)
	}
	for _, excess := range crowds[1:] {
		c.errors = append(c.errors, excess.errors...)
	}
}

// rateOver waits, and returns the writes a second, and those of the slowest medium as a part of the average.
func rateOver(length time.Duration, crowds ...*crowd) (rate, slowest float64) {
	writes, total := make([]int, len(crowds[0].writers)), 0
	count := func(sign int) {
		for _, c := range crowds {
			for i, s := range c.writers {
				writes[i] += sign * s.writes
				total += sign * s.writes
			}
		}
	}
	count(-1)
	time.Sleep(length)
	count(+1)
	return float64(total) / length.Seconds(), float64(slices.Min(writes)*len(writes)) / float64(max(total, 1))
}

// starve holds one server to a tenth of its processor. Its own clients may wait meanwhile.
func (c *loadedCluster) starve() {
	victim := c.victim()
	victim.cpu.starved++
	c.logf("%v is held to a tenth of its processor", victim)
	c.expectWrites(filter(c.writers, func(s *steadyWriter) bool { return s.at != victim }), writtenAgainLimit, time.Minute)
	victim.cpu.starved--
	c.logf("%v is released", victim)
	c.expectWrites(c.writers, reliefLimit, 2*reliefLimit)
}

// usualOverloads are the runs without SIM_OVERLOAD: those that collapse first.
var usualOverloads = []string{"no-spares/restart", "hard-disks/restart"}

// TestOverload prints each run's figures, and keeps the trace of one that misses a goal.
func TestOverload(t *testing.T) {
	tiertest.Extended(t)
	path := build(t)
	for _, row := range overloads() {
		if os.Getenv("SIM_OVERLOAD") == "" && !slices.Contains(usualOverloads, row.script()) {
			continue
		}
		t.Run(row.script(), func(t *testing.T) {
			o := program{path: path, script: row.script()}.run(tiertest.SeedOr(t, 1))
			for line := range strings.Lines(string(o.trace)) {
				if _, figures, ok := strings.Cut(line, " sim "+figureMark); ok {
					t.Log(strings.TrimSpace(figures))
				}
			}
			if o.finding != "" {
				o.save(t, row.name+"-"+row.troubleName)
				t.Error(o.finding)
			}
		})
	}
}
