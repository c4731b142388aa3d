package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// revertLag is how long after a snapshot a revert is certain to be noticed, while clients write.
const revertLag = 15 * time.Second

// snapshot is a copy of etcd and of all disks at one instant.
type snapshot struct {
	taken time.Time
	etcd  func() *kv.Memory
	disks map[*disk]*hosttest.Disk
}

func (w *world) takeSnapshot() snapshot {
	s := snapshot{taken: time.Now(), etcd: w.etcd.Snapshot(), disks: map[*disk]*hosttest.Disk{}}
	for _, d := range w.disks() {
		s.disks[d] = d.files.Clone()
	}
	w.snapshots = append(w.snapshots, s)
	return s
}

// takeStoppedSnapshot stops all servers for a snapshot, and starts them again. Unless last is nil, it outlasts the others.
func (w *world) takeStoppedSnapshot(last *machine) snapshot {
	stop := func(m *machine) {
		m.down++
		m.terminate()
	}
	concurrently(filter(w.machines, func(m *machine) bool { return m != last }), stop)
	if last != nil {
		time.Sleep(revertLag)
		stop(last)
	}
	s := w.takeSnapshot()
	for _, m := range w.machines {
		m.down--
		m.boot()
	}
	w.within(w.plan.recovery, "the cluster becomes healthy", w.healthy)
	return s
}

// drawSnapshot returns a snapshot of running or stopped servers, after which clients have written. A survivor is up in
// it, or has stopped last, since its disks would otherwise be refused. Without one, it may come from an earlier episode.
func (w *world) drawSnapshot(survivor *machine) snapshot {
	if survivor != nil {
		time.Sleep(revertLag) // The survivor's counter passes the last change of any node.
	}
	take := pick(w, w.takeSnapshot, w.takeSnapshot, func() snapshot { return w.takeStoppedSnapshot(survivor) })
	s := take()
	if survivor == nil {
		s = pick(w, w.snapshots...)
	}
	time.Sleep(w.between(revertLag, 4*revertLag))
	w.reverted = true
	return s
}

// checkRevertReport fails if a server claims that something went back in time, and nothing did.
func (w *world) checkRevertReport(line []byte) {
	for _, claim := range []string{"an earlier copy of itself", "older than this disk", "to be opened again"} {
		if bytes.Contains(line, []byte(claim)) && !w.reverted {
			w.failf("nothing went back in time, but: %s", line)
		}
	}
}

// revertDisk puts back an earlier copy of one disk, after it has deleted the media without redundancy. The others lose
// nothing, and the disk is refilled by the time that the cluster is healthy.
func (w *world) revertDisk() {
	w.logf("episode: reverted disk")
	if len(w.disks()) < 2 {
		return
	}
	concurrently(filter(w.media, func(m *medium) bool { return m.tolerates() < 1 }), w.forget)
	w.deleteUnknownMedia()
	w.within(requestLimit, "create a medium", func() error { // The replicas of a volume can be counted.
		m, err := w.createMediumWith(writethrough, "replicas=2")
		if err == nil {
			m.startClients()
		}
		return err
	})
	s, d := w.drawSnapshot(nil), pick(w, w.disks()...)
	if s.disks[d] == nil {
		return
	}
	end := d.machine.terminate
	if len(d.machine.disks) == 1 && w.oneIn(2) { // After a crash, a segment needs one replica that has neither crashed nor gone back.
		end = d.machine.cutPower
	}
	d.machine.keepDown(func() {
		end()
		w.logf("%v, node %d, goes back by %v", d, d.nodeID(), time.Since(s.taken))
		d.load(s.disks[d].Clone())
	}, w.between(time.Millisecond, 20*time.Second))
	w.within(w.plan.recovery, "the disk is refilled", func() error { return errors.Join(w.discardAfterRevert(), w.healthy()) })
	concurrently(w.media, func(m *medium) { // The scrub would repair the rest later, but status has not waited for that.
		m.pause()
		values := m.checkContents()
		w.within(statusLag, m.name+" has the replicas that status reports", func() error { return m.checkReplicas(values) })
	})
	time.Sleep(time.Minute + statusLead) // The search for unclaimed segments pauses for a minute after a failure.
	w.covered("reverted disk")
}

// discardAfterRevert discards the segments of deleted media, which a reverted disk may have brought back.
func (w *world) discardAfterRevert() error {
	if !w.reverted {
		return nil
	}
	return w.discardUnclaimed()
}

// revertCatalog puts back the system disks of all servers, but not their data disks. Nobody says so, and nothing is lost.
func (w *world) revertCatalog() {
	w.logf("episode: reverted catalog")
	s := w.drawSnapshot(nil)
	w.revertEtcd(s, nil)
	concurrently(w.machines, func(m *machine) {
		time.Sleep(w.between(time.Millisecond, 10*time.Second))
		m.down--
		m.boot()
	})
	w.finishReconciliation()
	w.covered("reverted catalog")
}

// revertMajority puts back etcd and all machines but one, which has a replica of everything and starts first. Media
// that lack a replica on some host make way for new ones.
func (w *world) revertMajority() {
	w.logf("episode: reverted majority")
	hosts := w.hosts()
	if hosts < 2 || hosts > atoll.MaxCopies {
		return
	}
	concurrently(filter(w.media, func(m *medium) bool {
		v := m.describe()
		return !strings.HasPrefix(v.Redundancy, "replicas") || int(v.Replicas) < hosts || v.Parent != ""
	}), w.forget)
	w.deleteUnknownMedia()
	for len(w.media) < 2 {
		w.createBusyMedium(hosts)
	}
	newer := pick(w, w.disks()...).machine
	s := w.drawSnapshot(newer)
	w.revertEtcd(s, newer)
	newer.down--
	newer.boot()
	w.within(w.plan.recovery, "the newer server starts", func() error { return w.serves(newer) })
	concurrently(filter(w.machines, func(m *machine) bool { return m != newer }), func(m *machine) {
		for _, d := range m.disks {
			d.load(s.disks[d].Clone())
		}
		time.Sleep(w.between(time.Millisecond, 10*time.Second))
		m.down--
		m.boot()
	})
	w.finishReconciliation()
	w.covered("reverted majority")
}

func (w *world) serves(m *machine) error {
	if !m.serves() {
		return w.allServe()
	}
	return nil
}

// revertEtcd ends all servers and puts back etcd. The caller lets each machine start again. A survivor ends last,
// because the others could otherwise acknowledge writes that only their disks have, and those disks go back.
func (w *world) revertEtcd(s snapshot, survivor *machine) {
	clean := w.oneIn(2)
	end := func(m *machine) {
		m.down++
		if clean {
			m.terminate()
			m.loseMounts()
		} else {
			m.cutPower()
		}
	}
	concurrently(filter(w.machines, func(m *machine) bool { return m != survivor }), end)
	if survivor != nil {
		end(survivor)
	}
	w.logf("etcd goes back by %v", time.Since(s.taken))
	w.etcd = s.etcd()
}

// finishReconciliation follows the advice of status after the catalog was restored or has gone back.
func (w *world) finishReconciliation() {
	w.within(w.plan.recovery, "all servers start", w.allServe)
	remove := func(n lostNode) error {
		return errorOf(call(w, w.api().Cluster.SetNode, &atollv1.SetNodeRequest{Id: n.id, State: "removed", Lost: true}))
	}
	var unknown []lostNode
	for _, n := range w.lostNodes { // The catalog may have them again, or be older than they are.
		w.within(w.plan.recovery, "remove a node again", func() error {
			err := remove(n)
			if errors.Is(err, atoll.ErrNotExist) {
				unknown = append(unknown, n)
			}
			return unlessAbsent(nil, err)
		})
	}
	for _, n := range unknown {
		if m, at := n.disk.machine, slices.Index(n.disk.machine.flags, n.disk.path); at > 0 {
			w.logf("the operator removes %v from the settings", n.disk)
			m.flags = slices.Concat(m.flags[:at-1], m.flags[at+1:])
			m.keepDown(m.terminate, time.Second)
			w.within(w.plan.recovery, "all servers start", w.allServe)
		}
	}
	w.within(w.plan.recovery, "the metadata are reconciled", func() error {
		err := w.discardUnclaimed()
		for _, n := range unknown { // Reconciliation may have found them in a roster by now, and waits for them.
			err = errors.Join(err, unlessAbsent(nil, remove(n)))
		}
		return err
	})
	w.reviewAccess()
	w.within(w.plan.recovery, "resume deletion", func() error {
		return errorOf(call(w, w.api().Cluster.ResumeDeletion, &atollv1.ResumeDeletionRequest{}))
	})
	w.checkEndedRights()
}

// cloneServer starts a copy of a running machine at another address, perhaps one from which the original cannot be
// reached. The clone never serves, and the original keeps its session.
func (w *world) cloneServer() {
	w.logf("episode: cloned server")
	original, name := pick(w, w.machines...), fmt.Sprint("clone", w.nextID())
	clone := &machine{w: w, name: name, roles: original.roles, net: w.net.Node(name), data: workDir + "/" + name, flags: original.flags}
	w.must("copy the data directory", os.CopyFS(clone.data, os.DirFS(original.data)))
	w.must("protect the data directory", os.Chmod(clone.data, 0o700))
	for _, d := range original.disks {
		copied := &disk{diskModel: d.diskModel, machine: clone, path: d.path}
		copied.load(d.files.Clone())
		clone.disks = append(clone.disks, copied)
	}
	if w.oneIn(3) {
		defer w.cut(clone, original)()
	}
	session := original.process.server.Env().Session()
	clone.boot()
	for range 300 { // The clone has time for two starts.
		time.Sleep(100 * time.Millisecond)
		if clone.serves() {
			w.failf("a clone of %v serves", original)
		}
	}
	clone.down++
	clone.kill()
	if !session.Valid() {
		w.failf("a clone has ended the session of %v", original)
	}
	w.covered("cloned server")
}
