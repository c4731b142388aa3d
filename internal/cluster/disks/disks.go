package disks

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/storage/heal"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Disk is one storage node of this process.
type Disk struct {
	Path   string
	dir    Dir
	fs     host.FS
	fault  *host.Fault // fault is set only with Options.Faults.
	id     node.Identity
	Record catalog.Node

	watchdog  *watchdog
	gauge     *saturationGauge
	unchanged func() error // unchanged fails once Path no longer leads to the node's files.

	roster *atomic.Pointer[roster] // roster is what was last written to the disk.

	counter  *counter
	reverted bool // reverted is what the catalog said at the last registration.

	// Set.mu guards the fields below.
	Node *node.Node // Node is nil while it is "dead" in a demo.
	Fate string     // Fate is what a demo did to the node, such as killed, paused or slow.
}

// Set holds the storage nodes of this process.
type Set struct {
	opts    Options
	cat     *catalog.Catalog
	nodes   *stream.Nodes
	dataDir *member.Home
	added   []string // These disks were added at run time, before this start.
	session func() *catalog.Session
	log     *slog.Logger
	dirs    Dirs
	reads   *host.Reads // All disks submit their reads through this queue.

	changing    sync.Mutex // changing is held while a disk is opened or dropped, and guards the next two fields.
	History     *diskHistory
	withdrawals []atoll.NodeID // These nodes were dropped here, but are not yet down in the catalog.

	// revertSeen is when this server first saw a generation that a revert has begun. changing guards it.
	revertSeen struct {
		generation int64
		at         time.Time
	}

	watcher   sync.WaitGroup
	stopWatch context.CancelFunc

	mu struct {
		sync.RWMutex
		missing    map[string]Missing // The key is the path.
		disks      map[atoll.NodeID]*Disk
		committers map[uint64]*node.Committer // Each file system has one committer.
		paces      map[atoll.NodeID]nodePace
		healer     *heal.Healer // healer is nil before it is started.
	}
}

// Options are what a Set needs.
type Options struct {
	Catalog *catalog.Catalog
	Nodes   *stream.Nodes // Nodes is notified of the nodes in this process.
	DataDir *member.Home
	Session func() *catalog.Session // Session returns the server's current session.
	Cluster atoll.UUID
	Addr    string // Addr is where other servers reach the nodes.
	Rack    string

	Dirs       Dirs     // Dirs is nil for the kernel's directories.
	Paths      []string // Paths lists all directories to serve.
	Configured []string // Configured lists the Paths that the settings name.
	DiskLimit  int64    // A node may use this many bytes; 0 means the whole disk.
	Spare      int      // Spare is the number of prewritten segment files on each disk.
	Memory     *budget.Pool
	Faults     bool // Faults enables fault injection.

	// Progress, unless nil, is called often while a disk is being opened, from any goroutine.
	Progress func()

	Background *qos.Background
	Log        *slog.Logger
	Metrics    *node.Metrics
}

// New returns a set in which no disk is open.
func New(o Options) *Set {
	d := &Set{opts: o, cat: o.Catalog, nodes: o.Nodes, dataDir: o.DataDir, added: o.DataDir.AddedDisks(), session: o.Session, log: o.Log, stopWatch: func() {}}
	d.dirs = cmp.Or[Dirs](o.Dirs, KernelDirs{})
	d.mu.missing = map[string]Missing{}
	d.mu.disks = map[atoll.NodeID]*Disk{}
	d.mu.committers = map[uint64]*node.Committer{}
	d.mu.paces = map[atoll.NodeID]nodePace{}
	return d
}

// OpenAll opens every disk that has a node, formats those that are new, and watches all of them until Close.
// A directory whose node is missing or does not open is tried again later.
func (d *Set) OpenAll(ctx context.Context) (err error) {
	paths := d.opts.Paths
	seen := map[string]bool{}
	for _, p := range paths {
		if seen[p] {
			return fmt.Errorf("disk %s is named twice: %w", p, atoll.ErrInvalid)
		}
		seen[p] = true
	}
	if d.opts.Dirs == nil {
		d.reads = host.NewReads()
	}
	if d.History, err = loadDiskHistory(d.dataDir.Path(DiskHistoryFile)); err != nil {
		return err
	}
	blank, err := d.openUsed(ctx, paths)
	if err != nil {
		return err
	}
	if err := d.openBlank(ctx, blank); err != nil {
		return err
	}
	watching, stop := context.WithCancel(context.Background())
	d.stopWatch = stop
	d.watcher.Go(func() { d.watch(watching) })
	return nil
}

// onlyAdded reports whether a disk was added to a running server and is not in the
// configuration.
func (d *Set) onlyAdded(path string) bool {
	return slices.Contains(d.added, path) && !slices.Contains(d.opts.Configured, path)
}

// forgetAdded removes an added disk from the list that the next start opens.
func (d *Set) forgetAdded(path string) error {
	return d.dataDir.ChangeDisks(func(paths []string) []string {
		return slices.DeleteFunc(paths, func(q string) bool { return q == path })
	})
}

// open checks a disk, registers it and starts its node. A directory without a node is formatted if format is
// set; otherwise open returns ErrNotExist.
func (d *Set) open(ctx context.Context, path string, format bool) (*Disk, error) {
	return d.openAs(ctx, path, format, catalog.NodeActive)
}

// openAs is open with the state that the node gets if the catalog does not know it.
func (d *Set) openAs(ctx context.Context, path string, format bool, state catalog.NodeState) (_ *Disk, err error) {
	d.changing.Lock()
	defer d.changing.Unlock()
	k, err := d.prepare(ctx, path, format, state, d.List())
	if err == nil {
		err = d.serve(ctx, k)
	}
	if err != nil {
		return nil, err
	}
	return k, d.reportFirst(ctx, k)
}

// prepare opens a directory and registers its disk, which must not be among others. The caller holds d.changing,
// and calls serve next.
func (d *Set) prepare(ctx context.Context, path string, format bool, state catalog.NodeState, others []*Disk) (*Disk, error) {
	for _, k := range others {
		if k.Path == path {
			return nil, fmt.Errorf("it is node %d already: %w", k.Record.ID, atoll.ErrExist)
		}
	}
	dir, err := d.dirs.Open(path, format, d.reads)
	if err != nil {
		return nil, err
	}
	k := &Disk{Path: path, dir: dir, fs: dir.FS, watchdog: newWatchdog(), gauge: new(saturationGauge), roster: new(atomic.Pointer[roster]), counter: new(counter)}
	if d.opts.Faults {
		k.fault = host.NewFault(dir.FS)
		k.fs = k.fault
	}
	if err := d.identify(ctx, k, format, state, others); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return k, nil
}

func (d *Set) reportFirst(ctx context.Context, k *Disk) (err error) {
	for range firstReportTries {
		if err = d.reportOne(ctx, k); !errors.Is(err, atoll.ErrTimeout) || ctx.Err() != nil {
			break
		}
	}
	return err
}

// firstReportTries is how often a node's first report may time out. Unlike later ones,
// its failure fails the server's start.
const firstReportTries = 5

// identify checks the identity of an opened directory, and registers it.
func (d *Set) identify(ctx context.Context, k *Disk, format bool, state catalog.NodeState, others []*Disk) (err error) {
	k.id, err = node.ReadIdentity(k.fs)
	if errors.Is(err, atoll.ErrNotExist) && format {
		id := node.Identity{Cluster: d.opts.Cluster}
		if err = node.Format(k.fs, id); err == nil {
			k.id, err = node.ReadIdentity(k.fs)
		}
	}
	if err != nil {
		return err
	}
	if k.id.Cluster != d.opts.Cluster {
		return api.WithHint(fmt.Errorf("it belongs to cluster %v, this is cluster %v: %w", k.id.Cluster, d.opts.Cluster, atoll.ErrIdentity),
			"pass the right disk, and check that the data directory is the right one and is mounted")
	}
	for _, other := range others {
		if other.id.Disk == k.id.Disk {
			return fmt.Errorf("it is node %d, which is served from %s: %w", other.Record.ID, other.Path, atoll.ErrBusy)
		}
	}
	if err := d.checkBeforeRegistering(k); err != nil {
		return err
	}
	if err := d.checkCatalogAge(ctx, k); err != nil {
		return err
	}
	if err := d.checkMissed(ctx, k); err != nil {
		return err
	}
	if err := d.registerOne(ctx, k, state); err != nil {
		return err
	}
	r, err := d.alignCounter(ctx, k)
	if err != nil {
		return errors.Join(err, d.cat.WithdrawNode(ctx, d.session(), k.Record.ID))
	}
	k.reverted = r.Reverted
	if err := d.History.record(k.Path, k.Record.ID); err != nil {
		// A full disk must not keep the server from starting; the catalog knows the node, too.
		d.log.Warn("disk not recorded in the data directory", "path", k.Path, "err", err)
	}
	return nil
}

// serve starts the node of a prepared disk. After an error the node is not running, and the directory is closed.
func (d *Set) serve(ctx context.Context, k *Disk) (err error) {
	if err = d.start(k); err == nil {
		if k.unchanged, err = d.dirs.Watch(k.Path); err != nil {
			d.nodes.RemoveLocal(k.Record.ID)
			k.Node.Abort()
		}
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%w: %w", errNoStart, err), d.cat.WithdrawNode(ctx, d.session(), k.Record.ID), k.dir.Close())
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.disks[k.Record.ID] = k
	delete(d.mu.missing, k.Path)
	return nil
}

// registerOne records in the catalog where the disk is served. Only a new node gets the state.
func (d *Set) registerOne(ctx context.Context, k *Disk, state catalog.NodeState) (err error) {
	if err := d.awaitRoster(ctx, k); err != nil {
		return err
	}
	sess := d.session()
	k.Record, err = d.cat.RegisterNode(ctx, sess, catalog.Node{
		ID: k.id.Node, Disk: k.id.Disk, Incarnation: k.id.Incarnation, Addr: d.opts.Addr, Path: k.Path,
		Member: d.dataDir.ID(), Host: sess.Process().Host, Rack: d.opts.Rack, State: state,
		Detected: k.dir.Class,
	})
	return err
}

// start opens the node of a registered disk and offers it to this process.
func (d *Set) start(k *Disk) error {
	n, err := d.openNode(k, k.Record.ID)
	if err != nil {
		return err
	}
	d.mu.Lock()
	k.Node, k.Fate = n, ""
	d.mu.Unlock()
	d.nodes.AddLocal(k.Record.ID, n)
	return nil
}

func (d *Set) openNode(k *Disk, id atoll.NodeID) (*node.Node, error) {
	return node.Open(node.Options{
		FS: k.fs, Cluster: d.opts.Cluster, Node: id, Limit: d.opts.DiskLimit, Spare: d.opts.Spare,
		NoPrewrite: d.opts.Spare == 0, SharedFlush: k.dir.SharedFlush, Committer: d.committer(k), Background: d.opts.Background,
		Indexes: d.opts.Memory.Share(budget.SegmentIndexes), Log: d.log, Metrics: d.opts.Metrics, Progress: d.opts.Progress,
		Reverted: k.reverted,
	})
}

// committer returns the committer that the disks on k's file system share, or nil if k needs its own, as in a
// demo, which slows down single disks.
func (d *Set) committer(k *Disk) *node.Committer {
	if !k.dir.SharedFlush || k.dir.Device == 0 || k.fault != nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.committers[k.dir.Device] == nil {
		d.mu.committers[k.dir.Device] = new(node.Committer)
	}
	return d.mu.committers[k.dir.Device]
}

// Register announces all disks again under a new session.
func (d *Set) Register(ctx context.Context) error {
	registered, err := d.registerAll(ctx)
	if err != nil {
		return err
	}
	errs := make([]error, len(registered))
	var all sync.WaitGroup
	for i, k := range registered {
		all.Go(func() { errs[i] = d.reportOne(ctx, k) })
	}
	all.Wait()
	return errors.Join(errs...)
}

func (d *Set) registerAll(ctx context.Context) (registered []*Disk, err error) {
	d.changing.Lock() // The lock keeps a node that is being dropped from coming up again.
	defer d.changing.Unlock()
	for _, k := range d.List() {
		if k.Node == nil {
			continue
		}
		if d.wentBack(ctx, k) {
			continue // The watcher opens the disk again.
		}
		if err := d.registerOne(ctx, k, catalog.NodeActive); err != nil {
			if errors.Is(err, atoll.ErrIdentity) && d.cat.State().Nodes[k.Record.ID].State == catalog.NodeRemoved {
				continue // The watcher drops the disk.
			}
			return nil, err
		}
		registered = append(registered, k)
	}
	return registered, nil
}

// List returns copies of the disks in order of their ids.
func (d *Set) List() []*Disk {
	d.mu.RLock()
	defer d.mu.RUnlock()
	out := make([]*Disk, 0, len(d.mu.disks))
	for _, k := range d.mu.disks {
		c := *k
		out = append(out, &c)
	}
	sort.Slice(out, func(i, j int) bool { return out[i].Record.ID < out[j].Record.ID })
	return out
}

// Lookup finds a node for the wire server.
func (d *Set) Lookup(id atoll.NodeID) (wire.Node, atoll.UUID, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	k := d.mu.disks[id]
	if k == nil || k.Node == nil {
		return nil, atoll.UUID{}, false
	}
	return k.Node, k.id.Incarnation, true
}

// ReportTimeout is how long a node may take to return its status. One that takes longer is reported as
// silent.
const ReportTimeout = 2 * time.Second

// Report sends each node's report every second. A node that hangs does not hold
// up those of others.
func (d *Set) Report(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var mu sync.Mutex
	busy := map[atoll.NodeID]bool{}
	for range retry.Every(ctx, time.Second) {
		for _, k := range d.List() {
			id := k.Record.ID
			mu.Lock()
			skip := busy[id] || k.Node == nil
			busy[id] = busy[id] || !skip
			mu.Unlock()
			if skip {
				continue
			}
			wg.Go(func() {
				if err := d.reportOne(ctx, k); err != nil && ctx.Err() == nil {
					d.log.Debug("report not taken", "node", id, "err", err)
				}
				mu.Lock()
				busy[id] = false
				mu.Unlock()
			})
		}
	}
}

func (d *Set) reportOne(ctx context.Context, k *Disk) error {
	var st wire.Stat
	err := k.watchdog.ask(ctx, func(ctx context.Context) (err error) {
		st, err = k.Node.Stat(ctx)
		return err
	})
	saturated, appends := k.gauge.observe(time.Now(), k.Node.Work(), k.watchdog.probeAge())
	if err == nil && k.watchdog.hangs() && !appends {
		err = errNoAnswer
	}
	stopped := errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrUnreachable)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case stopped || err != nil && d.removed(k.Record.ID):
		return nil // The node was stopped, which says nothing of its disk.
	case err != nil:
		return d.reportBroken(ctx, k, err, appends)
	}
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
	defer cancel()
	n := d.sharers(k.dir.Device)
	r := catalog.NodeReport{
		Total: st.Total / n, Free: st.Free / n, Segments: st.Segments, Open: st.Open, ReadOnly: st.ReadOnly, Full: st.Full,
		Errors: st.Errors, P99: st.AppendP99, At: time.Now().UTC(),
	}
	r.Other = r.Total - r.Free - k.Node.Held()
	d.mu.RLock()
	if k.Fate != "full" { // A drill stands for a disk that is simply full.
		r.NoInodes, r.PoolFull = k.Node.FullCause()
	}
	d.mu.RUnlock()
	r.Latency, r.Load = d.pace(k, r.At)
	r.Saturated = saturated
	if h := d.healer(); h != nil {
		h.Report(k.Record.ID, &r)
	} else {
		r.Damage = heal.DamageOf(d.cat.State(), k.Record.ID, k.Node)
	}
	return d.cat.ReportNode(ctx, d.session(), k.Record.ID, r)
}

// nodePace tracks a node's recent latency and load.
type nodePace struct {
	node    *node.Node
	at      time.Time // at is the time of the last sample.
	work    node.Work // work holds the counters at that time.
	latency float64   // latency is a moving average, in seconds.
	load    float64
}

// pace returns how long a node took for small requests in the last seconds, and how
// many requests were under way.
func (d *Set) pace(k *Disk, now time.Time) (latency time.Duration, load float64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, w := d.mu.paces[k.Record.ID], k.Node.Work()
	if p.node != k.Node {
		p = nodePace{node: k.Node, at: now, work: w}
	}
	if passed := now.Sub(p.at).Seconds(); passed > 0 {
		const share = 0.25 // This is the weight of the last report in the mean.
		p.load += share * ((w.All-p.work.All).Seconds()/passed - p.load)
		switch n := w.Small - p.work.Small; {
		case n > 0 && p.latency == 0:
			p.latency = (w.SmallAll - p.work.SmallAll).Seconds() / float64(n)
		case n > 0:
			p.latency += share * ((w.SmallAll-p.work.SmallAll).Seconds()/float64(n) - p.latency)
		case p.load < 1e-4:
			p.latency = 0 // The node has had no request for a long time.
		}
		p.at, p.work = now, w
	}
	d.mu.paces[k.Record.ID] = p
	return time.Duration(p.latency * float64(time.Second)), p.load
}

// reportBroken records in the catalog that a node's disk hangs, or that it answers with an error. The former
// counts as down. The latter counts as read-only, so that its repair starts immediately. A node that still
// completes appends is only saturated: avoiding or replacing it would add to the load.
func (d *Set) reportBroken(ctx context.Context, k *Disk, cause error, appends bool) error {
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
	defer cancel()
	last := d.cat.State().Nodes[k.Record.ID].Report
	hung := errors.Is(cause, errNoAnswer) || errors.Is(cause, atoll.ErrTimeout)
	switch {
	case hung && appends:
		hung, last.Saturated = false, true
	case hung && !last.Silent:
		d.log.Warn("node does not answer", "node", k.Record.ID, "path", k.Path)
	case !hung && !last.ReadOnly:
		d.log.Error("disk has failed; replace it", "node", k.Record.ID, "path", k.Path, "err", cause)
		last.ReadOnly = true
		last.Errors++
	}
	last.Silent, last.At = hung, time.Now().UTC()
	return d.cat.ReportNode(ctx, d.session(), k.Record.ID, last)
}

// sharers returns how many nodes divide a file system's capacity. It returns 1 if each node has a limit of
// its own.
func (d *Set) sharers(device uint64) int64 {
	if d.opts.DiskLimit > 0 {
		return 1
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	n := int64(0)
	for _, k := range d.mu.disks {
		if k.dir.Device == device {
			n++
		}
	}
	return max(1, n)
}

// Close stops every node. A disk that fails meanwhile does not fail the stop: its node recovers
// at the next start, as after a crash. One that hangs holds up Close, but no other node; see UnlessHung.
func (d *Set) Close() error {
	d.stopWatch()
	d.watcher.Wait()
	var all sync.WaitGroup
	for _, k := range d.List() {
		d.nodes.RemoveLocal(k.Record.ID)
		all.Go(func() {
			if k.Node == nil {
				k.watchdog.close()
				return
			}
			defer k.watchdog.closeWith(func() { d.advanceAtStop(k) })
			k.Node.Resume()
			if err := k.Node.Close(); err != nil {
				d.log.Error("node not stopped cleanly; check its disk", "node", k.Record.ID, "path", k.Path, "err", err)
			}
		})
	}
	all.Wait()
	d.reads.Close()
	return nil
}

// Inject applies a fault to a node, for commands such as "atoll demo kill 3".
func (d *Set) Inject(ctx context.Context, id atoll.NodeID, fault string, delay time.Duration) (string, error) {
	d.mu.RLock()
	k := d.mu.disks[id]
	d.mu.RUnlock()
	if k == nil {
		return "", api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes`)
	}
	d.mu.RLock()
	dead, fate := k.Node == nil, k.Fate
	d.mu.RUnlock()
	if dead && fault != "revive" {
		return "", api.WithHint(fmt.Errorf("node %d is down already: %w", id, atoll.ErrConflict), fmt.Sprintf("atoll demo revive %d", id))
	}
	switch fault {
	case "kill":
		return d.kill(ctx, k)
	case "pause":
		k.Node.Pause()
		d.setFate(k, "paused")
		return fmt.Sprintf("node %d is hung", id), nil
	case "slow":
		if delay <= 0 || delay > time.Minute {
			return "", fmt.Errorf("delay %s: want more than 0 and at most 1m: %w", delay, atoll.ErrInvalid)
		}
		k.fault.Inject(host.Rule{Ops: host.OpWrite | host.OpSync | host.OpRead, Delay: delay})
		d.setFate(k, "slow")
		return fmt.Sprintf("node %d takes %s longer for every disk operation", id, delay), nil
	case "corrupt":
		return d.corrupt(k)
	case "fill":
		k.fault.Inject(host.Rule{Ops: host.OpWrite | host.OpCreate, Err: atoll.ErrNoSpace})
		d.setFate(k, "full")
		return fmt.Sprintf("the disk of node %d is full", id), nil
	case "fail":
		k.fault.Inject(host.Rule{Ops: host.OpWrite | host.OpSync | host.OpRead, Err: atoll.ErrIO})
		d.setFate(k, "failing")
		return fmt.Sprintf("every disk operation of node %d fails", id), nil
	case "revive":
		return d.revive(ctx, k, fate)
	}
	return "", fmt.Errorf("fault %q: want kill, pause, slow, fail, corrupt, fill or revive: %w", fault, atoll.ErrInvalid)
}

func (d *Set) setFate(k *Disk, fate string) {
	d.mu.Lock()
	k.Fate = fate
	d.mu.Unlock()
}

// kill ends a node as a crash of its process would.
func (d *Set) kill(ctx context.Context, k *Disk) (string, error) {
	d.mu.Lock()
	n := k.Node
	k.Node, k.Fate = nil, "killed"
	d.mu.Unlock()
	n.Abort()
	d.nodes.RemoveLocal(k.Record.ID)
	if err := d.cat.WithdrawNode(ctx, d.session(), k.Record.ID); err != nil {
		return "", err
	}
	return fmt.Sprintf("node %d is dead", k.Record.ID), nil
}

// revive clears the faults that were injected into a node.
func (d *Set) revive(ctx context.Context, k *Disk, fate string) (string, error) {
	k.fault.Heal()
	d.mu.RLock()
	n := k.Node
	d.mu.RUnlock()
	if n != nil {
		n.Resume()
		st, err := n.Stat(ctx)
		if err == nil && !st.ReadOnly && !st.Full && fate != "failing" {
			d.setFate(k, "")
			if fate == "" {
				return fmt.Sprintf("node %d had no fault", k.Record.ID), nil
			}
			return fmt.Sprintf("node %d is healthy again", k.Record.ID), nil
		}
		// A node remembers its errors, so only a restart makes it use the disk again.
		if _, err := d.kill(ctx, k); err != nil {
			return "", err
		}
	}
	if err := d.registerOne(ctx, k, catalog.NodeActive); err != nil {
		return "", err
	}
	if err := d.start(k); err != nil {
		return "", err
	}
	return fmt.Sprintf("node %d is back", k.Record.ID), d.reportOne(ctx, k)
}

// corrupt flips a bit in each of many blocks of a node's segments, on its disk.
func (d *Set) corrupt(k *Disk) (string, error) {
	entries, err := k.fs.List("segments")
	if err != nil {
		return "", err
	}
	hits := 0
	for _, e := range entries {
		if e.Dir || e.Size < 64*atoll.BlockSize {
			continue
		}
		f, err := k.fs.Open("segments/" + e.Name)
		if errors.Is(err, atoll.ErrNotExist) {
			continue // The file was deleted meanwhile.
		}
		if err != nil {
			return "", err
		}
		for b := int64(3); b < min(e.Size/atoll.BlockSize, 4096) && hits < 1000; b += 97 {
			if err = flip(f, b*atoll.BlockSize); errors.Is(err, io.EOF) {
				err = nil // The node has truncated the unused end of the file.
				break
			}
			if err != nil {
				break
			}
			hits++
		}
		if err = errors.Join(err, f.Close()); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("flipped a bit in %d blocks of node %d; reads detect it, use another replica and repair this one", hits, k.Record.ID), nil
}

// flip changes one bit at off.
func flip(f host.File, off int64) error {
	b := host.Alloc(atoll.BlockSize)
	defer b.Release()
	if _, err := f.ReadAt(b.Bytes(), off); err != nil {
		return err
	}
	var r [2]byte
	rand.Read(r[:])
	b.Bytes()[int(r[0])<<4|int(r[1])&15] ^= 1 << (r[1] & 7)
	_, err := f.WriteAt(b.Bytes(), off)
	return err
}

// AddDemo starts one more node in a directory beside the others.
func (d *Set) AddDemo(ctx context.Context) (atoll.NodeID, string, error) {
	for i := 1; i <= 64; i++ {
		path := filepath.Join(d.dataDir.Path("disks"), fmt.Sprint(i))
		if _, err := os.Stat(path); err == nil {
			continue
		}
		k, err := d.open(ctx, path, true)
		if err != nil {
			return 0, "", err
		}
		return k.Record.ID, path, nil
	}
	return 0, "", fmt.Errorf("a demo has at most 64 nodes: %w", atoll.ErrTooLarge)
}
