package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// action is something that an operator does, with one of the media if it needs one. During faults it may
// fail, and may have taken effect nevertheless. A new feature gets a row here.
type action struct {
	name string
	do   func(w *world, m *medium) error
}

var actions = []action{
	{"create", create},
	{"delete", remove},
	{"version", func(_ *world, m *medium) error { return errorOf(m.newVersion()) }},
	{"delete version", deleteVersion},
	{"restore", restore},
	{"clone", func(_ *world, m *medium) error { return errorOf(m.newClone()) }},
	{"flatten", flatten},
	{"resize", resize},
	{"trash", trash},
	{"redundancy", setRedundancy},
	{"class", setClass},
	{"key rotation", rotateKey},
	{"move", move},
	{"drain", func(w *world, _ *medium) error { return w.drain(pick(w, w.disks()...)) }},
	{"maintenance", maintain},
	{"copy", copyAndRestore},
	{"verify", verify},
	{"attach", attach},
	{"split", splitCopyset},
	{"grant", grantAndWithdraw},
	{"join", join},
	{"minimum", setMinimum},
	{"rule", addRule},
	{"shorter rule", shortenRule},
	{"schedule", changeSchedule},
	{"reused name", reuseNames},
}

// maxMedia bounds the cost of a run.
const maxMedia = 5

var errSkipped = errors.New("it does not apply")

// api returns a client of a running gateway, and waits for one if necessary.
func (w *world) api() *api.Client {
	for deadline := time.Now().Add(24 * time.Hour); time.Now().Before(deadline); time.Sleep(time.Second) {
		if running := filter(w.gateways(), (*machine).serves); len(running) > 0 {
			return pick(w, running...).process.api
		}
	}
	w.failf("no server starts")
	return nil
}

// ask calls the API.
func ask[Q, R any](w *world, method func(context.Context, Q) (R, error), request Q) (R, error) {
	ctx, cancel := context.WithTimeout(w.ctx, requestLimit)
	defer cancel()
	return method(ctx, request)
}

// call is ask for a change, which it adds to the trace.
func call[Q, R any](w *world, method func(context.Context, Q) (R, error), request Q) (R, error) {
	name := strings.TrimSuffix(strings.TrimPrefix(fmt.Sprintf("%T", request), "*atollv1."), "Request")
	text, _ := json.Marshal(request)
	w.logf("operator: %s %s", name, text)
	reply, err := ask(w, method, request)
	w.logf("operator: %s returns %v", name, err)
	return reply, err
}

// operate takes random actions until ctx ends.
func (w *world) operate(ctx context.Context) {
	for retry.Sleep(ctx, w.between(100*time.Millisecond, 10*time.Second)+time.Since(w.lastChange)/4) == nil {
		if a := pick(w, w.plan.actions...); a.do(w, pick(w, w.media...)) == nil {
			w.covered(a.name)
		}
		for _, m := range w.media {
			m.startClients()
		}
	}
}

// afterFaults has the operator repeat a step until it succeeds, once the faults have ended.
func (w *world) afterFaults(what string, step func() error) {
	w.undo = append(w.undo, func() { w.within(w.plan.recovery, what, step) })
}

func unlessAbsent(_ any, err error) error {
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	return err
}

func create(w *world, _ *medium) error {
	if len(w.media) >= maxMedia {
		return errSkipped
	}
	return errorOf(w.createMedium())
}

func remove(w *world, m *medium) error {
	if len(w.media) == 1 {
		return errSkipped
	}
	w.forget(m)
	return w.deleteMedium(m.name)
}

// forget judges a medium's history, and takes it out of the run.
func (w *world) forget(m *medium) {
	m.pause()
	m.checkHistory()
	w.unmountAll(m.name)
	w.media = filter(w.media, func(other *medium) bool { return other != m })
}

func (w *world) deleteMedium(name string) error {
	w.unmountAll(name)
	return unlessAbsent(call(w, w.api().Volumes.DeleteVolume, &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
}

// newVersion makes a version, which counts as a read of all registers.
func (m *medium) newVersion() (v version, err error) {
	w, label := m.w, fmt.Sprint("v", m.w.nextID())
	a := access{call: w.now()}
	if _, err := call(w, w.api().Versions.CreateVersion, &atollv1.CreateVersionRequest{Media: []string{m.name}, Name: label}); err != nil {
		return v, err
	}
	if m.kind == fileSystem { // The version may have a running write, which mounts need not show yet.
		time.Sleep(cacheLife)
	}
	a.ret, v.name = w.now(), m.name+"@"+label
	if v.values, err = m.readAll(pick(w, w.gateways()...), v.name); err == nil {
		m.record(0, v.values, a)
		m.versions = append(m.versions, v)
	}
	return v, err
}

func (m *medium) anyVersion() (version, error) {
	if len(m.versions) == 0 || m.w.oneIn(3) {
		return m.newVersion()
	}
	return pick(m.w, m.versions...), nil
}

func deleteVersion(w *world, m *medium) error {
	v, err := m.anyVersion()
	if err != nil {
		return err
	}
	m.versions = slices.DeleteFunc(m.versions, func(other version) bool { return other.name == v.name })
	return errorOf(call(w, w.api().Versions.DeleteVersion, &atollv1.DeleteVersionRequest{Name: v.name}))
}

func restore(w *world, m *medium) error {
	v, err := m.anyVersion()
	if err != nil {
		return err
	}
	m.pause()
	began := w.now()
	_, err = call(w, w.api().Versions.RestoreVersion, &atollv1.RestoreVersionRequest{Name: v.name, Backup: w.oneIn(2)})
	m.recordWrite(0, v.values, began, err)
	return err
}

func (m *medium) newClone() (*medium, error) {
	w := m.w
	if len(w.media) >= maxMedia {
		return nil, errSkipped
	}
	v, err := m.anyVersion()
	if err != nil {
		return nil, err
	}
	name := fmt.Sprint(m.kind.name, w.nextID())
	m.parent = true
	if _, err := call(w, w.api().Versions.CloneVersion, &atollv1.CloneVersionRequest{Source: v.name, Name: name}); err != nil {
		return nil, err
	}
	clone := w.addMedium(m.kind, name, v.values)
	clone.clone = true
	return clone, nil
}

func flatten(w *world, m *medium) (err error) {
	if !m.clone {
		if m, err = m.newClone(); err != nil {
			return err
		}
		m.startClients()
	}
	m.clone = false
	return errorOf(call(w, w.api().Versions.Flatten, &atollv1.FlattenRequest{Name: m.name}))
}

func resize(w *world, m *medium) error {
	if !m.isVolume() {
		return errSkipped
	}
	size := int64(1) << (20 + w.rng.IntN(24)) // The map's depth changes with the size.
	request := &atollv1.ResizeVolumeRequest{Name: m.name, SizeBytes: size, Shrink: true}
	_, err := call(w, w.api().Volumes.ResizeVolume, request)
	if errors.Is(err, api.ErrUnconfirmed) {
		m.pause()
		_, err = call(w, w.api().Volumes.ResizeVolume, request)
	}
	return err
}

func trash(w *world, m *medium) error {
	if len(w.media) == 1 {
		return errSkipped
	}
	w.forget(m)
	w.afterFaults("restore "+m.name+" from the trash", func() error {
		err := unlessAbsent(call(w, confirmed(w.api().Trash.RestoreTrash), &atollv1.RestoreTrashRequest{Path: m.name}))
		if err == nil {
			_, err = ask(w, w.api().Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name})
		}
		if err == nil {
			w.media = append(w.media, m)
		}
		return err
	})
	return errorOf(call(w, w.api().Trash.MoveToTrash, &atollv1.MoveToTrashRequest{Name: m.name}))
}

func setRedundancy(w *world, m *medium) error {
	return errorOf(call(w, w.api().Volumes.SetRedundancy, &atollv1.SetRedundancyRequest{Name: m.name, Redundancy: w.drawRedundancy()}))
}

func setClass(w *world, m *medium) error {
	w.afterFaults("clear the classes of "+m.name, func() error { // A class may have too few disks for health.
		return unlessAbsent(call(w, w.api().Volumes.SetRedundancy, &atollv1.SetRedundancyRequest{Name: m.name, DiskClass: new(""), ColdClass: new("")}))
	})
	r := &atollv1.SetRedundancyRequest{Name: m.name, DiskClass: &pick(w, w.disks()...).class}
	if w.oneIn(2) {
		r.ColdClass, r.ColdAfter = &pick(w, w.disks()...).class, durationpb.New(10*time.Second)
	}
	return errorOf(call(w, w.api().Volumes.SetRedundancy, r))
}

func rotateKey(w *world, _ *medium) error {
	if len(w.keys) == 0 || len(w.keys) > 4 {
		return errSkipped
	}
	w.addKey()
	return errorOf(call(w, w.api().Keys.RotateKey, &atollv1.RotateKeyRequest{}))
}

func encrypt(w *world, m *medium) error {
	task, err := call(w, w.api().Keys.EncryptVolume, &atollv1.EncryptVolumeRequest{Name: m.name})
	if err != nil {
		return err
	}
	if err = w.awaitTasks(&atollv1.RemoteTasks{Tasks: []*atollv1.Task{task}}, nil); errors.Is(err, errTaskGone) {
		return encrypt(w, m)
	}
	return err
}

// splitCopyset halves a copyset, as the leader does with larger ones than a run has.
func splitCopyset(w *world, _ *medium) error {
	c, err := catalog.OpenWith(w.ctx, w.etcd.Client("operator"), catalog.Options{Log: slog.New(slog.DiscardHandler)})
	w.must("open the catalog", err)
	defer c.Close()
	sets := c.State().Copysets
	if len(sets) == 0 {
		return errSkipped
	}
	set := sets[pick(w, slices.Sorted(maps.Keys(sets))...)]
	_, half, err := c.SplitCopyset(w.ctx, set)
	w.logf("operator: copyset %v is split into %v: %v", set.ID, half.ID, err)
	return err
}

func move(w *world, m *medium) error {
	return errorOf(call(w, w.api().Volumes.MoveVolume, &atollv1.MoveVolumeRequest{Name: m.name, To: pick(w, w.gateways()...).name, Force: m.kind == fileSystem}))
}

func (w *world) drain(d *disk) error {
	if !d.formatted() {
		return errSkipped
	}
	w.afterFaults("undrain "+d.String(), func() error {
		return errorOf(call(w, w.api().Cluster.SetNode, &atollv1.SetNodeRequest{Id: d.nodeID(), State: "active"}))
	})
	return errorOf(call(w, w.api().Cluster.SetNode, &atollv1.SetNodeRequest{Id: d.nodeID(), State: "draining"}))
}

func maintain(w *world, _ *medium) error {
	m := pick(w, w.machines...)
	_, err := call(w, w.api().Hosts.StartMaintenance, &atollv1.StartMaintenanceRequest{Host: m.name, Duration: durationpb.New(time.Minute)})
	if err == nil {
		m.keepDown(m.terminate, w.between(time.Second, 30*time.Second))
		_, err = call(w, w.api().Hosts.EndMaintenance, &atollv1.EndMaintenanceRequest{Host: m.name})
	}
	return err
}

func verify(w *world, m *medium) error {
	r, err := call(w, w.api().Volumes.CheckVolume, &atollv1.CheckVolumeRequest{Name: m.name, ReadAll: true})
	if len(r.GetProblems()) > 0 && len(r.Unchecked) == 0 && !w.diskVanished {
		w.failf("verify finds damage in %s: %q", m.name, r.Problems)
	}
	return err
}

// attach records a block device of the volume, which does no I/O.
func attach(w *world, m *medium) error {
	if !m.isVolume() {
		return errSkipped
	}
	w.afterFaults("detach "+m.name, func() error {
		return unlessAbsent(call(w, w.api().Volumes.FenceVolume, &atollv1.FenceVolumeRequest{Name: m.name}))
	})
	return errorOf(call(w, w.api().Volumes.AttachVolume, &atollv1.AttachVolumeRequest{Name: m.name, Id: fmt.Sprintf("%032x", w.nextID()), Host: "guest", Slot: "0"}))
}

const remoteName = "store"

func (w *world) addRemote() {
	w.must("create the remote's directory", os.Mkdir(remoteName, 0o700))
	remote := &atollv1.Remote{Name: remoteName, Address: workDir + "/" + remoteName, Unencrypted: true}
	w.must("add a remote", errorOf(call(w, w.api().Remotes.AddRemote, &atollv1.AddRemoteRequest{Remote: remote})))
}

func copyAndRestore(w *world, m *medium) error {
	if len(w.media) >= maxMedia {
		return errSkipped
	}
	v, err := m.newVersion()
	if err == nil {
		err = w.awaitTasks(call(w, w.api().Remotes.CopyToRemote, &atollv1.CopyToRemoteRequest{Remote: remoteName, Media: []string{v.name}}))
	}
	name := fmt.Sprint(m.kind.name, w.nextID())
	if err == nil {
		w.copiedByCommand = append(w.copiedByCommand, v.name)
		r := &atollv1.RestoreFromRemoteRequest{Remote: remoteName, Copies: []string{v.name}, NewName: name}
		err = w.awaitTasks(call(w, w.api().Remotes.RestoreFromRemote, r))
	}
	if err == nil {
		w.addMedium(m.kind, name, v.values)
	}
	return err
}

// errTaskGone says that an encryption has ended with its server. The operator then runs the command again.
var errTaskGone = errors.New("the task is gone")

// awaitTasks waits for the tasks that a call has started. They must end once the faults have.
func (w *world) awaitTasks(started *atollv1.RemoteTasks, err error) error {
	for _, task := range started.GetTasks() {
		w.within(4*w.plan.longestFault+w.plan.recovery, task.What, func() error {
			now, failure := ask(w, w.api().Tasks.GetTask, &atollv1.GetTaskRequest{Id: task.Id})
			switch {
			case errors.Is(failure, atoll.ErrNotExist) && task.Kind == "encrypt":
				err = errTaskGone
			case failure != nil:
				return failure
			case now.Ended == nil:
				return fmt.Errorf("it is %s: %s", now.State, now.Error)
			case now.State != "done":
				w.logf("operator: %s fails: %s", task.What, now.Error)
				err = errors.New(now.Error)
			}
			return nil
		})
	}
	return err
}
