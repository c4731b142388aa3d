package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/storage/node"
)

// maxServers bounds the cost of a run.
const maxServers = 6

// grow adds servers under the clients. One of all servers may fail while the data moves to the new disks.
func (w *world) grow() {
	w.logf("episode: new servers")
	for range 1 + w.rng.IntN(2) {
		if join(w, nil) == nil {
			w.covered("late server")
		}
	}
	if w.oneIn(2) {
		time.Sleep(w.between(100*time.Millisecond, time.Minute))
		victim := pick(w, w.machines...)
		victim.awaitWork()
		w.inject(pick(w, outages...), victim, w.between(time.Millisecond, 30*time.Second))
	}
}

// join adds a server, which faults can strike from its first start on. An interrupted join may use up
// its token, so the operator supplies new ones until the server runs.
func join(w *world, _ *medium) error {
	if len(w.machines) >= maxServers || w.codedOnOneHost {
		return errSkipped
	}
	invitation, err := w.invite()
	if err != nil {
		return err
	}
	m := w.newMachine(true, 2)
	flags, began := m.flags, time.Now()
	m.flags = slices.Concat(flags, invitation)
	w.machines = append(w.machines, m)
	m.boot()
	next := began.Add(10 * time.Second)
	w.within(4*w.plan.longestFault+w.plan.recovery, m.name+" joins", func() error {
		if m.serves() {
			return nil
		}
		if time.Now().After(next) {
			next = time.Now().Add(time.Since(began) / 2)
			if invitation, err := w.invite(); err == nil {
				m.flags = slices.Concat(flags, invitation)
			}
		}
		return fmt.Errorf("%v does not serve", m)
	})
	return nil
}

// invite returns the flags with which a server joins through one that runs.
func (w *world) invite() (flags []string, err error) {
	running := filter(w.machines, (*machine).serves)
	if len(running) == 0 {
		return nil, errRefused
	}
	via := pick(w, running...)
	made, err := call(w, via.process.api.Cluster.CreateToken, &atollv1.CreateTokenRequest{})
	return []string{"--join", via.name + ":7400", "--token", made.GetToken()}, err
}

// formatted reports whether the disk holds a node. A fault can keep a new server from formatting it.
func (d *disk) formatted() bool { return errorOf(node.ReadIdentity(d.files.Clone())) == nil }
