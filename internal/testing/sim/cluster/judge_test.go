package cluster

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/storage/node"
)

// statusLag is how long clients may fail while status says that the cluster is healthy.
const statusLag = 30 * time.Second

func (w *world) allServe() error {
	if down := filter(w.machines, func(m *machine) bool { return !m.serves() }); len(down) > 0 {
		return fmt.Errorf("%v do not serve", down)
	}
	return nil
}

func (w *world) healthy() error {
	status, err := ask(w, w.api().Cluster.GetStatus, &atollv1.GetStatusRequest{})
	if err == nil && status.Health != "healthy" {
		err = fmt.Errorf("it is %s: %q", status.Health, status.Reasons)
	}
	return errors.Join(err, w.allServe())
}

// checkRecovery demands that the cluster becomes healthy unaided, and that this status is true.
func (w *world) checkRecovery() {
	if w.diskVanished { // The fault lasts until the server has noticed, since its open files stay dead.
		time.Sleep(statusLead)
	}
	w.deleteUnknownMedia()
	w.within(w.plan.recovery, "the cluster becomes healthy", func() error {
		return errors.Join(w.alignClones(), w.verifyAfterReadErrors(), w.recoverMediaInDoubt(), w.discardAfterRevert(), w.healthy())
	})
	w.logf("the cluster is healthy")
	w.diskVanished = false
	w.checkLocks()
	concurrently(w.media, func(m *medium) {
		m.checkMounts()
		m.checkContents()
		w.within(statusLag, m.name+" takes a write in a healthy cluster", func() error {
			return m.connect(pick(w, w.gateways()...), m.name, m.writeSome)
		})
		values := m.checkContents()
		for _, v := range m.versions {
			if got := m.mustRead(v.name); !slices.Equal(got, v.values) {
				w.failf("version %s has changed from %v to %v", v.name, v.values, got)
			}
		}
		w.within(w.plan.recovery, m.name+" has the replicas that it reports", func() error { return m.checkReplicas(values) })
		if w.oneIn(4) {
			w.within(statusLag, "verify "+m.name, func() error { return verify(w, m) })
		}
	})
	w.within(w.plan.recovery, "the cluster stays healthy", w.healthy)
	w.must("key streams", w.keyStreams.Err())
	if w.compareReplicas() != nil && w.plan.scrubs {
		w.within(w.plan.recovery, "the scrub repairs all damage", func() error {
			time.Sleep(time.Minute / 2)
			return w.compareReplicas()
		})
		w.covered("scrub")
	}
}

// alignClones follows the advice of status for clones that ask for more redundancy than their shared data has.
func (w *world) alignClones() error {
	for _, m := range w.media {
		v, err := ask(w, w.api().Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name})
		if v.GetSharedRedundancy() != "" {
			r := &atollv1.SetSettingsRequest{Name: m.name, Redundancy: v.SharedRedundancy, MinReplicas: new(int32(0))} // Its minimum may not fit.
			r.Compress = new(v.Compress && r.Redundancy != "replicas=1")
			_, err = call(w, w.api().Volumes.SetSettings, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

var damagedMedium = regexp.MustCompile(`\\"([^"\\]+)\\" has damage`)

// verifyAfterReadErrors follows the advice of status for media whose reads failed as their disk vanished.
func (w *world) verifyAfterReadErrors() (err error) {
	if !slices.Contains(w.past, "unmounted disk") && !slices.Contains(w.past, lostInStorm) {
		return nil
	}
	status := fmt.Sprint(w.healthy())
	for _, name := range damagedMedium.FindAllStringSubmatch(status, -1) { // A lock can keep a medium that the run has forgotten.
		err = errors.Join(err, unlessAbsent(call(w, w.api().Volumes.CheckVolume, &atollv1.CheckVolumeRequest{Name: name[1], ReadAll: true})))
	}
	if strings.Contains(status, "the removed medium") {
		err = errors.Join(err, w.verifyRemoved())
	}
	return err
}

// verifyRemoved verifies the media in the trash and those that stay for clones, as "atoll verify" does.
func (w *world) verifyRemoved() error {
	status, err := ask(w, w.api().Cluster.GetStatus, &atollv1.GetStatusRequest{})
	trash, trashErr := ask(w, w.api().Trash.ListTrash, &atollv1.ListTrashRequest{})
	var ids []string
	for _, kept := range status.GetKept() {
		ids = append(ids, kept.Id)
	}
	for _, entry := range trash.GetEntries() {
		ids = append(ids, entry.Id)
	}
	for _, id := range ids {
		err = errors.Join(err, errorOf(call(w, w.api().Volumes.CheckVolume, &atollv1.CheckVolumeRequest{Id: id, ReadAll: true})))
	}
	return errors.Join(err, trashErr)
}

func (m *medium) mustRead(name string) (values []int64) {
	m.w.within(statusLag, "a read of "+name, func() (err error) {
		values, err = m.readAll(pick(m.w, m.w.gateways()...), name)
		return err
	})
	return values
}

func (m *medium) checkContents() []int64 {
	call := m.w.now()
	values := m.mustRead(m.name)
	m.record(0, values, access{call: call, ret: m.w.now()})
	m.checkHistory()
	return values
}

func (m *medium) checkHistory() {
	for key, history := range m.history {
		if !linearizable(history) {
			m.w.failf("the history of %s[%d] is not linearizable:%s", m.name, key, describe(history))
		}
	}
}

func (m *medium) describe() (v *atollv1.Volume) {
	m.w.within(statusLag, "describe "+m.name, func() (err error) {
		v, err = ask(m.w, m.w.api().Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name})
		return err
	})
	return v
}

// tolerates returns how many disks the medium may lose, by its own report.
func (m *medium) tolerates() (n int32) {
	m.w.within(statusLag, "ask for the health of "+m.name, func() error {
		health, err := ask(m.w, m.w.api().Insight.GetMediumHealth, &atollv1.GetMediumHealthRequest{Name: m.name})
		n = health.GetTolerates()
		if health.GetHealth() == "healthy" && health.Tolerates == nil { // It holds no data.
			n = atoll.MaxCopies
		}
		return err
	})
	return min(n, m.describe().Replicas-1)
}

// checkReplicas compares a medium's redundancy with its health. It also searches the disks for the blocks of
// a volume, where no encryption, erasure coding or compression hides them.
func (m *medium) checkReplicas(values []int64) error {
	v := m.describe()
	if !strings.HasPrefix(v.Redundancy, "replicas") {
		return nil
	}
	if n := m.tolerates(); n < v.Replicas-1 {
		return fmt.Errorf("it has %s, but tolerates the loss of %d disks", v.Redundancy, n)
	}
	if !m.isVolume() || len(m.w.keys) > 0 || v.Parent != "" || hidesBlocks(v) {
		return nil
	}
	replicas := map[string]int32{}
	for _, d := range m.w.disks() {
		for stamp := range d.stamps(hosttest.LoseUnsynced) {
			replicas[stamp]++
		}
	}
	for key, value := range values {
		if n := replicas[string(stamp(key, value))]; value != 0 && n < v.Replicas {
			return fmt.Errorf("it has %s, but block %d is on %d disks", v.Redundancy, key, n)
		}
	}
	m.w.covered("replicas counted")
	return nil
}

// segments lists the segment files that a power cut would leave on the disk.
func (d *disk) segments(cut hosttest.CrashMode) (host.FS, []host.DirEntry) {
	files := d.files.Crash(nil, cut)
	list, err := files.List(node.SegmentsDir)
	d.machine.w.must("list "+d.String(), err)
	return files, filter(list, func(e host.DirEntry) bool { return strings.HasSuffix(e.Name, ".seg") })
}

type storedBlock struct {
	file   string
	offset int64
}

// stamps returns the clients' blocks that a power cut would leave on the disk, by their first bytes.
func (d *disk) stamps(cut hosttest.CrashMode) map[string][]storedBlock {
	found, stamp := map[string][]storedBlock{}, make([]byte, stampSize)
	files, list := d.segments(cut)
	for _, entry := range list {
		name := node.SegmentsDir + "/" + entry.Name
		f, err := files.Open(name)
		d.machine.w.must("open a segment", err)
		for off := int64(0); errorOf(f.ReadAt(stamp, off)) == nil; off += atoll.BlockSize {
			if string(stamp[:len(stampMagic)]) == stampMagic {
				found[string(stamp)] = append(found[string(stamp)], storedBlock{name, off})
			}
		}
	}
	return found
}

// deleteUnknownMedia deletes the media that the run has forgotten, or whose creation seemed to fail, unless they hold locks.
func (w *world) deleteUnknownMedia() {
	w.within(w.plan.recovery, "delete media", func() error {
		list, err := ask(w, w.api().Volumes.ListVolumes, &atollv1.ListVolumesRequest{Kind: "all"})
		for _, v := range list.GetVolumes() {
			if !slices.ContainsFunc(w.media, func(m *medium) bool { return m.name == v.Name }) && !w.holdsLocks(v.Name) {
				err = errors.Join(err, w.deleteMedium(v.Name))
			}
		}
		return errors.Join(err, errorOf(ask(w, w.api().Trash.PurgeTrash, &atollv1.PurgeTrashRequest{All: true})))
	})
}

// checkSpaceReturns deletes everything, and demands that no segment stays on any disk.
func (w *world) checkSpaceReturns() {
	w.media = nil
	w.deleteUnknownMedia()
	w.within(w.plan.recovery, "the space returns", func() error {
		for _, d := range w.disks() {
			if _, list := d.segments(hosttest.KeepAll); len(list) > 0 {
				return fmt.Errorf("%v holds %d segments, such as %s", d, len(list), list[0].Name)
			}
		}
		return w.healthy()
	})
}
