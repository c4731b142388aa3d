package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/wire"
)

var (
	firstEpisode  = (*world).storm
	laterEpisodes = []func(*world){ // Those that stand twice are drawn twice as often.
		(*world).storm, (*world).storm, (*world).failover, (*world).failover, (*world).loseDisk, (*world).loseDisk,
		(*world).replaceDisk, (*world).loseCatalog, (*world).rot, (*world).rotAnywhere, (*world).crashOnFullDisks,
		(*world).outliveLease, (*world).startEncrypting, (*world).crashOthers, (*world).mountExclusively,
		(*world).delayMount, (*world).destroySegment, (*world).rest,
		(*world).revertDisk, (*world).revertCatalog, (*world).revertMajority, (*world).cloneServer,
		(*world).grow, (*world).copyBelowMinimum, (*world).copyBelowMinimum, (*world).loseDiskInStorm,
	}
)

// run starts a cluster and takes it through a few episodes, each from health to health.
func (w *world) run() {
	w.drawPlan()
	w.drawCompression()
	for range 1 + w.rng.IntN(2) { // Drawn this early, a seed's episodes do not change with the product.
		w.plan.episodes = append(w.plan.episodes, pick(w, laterEpisodes...))
	}
	if w.seed%5 == 3 {
		w.plan.episodes = append(w.plan.episodes, (*world).streamToSlowDisks)
	}
	if w.seed%3 == 1 {
		w.plan.episodes = append(w.plan.episodes, (*world).unpack)
	}
	if w.seed%7 == 4 {
		w.plan.episodes = append(w.plan.episodes, lockEpisodes(pick(w, troublesUnderLocks...))...)
	}
	w.startCluster()
	w.addRemote()
	checkAlerts := w.addWebhook()
	w.episode(firstEpisode)
	checkAlerts()
	for _, trouble := range w.plan.episodes {
		w.episode(trouble)
	}
	w.finish()
}

func (w *world) finish() {
	w.checkSpaceReturns()
	concurrently(w.machines, func(m *machine) {
		m.down++
		m.terminate()
	})
}

func (w *world) episode(trouble func(*world)) {
	w.withRight(func() {
		w.backUpCatalog()
		w.takeSnapshot()
	})
	for len(w.media) < 2 {
		w.within(requestLimit, "create a medium", func() error { return errorOf(w.createMedium()) })
	}
	w.lastChange = time.Now()
	for _, m := range w.media {
		m.startClients()
	}
	time.Sleep(w.between(time.Millisecond, 10*time.Second))
	trouble(w)
	w.logf("the faults have ended")
	w.within(w.plan.recovery, "all servers start", w.allServe)
	for _, step := range slices.Backward(w.undo) {
		step()
	}
	w.undo = nil
	concurrently(w.media, (*medium).pause)
	w.checkRecovery()
	w.noteDataPaths()
}

// rest leaves the media without clients until idle servers compact them, and strikes while they may be at it.
func (w *world) rest() {
	w.logf("episode: rest")
	concurrently(w.media, (*medium).pause)
	time.Sleep(volume.IdlePeriod - 10*time.Second + w.between(time.Second, time.Minute))
	victim := pick(w, w.machines...)
	victim.awaitWork()
	w.inject(pick(w, outages...), victim, w.between(time.Millisecond, 10*time.Second))
}

// storm mixes the operator's actions with faults that overlap, and that follow each other into the recovery.
func (w *world) storm() {
	w.logf("episode: storm")
	ctx, cancel := context.WithCancel(w.ctx)
	var operator, lanes sync.WaitGroup
	operator.Go(func() { w.operate(ctx) })
	operator.Go(func() { w.describeMedia(ctx) })
	long := w.between(w.plan.longestFault/3, w.plan.longestFault)
	for range 1 + w.rng.IntN(3) {
		lanes.Go(func() {
			for range 1 + w.rng.IntN(5) {
				time.Sleep(w.between(10*time.Millisecond, 20*time.Second))
				m, length := pick(w, w.machines...), w.between(pick(w, time.Millisecond, time.Second), 30*time.Second)
				if long > 0 && w.oneIn(4) {
					length, long = long, 0
				}
				m.awaitWork()
				w.inject(pick(w, w.plan.faults...), m, length)
			}
		})
	}
	if w.plan.flapping && w.hosts() > 2 {
		w.inject(fault{"flapping links", breakChains}, w.machines[0], 20*time.Second)
	}
	lanes.Wait()
	cancel()
	operator.Wait()
}

// describeMedia asks what a console would, until ctx ends. Any answer will do, but no crash.
func (w *world) describeMedia(ctx context.Context) {
	for w.think(ctx) {
		_, _ = ask(w, w.api().Volumes.ListVolumes, &atollv1.ListVolumesRequest{Kind: "all"})
	}
}

// startEncrypting gives a cluster its first key, and has its media encrypted during a storm.
func (w *world) startEncrypting() {
	if len(w.keys) == 0 {
		w.logf("episode: first key")
		w.addKey()
		w.plan.settings = append(w.plan.settings, "--key-file", keyFile)
		for _, m := range w.machines {
			m.flags = append(m.flags, "--key-file", keyFile)
			m.keepDown(m.terminate, time.Second)
			w.within(w.plan.recovery, "a start with a key", w.allServe)
		}
		w.plan.actions = append(w.plan.actions, slices.Repeat([]action{{"encrypt", encrypt}}, len(w.plan.actions))...)
	}
	w.storm()
}

// crashOnFullDisks kills idle servers while another program keeps disks full. Every medium must still read.
func (w *world) crashOnFullDisks() {
	w.logf("episode: crash on full disks")
	concurrently(w.media, (*medium).pause)
	time.Sleep(5 * time.Second) // A write that is under way could leave a replica short, which needs space to recover.
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, d := range subset(w, w.disks()) {
		wg.Go(func() { keepFull(d, statusLag+5*time.Second) })
	}
	concurrently(w.machines, func(m *machine) { m.keepDown(m.kill, time.Second) })
	w.allDurable = true
	concurrently(w.media, func(m *medium) { m.checkContents() })
	w.allDurable = false
	w.covered("crash on full disks")
}

// rot damages one block of a volume on some disks. Clients read it as long as a replica is left. Otherwise status must say so.
func (w *world) rot() {
	w.logf("episode: rot")
	m := pick(w, w.media...)
	// The damage of a deleted parent stays in status until it is verified.
	if !m.isVolume() || m.parent || len(w.keys) > 0 || !strings.HasPrefix(m.describe().Redundancy, "replicas") || w.plan.compresses {
		return
	}
	m.pause()
	const key = 7
	value := w.nextID()
	w.must("write", m.connect(pick(w, w.gateways()...), m.name, func(c connection) error { return m.write(c, key, 1, value) }))
	w.must("take a checkpoint", errorOf(m.newVersion()))
	concurrently(w.machines, func(m *machine) { m.keepDown(m.terminate, time.Second) }) // This empties the caches.
	w.within(w.plan.recovery, "the cluster becomes healthy", w.healthy)
	id := string(stamp(key, value))
	holders := filter(w.disks(), func(d *disk) bool { return len(d.stamps(hosttest.KeepAll)[id]) > 0 })
	total := m.tolerates() < 1 || w.oneIn(2)
	if !total {
		holders = []*disk{pick(w, holders...)}
	}
	if !total && w.oneIn(2) {
		w.loseFiles(holders[0], id)
		return
	}
	for _, d := range holders {
		for _, b := range d.stamps(hosttest.KeepAll)[id] {
			w.logf("%v rots in %s at %d", d, b.file, b.offset)
			w.must("damage a block", d.files.Corrupt(b.file, b.offset, stampSize))
		}
	}
	if !total {
		m.checkContents()
		w.must("verify", verify(w, m))
		w.covered("rot")
		return
	}
	if _, err := m.readAll(pick(w, w.gateways()...), m.name); err != nil {
		time.Sleep(statusLag)
		if w.healthy() == nil {
			w.failf("the cluster is healthy although %s does not read: %v", m.name, err)
		}
		w.covered("rot of all replicas")
	} else {
		m.checkContents()
	}
	w.forget(m)
}

// loseFiles deletes the segment files with a block while their server is down, as an fsck might.
// Status must not be healthy before the block is back, which takes neither a read nor a scrub.
func (w *world) loseFiles(d *disk, stamp string) {
	d.machine.keepDown(func() {
		d.machine.terminate()
		for _, b := range d.stamps(hosttest.KeepAll)[stamp] {
			w.logf("%v loses %s: %v", d, b.file, d.files.Remove(b.file))
		}
	}, time.Second)
	w.within(w.plan.recovery, "all servers start", w.allServe)
	w.within(w.plan.recovery, "the cluster becomes healthy", w.healthy)
	w.within(statusLag, d.String()+" has its files back in a healthy cluster", func() (err error) { // A dropped segment goes after a grace.
		d.inspect(func(n *node.Node, _ []wire.SegmentInfo) {
			if lost := filter(n.Damaged(), n.LostFile); len(lost) > 0 && len(d.stamps(hosttest.KeepAll)[stamp]) == 0 {
				err = fmt.Errorf("it lacks %v", lost)
			}
		})
		return err
	})
	w.covered("lost segment files")
}

// rotAnywhere damages one disk under its clients, and may kill its server. Media with redundancy lose nothing.
func (w *world) rotAnywhere() {
	w.logf("episode: rot anywhere")
	if len(filter(w.media, func(m *medium) bool { return m.tolerates() < 1 })) > 0 {
		return
	}
	d := pick(w, w.disks()...)
	for range 1 + w.rng.IntN(5) {
		d.damageAnywhere()
	}
	if w.hosts() > 1 && w.oneIn(2) { // After a crash, a segment needs one replica that has neither crashed nor rotted.
		d.machine.keepDown(d.machine.kill, w.between(time.Millisecond, 10*time.Second))
	}
	w.covered("rot anywhere")
}

// loseDisk destroys a disk, perhaps while another drains. Only media that report one replica may lose anything.
func (w *world) loseDisk() {
	w.logf("episode: lost disk")
	doomed := filter(w.media, func(m *medium) bool { return m.tolerates() < 1 })
	d := pick(w, w.disks()...)
	if other := pick(w, w.disks()...); other != d && w.oneIn(2) {
		_ = w.drain(other)
	}
	time.Sleep(w.between(time.Millisecond, 5*time.Second))
	w.logf("%v, node %d, is destroyed", d, d.nodeID())
	d.remove()
	time.Sleep(w.between(time.Second, time.Minute))
	if w.oneIn(2) {
		w.declareLost(d, doomed)
		return
	}
	concurrently(doomed, w.forget)
	for _, m := range doomed {
		if err := w.deleteMedium(m.name); errors.Is(err, atoll.ErrUnavailable) { // The disk may list a protected version.
			w.declareLost(d, doomed)
			return
		}
	}
	w.deleteUnknownMedia()
	w.replace(d)
	w.covered("lost disk")
}

// declareLost does what "atoll node remove --lost" does. The media that it does not list must stay whole.
func (w *world) declareLost(d *disk, doomed []*medium) {
	w.addSuccessor(d, false)
	var list *atollv1.ListLossesResponse
	w.within(requestLimit, "list the losses", func() (err error) {
		list, err = call(w, w.api().Cluster.ListLosses, &atollv1.ListLossesRequest{Node: d.nodeID()})
		return err
	})
	for _, loss := range list.Losses {
		w.logf("operator: %s loses %s", loss.Name, loss.Extent)
		for _, m := range filter(w.media, func(m *medium) bool { return m.name == loss.Name }) {
			if !slices.Contains(doomed, m) {
				w.failf("%s was to tolerate the loss of a disk, but loses %s", m.name, loss.Extent)
			}
			w.forget(m)
		}
	}
	w.must("declare a disk lost", errorOf(call(w, w.api().Cluster.SetNode, &atollv1.SetNodeRequest{Id: d.nodeID(), State: "removed", Lost: true})))
	w.covered("declared lost")
}

// addSuccessor adds a disk like the given one to its machine, and returns the new node.
func (w *world) addSuccessor(old *disk, standby bool) uint32 {
	m := old.machine
	added, err := call(w, m.process.api.Cluster.AddDisk, &atollv1.AddDiskRequest{Path: m.addDisk(old.diskModel).path, Standby: standby})
	w.must("add a disk", err)
	return added.Id
}

// lostNode is a node whose disk the operator has taken out.
type lostNode struct {
	id   uint32
	disk *disk
}

func (d *disk) remove() {
	d.machine.w.lostNodes = append(d.machine.w.lostNodes, lostNode{d.nodeID(), d})
	d.load(d.files.Clone())
	d.machine.disks = filter(d.machine.disks, func(other *disk) bool { return other != d })
}

// replaceDisk exchanges a working disk.
func (w *world) replaceDisk() {
	w.logf("episode: replaced disk")
	d := pick(w, w.disks()...)
	w.replace(d)
	d.remove()
	w.covered("replaced disk")
}

// replace does what "atoll node replace" does.
func (w *world) replace(old *disk) {
	id, successor := old.nodeID(), w.addSuccessor(old, true)
	w.within(w.plan.recovery, "begin to replace "+old.String(), func() error {
		return errorOf(call(w, w.api().Cluster.SetNode, &atollv1.SetNodeRequest{Id: id, State: "draining", Heir: successor, Remove: true}))
	})
	w.within(w.plan.recovery, "replace "+old.String(), func() error {
		list, err := ask(w, w.api().Cluster.ListNodes, &atollv1.ListNodesRequest{})
		for _, n := range list.GetNodes() {
			if n.Id == id && n.State != "removed" {
				return fmt.Errorf("node %d is in %d copysets; %v", id, n.Copysets, errors.Join(w.recoverMediaInDoubt(), w.healthy()))
			}
		}
		return err
	})
}

// backUpCatalog adds a backup of the metadata to those that the operator keeps.
func (w *world) backUpCatalog() {
	var file bytes.Buffer
	for piece, err := range api.Messages(w.machines[0].process.api.Members.BackupCluster(w.ctx, &atollv1.BackupClusterRequest{})) {
		w.must("back up the metadata", err)
		file.Write(piece.Data)
	}
	backup, err := catalog.ReadBackup(&file)
	w.must("read the backup", err)
	w.backups = append(w.backups, backup)
}

// loseCatalog restores a backup of the metadata of any age. It may be older than all media, and than their
// conversions and the replacement of disks. Every medium of the model must come back whole.
func (w *world) loseCatalog() {
	w.logf("episode: metadata restore")
	if w.oneIn(2) {
		_ = setRedundancy(w, pick(w, w.media...)) // The medium must come back with either.
	}
	if w.oneIn(3) {
		w.replaceDisk()
	}
	time.Sleep(w.between(time.Second, time.Minute))
	for _, m := range w.machines {
		m.cutPower()
	}
	backup := pick(w, w.backups...)
	w.logf("etcd is lost and refilled from a backup that is %v old", time.Since(backup.Taken))
	w.etcd = w.newEtcd()
	w.must("restore the metadata", catalog.Load(w.ctx, w.etcd.Client("operator"), backup))
	concurrently(w.machines, func(m *machine) {
		time.Sleep(w.between(time.Millisecond, 10*time.Second))
		m.boot()
	})
	w.finishReconciliation()
	w.covered("metadata restore")
}

// discardUnclaimed deletes the unclaimed segments that status reports, such as the remains of a deletion. It fails
// until the metadata are reconciled. A medium of the model that has not come back is missed afterwards.
func (w *world) discardUnclaimed() error {
	status, err := ask(w, w.api().Cluster.GetStatus, &atollv1.GetStatusRequest{})
	for _, p := range status.GetProblems() {
		switch p.Code {
		case "restoring":
			return errors.New(p.Text)
		case string(catalog.DefectUnclaimed):
			err = errors.Join(err, unlessAbsent(call(w, w.api().Cluster.DiscardSegments, &atollv1.DiscardSegmentsRequest{Id: p.Object})))
		}
	}
	return err
}
