package cluster

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// plan is what a seed draws before its cluster starts.
type plan struct {
	kinds        []*kind
	actions      []action
	faults       []fault
	episodes     []func(*world) // These follow the first storm.
	longestFault time.Duration
	// A failover begins with one of these.
	outages, grayFailures []fault
	// recovery is how long a cluster without faults may need to become healthy, or to free space.
	recovery time.Duration
	scrubs   bool // A scrub is due within that time.
	flapping bool // Links flap during storms.

	compresses   bool
	redundancies []string // If set, media have only these.

	settings []string // Every server has these flags.
	models   []diskModel

	embeddedEtcd    bool // Each machine has a member of etcd, on its first disk.
	etcdDelay       time.Duration
	checkpointBytes int64
	manifestAfter   int
	chainBlocks     int
	minReplicaRead  int
	stripes         int
	stripeBytes     int
	stripeRate      int
	redisThreads    resp.Threads
}

const keyFile = workDir + "/cluster.key"

func (w *world) drawPlan() {
	w.plan = plan{
		kinds: subset(w, kinds), actions: subset(w, actions), faults: subset(w, subset(w, faults)), longestFault: time.Minute,
		outages: outages, grayFailures: grayFailures,
		etcdDelay: w.between(time.Millisecond/2, 10*time.Millisecond), checkpointBytes: pick[int64](w, 256<<10, 2<<20, 1<<30),
		manifestAfter: []int{4, 8, 32}[w.seed%3], chainBlocks: []int{64, 2, 8, 2}[w.seed%4], flapping: w.seed%4 >= 2,
		minReplicaRead: []int{locate.MinBytes, 1, 1, 8 << 10}[w.seed%4],
		stripes:        []int{-1, 3, -1, 2, 8}[w.seed%5],
		stripeBytes:    []int{4, 64, 4, 4, 8, 4, 16}[w.seed%7] << 10, stripeRate: []int{-1, -1, 16 << 10}[w.seed%3],
		redisThreads: []resp.Threads{{}, {Count: 1, Eager: true}, {Count: 3, Eager: true}, {}, {Count: 2}}[w.seed%5],
	}
	if w.oneIn(5) {
		w.plan.longestFault = pick(w, 15*time.Minute, 15*time.Minute, 15*time.Minute, 3*time.Hour)
	}
	if slices.Index(fixedSeeds, w.seed) == len(fixedSeeds)-1 { // Only the last fixed seed may be slow, whatever they draw.
		w.plan.longestFault = 15 * time.Minute
	} else if slices.Contains(fixedSeeds, w.seed) {
		w.plan.longestFault = time.Minute
	}
	mbits := pick[int64](w, 100, 1000, 1000, 10000)
	w.net.SetBandwidth(mbits * 1e6 / 8)
	w.logf("links of %d Mbit/s, etcd within %v, checkpoints after %d bytes, manifests after %d segments, chains from %d blocks",
		mbits, w.plan.etcdDelay, w.plan.checkpointBytes, w.plan.manifestAfter, w.plan.chainBlocks)
	w.logf("replica reads from %d bytes, %d stripes from %d bytes and %d bytes a second",
		w.plan.minReplicaRead, max(w.plan.stripes, 0), w.plan.stripeBytes, max(w.plan.stripeRate, 0))
	w.logf("threads of Redis: %+v", w.plan.redisThreads)
}

// drawSettings returns the flags of all servers. Most seeds shorten the long waits, which cost real time too.
func (w *world) drawSettings() (flags []string) {
	w.plan.recovery = 20 * time.Minute
	if !w.oneIn(4) {
		w.plan.recovery, w.plan.scrubs = 8*time.Minute, true
		flags = []string{"--repair-after", "30s", "--evict-after", "20s", "--scrub-every", "2m", "--spare", pick(w, "0", "1")}
	}
	if w.oneIn(3) {
		w.addKey()
		flags = append(flags, "--key-file", keyFile)
	}
	w.logf("settings: %v", flags)
	return flags
}

func (w *world) addKey() {
	w.keys = slices.Insert(w.keys, 0, fmt.Sprint("key", w.nextID()))
	clienttest.WriteKeys(w.t, keyFile, w.keys...)
}

func (w *world) startCluster() {
	w.plan.settings, w.plan.models = w.drawSettings(), subset(w, []diskModel{ssd, hdd})
	servers := pick(w, 1, 2, 2, 3, 3, 3, 3, 4, 4, 5, 6)
	if w.scripted {
		servers = scriptedServers
	}
	w.startServers(servers, func(i int) *machine { return w.newMachine(i > 1, max(2, 5-servers)) })
}

func (w *world) startServers(n int, newMachine func(i int) *machine) {
	w.etcd = w.newEtcd()
	for i := range n {
		m := newMachine(i)
		if i > 0 {
			m.flags = append(m.flags, "--join", "h1:7400", "--token", clienttest.Token(w.t, w.machines[0].process.server, 0))
		}
		w.machines = append(w.machines, m)
		m.boot()
		w.within(time.Minute, "the first start", w.allServe)
	}
	key, err := call(w, w.api().S3.CreateAccessKey, &atollv1.CreateAccessKeyRequest{})
	w.must("create an access key", err)
	w.s3Key, w.s3Secret = key.Key.Id, key.Secret
}

// newMachine returns the next machine, which has neither joined nor started. With anyRole, it may have only one role.
func (w *world) newMachine(anyRole bool, maxDisks int) *machine {
	name := fmt.Sprint("h", len(w.machines)+1)
	m := &machine{w: w, name: name, roles: "controller,node,gateway", net: w.net.Node(name), data: workDir + "/" + name, flags: slices.Clone(w.plan.settings)}
	w.must("create the data directory", os.Mkdir(m.data, 0o700))
	if anyRole && w.oneIn(4) && !w.scripted {
		m.roles = pick(w, "controller", "gateway", "node")
	}
	m.clockError = w.drawClockError()
	w.logf("server %s: %s, with a clock that is off by %v", name, m.roles, m.clockError)
	for n := 1 + w.rng.IntN(maxDisks); n > 0 && strings.Contains(m.roles, "node"); n-- {
		m.flags = append(m.flags, "--disk", m.addDisk(pick(w, w.plan.models...)).path)
	}
	return m
}

func (w *world) gateways() []*machine {
	return filter(w.machines, func(m *machine) bool { return strings.Contains(m.roles, "gateway") })
}

func (w *world) disks() (all []*disk) {
	for _, m := range w.machines {
		all = append(all, m.disks...)
	}
	return all
}

// hosts counts the machines with disks.
func (w *world) hosts() int {
	return len(filter(w.machines, func(m *machine) bool { return len(m.disks) > 0 }))
}

// drawRedundancy returns one for which the cluster has enough failure domains.
func (w *world) drawRedundancy() string {
	if w.plan.redundancies != nil {
		return pick(w, w.plan.redundancies...)
	}
	if w.scripted {
		return fmt.Sprint("replicas=", scriptedServers)
	}
	domains := w.hosts()
	if domains == 1 {
		domains = len(w.disks())
	}
	byDomains := [][]string{{"replicas=1"}, {"replicas=2", "replicas=2"}, {"replicas=3", "replicas=3", "ec=2+1"}, {"ec=2+2"}, {"ec=3+2"}}
	redundancy := pick(w, slices.Concat(byDomains[:min(domains, len(byDomains))]...)...)
	w.codedOnOneHost = w.codedOnOneHost || w.hosts() == 1 && strings.HasPrefix(redundancy, "ec")
	return redundancy
}

func (w *world) createMedium() (*medium, error) {
	k := pick(w, w.plan.kinds...)
	if k == volatile && w.lastID%2 == 0 {
		k = guest
	}
	return w.createMediumOf(k)
}

func (w *world) createMediumOf(k *kind) (*medium, error) {
	return w.createMediumWith(k, w.drawRedundancy())
}

func (w *world) createMediumWith(k *kind, redundancy string) (*medium, error) {
	name, compress := fmt.Sprint(k.name, w.nextID()), w.mayCompress(k, redundancy)
	var err error
	switch k {
	case bucket:
		ctx, cancel := context.WithTimeout(w.ctx, requestLimit)
		defer cancel()
		c, _ := dialS3(ctx, pick(w, w.gateways()...), name)
		defer c.Close()
		if _, err = c.(s3Connection).do(ctx, http.MethodPut, "", nil); err == nil {
			err = c.(s3Connection).enableVersioning(ctx)
		}
		if err == nil {
			_, err = call(w, w.api().Volumes.SetSettings, &atollv1.SetSettingsRequest{Name: name, Redundancy: redundancy, Compress: &compress})
		}
	case database:
		_, err = call(w, w.api().Volumes.CreateVolume, &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Redundancy: redundancy})
	case fileSystem:
		_, err = call(w, w.api().Volumes.CreateVolume, &atollv1.CreateVolumeRequest{Name: name, Kind: "fs", Redundancy: redundancy, Compress: compress})
	default:
		_, err = call(w, w.api().Volumes.CreateVolume, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 8 << 20, Cache: k.name, Redundancy: redundancy, Compress: compress})
	}
	if err != nil {
		return nil, err
	}
	w.covered(k.name)
	return w.addMedium(k, name, nil), nil
}
