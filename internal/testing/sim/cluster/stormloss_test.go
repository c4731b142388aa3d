package cluster

import (
	"errors"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

const lostInStorm = "lost disk in a storm"

// loseDiskInStorm destroys one disk during a storm, and replaces it afterwards. No medium may lose anything.
//
// Faults let writes go on with one replica fewer, so the cluster gets a minimum of two replicas, and the media
// that tolerate no loss are deleted first.
func (w *world) loseDiskInStorm() {
	w.logf("episode: " + lostInStorm)
	if w.hosts() < 2 {
		return
	}
	concurrently(filter(w.media, func(m *medium) bool { return m.tolerates() < 1 }), w.forget)
	w.deleteUnknownMedia()
	if len(w.media) < 2 {
		w.createBusyMedium(min(w.hosts(), 3))
	}
	for _, m := range w.media {
		w.must("remove a minimum", m.setMinimum(0))
	}
	setConfig := func(value string) error {
		return errorOf(call(w, w.api().Cluster.SetConfig, &atollv1.SetConfigRequest{Name: "min-replicas", Value: value}))
	}
	w.must("set the cluster's minimum", setConfig("2"))
	w.afterFaults("unset the cluster's minimum", func() error { return setConfig("") })
	time.Sleep(5 * time.Second) // The primaries learn of the minimum.

	// The first four can lower the redundancy. The others would wait for the new disk.
	unsafe := []string{"create", "reused name", "redundancy", "minimum", "copy", "encrypt", "drain"}
	defer func(all []action) { w.plan.actions = all }(w.plan.actions)
	w.plan.actions = append(filter(w.plan.actions, func(a action) bool { return !slices.Contains(unsafe, a.name) }), action{"verify", verify})

	d := pick(w, w.disks()...)
	var wg sync.WaitGroup
	wg.Go(func() {
		time.Sleep(w.between(100*time.Millisecond, 30*time.Second))
		d.machine.awaitWork()
		w.logf("%v, node %d, is destroyed", d, d.nodeID())
		w.diskVanished = true
		d.remove()
		w.covered(lostInStorm)
	})
	w.storm()
	wg.Wait()
	w.within(w.plan.recovery, "all servers start", w.allServe)
	time.Sleep(statusLead)
	w.replace(d)
}

var (
	restoreAdvice = regexp.MustCompile(`"atoll trash restore (\w+)"`)
	recoverAdvice = regexp.MustCompile(`"atoll volume recover ([^"]+)"`)
)

// recoverMediaInDoubt follows the advice of status for media whose other replica crashed before their disk was lost in a
// storm. The model then shows whether that replica had everything.
func (w *world) recoverMediaInDoubt() error {
	if !slices.Contains(w.past, lostInStorm) {
		return nil
	}
	status, err := ask(w, w.api().Cluster.GetStatus, &atollv1.GetStatusRequest{})
	for _, p := range status.GetProblems() {
		if p.Code != string(catalog.DefectInDoubt) {
			continue
		}
		if id := restoreAdvice.FindStringSubmatch(p.Fix); id != nil {
			err = errors.Join(err, errorOf(call(w, confirmed(w.api().Trash.RestoreTrash), &atollv1.RestoreTrashRequest{Id: id[1]})))
		}
		if name := recoverAdvice.FindStringSubmatch(p.Fix); name != nil {
			err = errors.Join(err, errorOf(call(w, w.api().Volumes.RecoverVolume, &atollv1.RecoverVolumeRequest{Name: name[1]})))
		}
	}
	return err
}
