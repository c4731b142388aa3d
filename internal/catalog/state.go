package catalog

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// State is what a process knows of its cluster at one revision. It is shared
// and must not be changed.
type State struct {
	Cluster   Cluster
	Nodes     map[atoll.NodeID]Node
	Copysets  map[atoll.CopysetID]Copyset
	Processes map[atoll.UUID]Process
	Leaders   map[string]atoll.UUID // who was elected to what
	Copies    map[int]bool          // numbers of copies that media want
	Codes     map[Code]bool         // codes that media want
	Classes   map[ClassNeed]bool    // what media want of disk classes
	// Certificates are those of servers and users, by Certificate.Subject.
	Certificates map[string]Certificate
	Defects      map[DefectKey]Defect // what was found wrong with media
	Authorities  Authorities          // zero until the first one is replaced
	Encryption   Encryption           // zero until it is turned on
	Restored     *Restored            // the metadata come from a backup; nil once they were compared with the nodes
	Recovery     *Recovery            // It is nil unless a reconciliation awaits the operator's review.
	AccessPause  *AccessPause         // It is nil unless restored users and keys await that review.
	Generation   int64                // Each restore raises it.
	Fullness     Fullness             // who may add nothing to the catalog
	Maintenance  Maintenance          // These hosts are in maintenance.
	Overrides    Overrides            // These values replace the servers' own settings.
	Rev          int64                // of the last change seen

	Remotes      map[string]Remote                  // by name
	RemoteCopies Records[RemoteCopyKey, RemoteCopy] // how current each medium's copies are
	RemoteJobs   Records[string, *RemoteJob]        // by ID; pointers, since most loops read few fields
	RemoteRules  map[string]RemoteRule              // by name
	Mirrors      map[string]Mirror                  // by name

	clock    clock.Record // Others read it through Catalog.Clock.
	clockRev int64
	basis    *byte // States that are SameExceptCopies share this pointer.
}

// view is a State together with the channel that closes when it is replaced.
type view struct {
	State
	next chan struct{}
}

// raw is the part of the store under statePrefix, as last seen.
type raw struct {
	kvs map[string]KeyValue
	rev int64
}

// State returns the state as this process knows it now: changes by others
// arrive by a watch, changes by this Catalog before their call returns, if the
// watch is not late. Decisions that need more are transactions.
func (c *client) State() *State { return &c.state.Load().State }

// wakeEvery bounds the wait for Changed, for loops that retry or also depend on something outside the state.
const wakeEvery = 5 * time.Second

// Changed returns a channel that closes when State changes next, or after some seconds without
// a change. Take it before State to miss nothing.
func (c *client) Changed() <-chan struct{} { return c.state.Load().next }

// load reads the whole state at one revision.
func (c *client) load(ctx context.Context) (*raw, error) {
	kvs, rev, err := c.scan(ctx, statePrefix, "", 0)
	if err != nil {
		return nil, err
	}
	r := &raw{kvs: make(map[string]KeyValue, len(kvs)), rev: rev}
	for _, kv := range kvs {
		r.kvs[kv.Key] = kv
	}
	return r, nil
}

// watch follows the store until ctx ends. When the watch breaks, or what it
// tells cannot be understood, it loads everything anew.
func (c *client) watch(ctx context.Context, r *raw) {
	for ctx.Err() == nil {
		err := c.follow(ctx, r)
		if ctx.Err() != nil {
			return
		}
		c.metrics.reload()
		c.log.WarnContext(ctx, "catalog watch broken", "err", err)
		for backoff := retry.NewBackoff(retryWait, retryMax); ; {
			if backoff.Wait(ctx) != nil {
				return
			}
			fresh, v, err := c.reload(ctx)
			if err == nil {
				r = fresh
				c.replace(v)
				break
			}
			c.log.DebugContext(ctx, "catalog not loaded", "err", err)
		}
	}
}

func (c *client) reload(ctx context.Context) (*raw, *view, error) {
	ctx, done := bound(ctx)
	defer done()
	fresh, err := c.load(ctx)
	if err != nil {
		return nil, nil, err
	}
	v, err := newView(fresh)
	return fresh, v, err
}

// follow applies changes until the watch ends.
func (c *client) follow(ctx context.Context, r *raw) error {
	ctx, stop := context.WithCancel(ctx)
	c.unfollow.Store(&stop)
	batches := c.kv.Watch(ctx, statePrefix, r.rev+1)
	defer func() {
		stop()
		for range batches { // until its goroutine has ended
		}
	}()
	challenged := map[string]time.Time{}
	for {
		b, open := kv.WatchBatch{}, true
		select {
		case b, open = <-batches:
		case <-time.After(wakeEvery):
		}
		if !open {
			break
		}
		if b.Err != nil {
			return b.Err
		}
		v := c.state.Load().clone(b.Events)
		for _, ev := range b.Events {
			c.ends.observe(ev, challenged)
			if err := r.apply(v, ev); err != nil {
				return err
			}
		}
		v.Rev = r.rev
		c.replace(v)
	}
	return fmt.Errorf("watch the catalog: %w", atoll.ErrClosed)
}

// seen looks at the revision of an answer to a request that began when the state
// was at before. A lower one is that of another store, restored from a backup: its
// watches say nothing until it is as far as the old one was, so the state is loaded
// anew.
func (c *client) seen(before, rev int64) {
	if rev == 0 || rev >= before {
		return
	}
	if stop := c.unfollow.Load(); stop != nil {
		(*stop)()
	}
}

// replace publishes a new state and wakes those who wait for it.
func (c *client) replace(v *view) {
	c.clock.SetRecord(v.clock)
	old := c.state.Swap(v)
	close(old.next)
}

// await gives the watch a moment to show revision rev.
func (c *client) await(ctx context.Context, rev int64) {
	t := time.NewTimer(time.Second)
	defer t.Stop()
	for {
		changed := c.Changed()
		if c.State().Rev >= rev {
			return
		}
		select {
		case <-changed:
		case <-t.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

func newView(r *raw) (*view, error) {
	v := &view{next: make(chan struct{}), State: State{
		Nodes:     make(map[atoll.NodeID]Node),
		Copysets:  make(map[atoll.CopysetID]Copyset),
		Processes: make(map[atoll.UUID]Process),
		Leaders:   make(map[string]atoll.UUID),
		Copies:    make(map[int]bool),
		Codes:     make(map[Code]bool),
		Classes:   make(map[ClassNeed]bool),
		Rev:       r.rev,
		basis:     new(byte),

		Certificates: make(map[string]Certificate),
		Defects:      make(map[DefectKey]Defect),
	}}
	for _, kv := range r.kvs {
		if err := v.set(r, kv); err != nil {
			return nil, err
		}
	}
	for id := range v.Nodes {
		v.refresh(r, id)
	}
	return v, nil
}

// clone copies the maps that the events are going to change.
func (v *view) clone(events []KeyEvent) *view {
	n := &view{State: v.State, next: make(chan struct{})}
	var nodes, sets, certs, defects bool
	for _, ev := range events {
		switch {
		case strings.HasPrefix(ev.Key, copysetPrefix):
			sets = true
		case strings.HasPrefix(ev.Key, certPrefix):
			certs = true
		case strings.HasPrefix(ev.Key, defectPrefix):
			defects = true
		case strings.HasPrefix(ev.Key, remotesPrefix):
		default:
			nodes = true
		}
	}
	if nodes {
		n.Nodes, n.Processes = maps.Clone(v.Nodes), maps.Clone(v.Processes)
		n.Leaders, n.Copies, n.Codes = maps.Clone(v.Leaders), maps.Clone(v.Copies), maps.Clone(v.Codes)
		n.Classes = maps.Clone(v.Classes)
	}
	if sets {
		n.Copysets = maps.Clone(v.Copysets)
	}
	if defects {
		n.Defects = maps.Clone(v.Defects)
	}
	if certs {
		n.Certificates = maps.Clone(v.Certificates)
	}
	n.cloneRemotes(events)
	if !onlyCopies(events) {
		n.basis = new(byte)
	}
	return n
}

// apply enters one change into r and v.
func (r *raw) apply(v *view, ev KeyEvent) error {
	if ev.Mod <= r.kvs[ev.Key].Mod {
		return nil
	}
	r.rev = max(r.rev, ev.Mod)
	if ev.Deleted {
		delete(r.kvs, ev.Key)
		v.unset(r, ev.Key)
		return nil
	}
	r.kvs[ev.Key] = ev.KeyValue
	if err := v.set(r, ev.KeyValue); err != nil {
		return err
	}
	return v.touch(r, ev.Key)
}

// set enters one key. What hangs on several keys is left to refresh.
func (v *view) set(r *raw, kv KeyValue) error {
	switch key := kv.Key; {
	case key == keyCluster:
		var cl Cluster
		err := decode(kv, &cl)
		v.Cluster = cl
		return err
	case key == keyRestored:
		var r Restored
		err := decode(kv, &r)
		v.Restored = &r
		return err
	case key == keyRecovery:
		v.Recovery = new(Recovery)
		return decode(kv, v.Recovery)
	case key == keyAccessPause:
		v.AccessPause = new(AccessPause)
		return decode(kv, v.AccessPause)
	case key == keyMaintenance:
		v.Maintenance = nil // Earlier states share the old map.
		return decode(kv, &v.Maintenance)
	case key == keyClock:
		v.clock, v.clockRev = clock.Record{}, kv.Mod // Earlier states share the old jumps.
		return decode(kv, &v.clock)
	case key == keyOverrides:
		v.Overrides = Overrides{}
		return decode(kv, &v.Overrides)
	case key == keyGeneration:
		return decode(kv, &v.Generation)
	case key == keyFull:
		v.Fullness = Fullness{}
		return decode(kv, &v.Fullness)
	case key == keyEncryption:
		v.Encryption = Encryption{Rev: kv.Mod}
		return decode(kv, &v.Encryption)
	case key == keyAuthorities:
		var a Authorities
		err := decode(kv, &a)
		a.Rev = kv.Mod
		v.Authorities = a
		return err
	case strings.HasPrefix(key, nodePrefix):
		n, err := decodeNode(kv)
		v.Nodes[n.ID] = n
		return err
	case strings.HasPrefix(key, copysetPrefix):
		var s Copyset
		err := decode(kv, &s)
		s.Rev = kv.Mod
		v.Copysets[s.ID] = s
		return err
	case strings.HasPrefix(key, processPrefix):
		var p Process
		err := decode(kv, &p)
		v.Processes[p.ID] = p
		return err
	case strings.HasPrefix(key, certPrefix):
		c, err := decodeCertificate(kv)
		v.Certificates[strings.TrimPrefix(key, certPrefix)] = c
		return err
	case strings.HasPrefix(key, defectPrefix):
		var d Defect
		k, err := parseDefectKey(key)
		if err == nil {
			err = decode(kv, &d)
		}
		v.Defects[k] = d
		return err
	case strings.HasPrefix(key, remotesPrefix):
		return v.setRemote(kv)
	case strings.HasPrefix(key, electPrefix):
		var s served
		err := decode(kv, &s)
		v.Leaders[strings.TrimPrefix(key, electPrefix)] = s.Process
		return err
	case strings.HasPrefix(key, copiesPrefix):
		n, err := strconv.Atoi(strings.TrimPrefix(key, copiesPrefix))
		if err != nil {
			return fmt.Errorf("parse key %q: %w", key, atoll.ErrCorrupt)
		}
		v.Copies[n] = true
	case strings.HasPrefix(key, codesPrefix):
		code, err := ParseCode(strings.TrimPrefix(key, codesPrefix))
		if err != nil {
			return fmt.Errorf("parse key %q: %w", key, atoll.ErrCorrupt)
		}
		v.Codes[code] = true
	case strings.HasPrefix(key, classesPrefix):
		need, err := parseClassNeed(key)
		if err != nil {
			return err
		}
		v.Classes[need] = true
	}
	return nil // serve, report, counter: by refresh; others: of a newer program
}

// unset removes one key.
func (v *view) unset(r *raw, key string) {
	switch {
	case key == keyRestored:
		v.Restored = nil
	case key == keyRecovery:
		v.Recovery = nil
	case key == keyAccessPause:
		v.AccessPause = nil
	case key == keyFull:
		v.Fullness = Fullness{}
	case strings.HasPrefix(key, nodePrefix):
		if id, err := number(key, nodePrefix); err == nil {
			delete(v.Nodes, atoll.NodeID(id))
		}
	case strings.HasPrefix(key, copysetPrefix):
		if id, err := number(key, copysetPrefix); err == nil {
			delete(v.Copysets, atoll.CopysetID(id))
		}
	case strings.HasPrefix(key, processPrefix):
		var id atoll.UUID
		if id.UnmarshalText([]byte(strings.TrimPrefix(key, processPrefix))) == nil {
			delete(v.Processes, id)
		}
	case strings.HasPrefix(key, certPrefix):
		delete(v.Certificates, strings.TrimPrefix(key, certPrefix))
	case strings.HasPrefix(key, defectPrefix):
		if k, err := parseDefectKey(key); err == nil {
			delete(v.Defects, k)
		}
	case strings.HasPrefix(key, remotesPrefix):
		v.unsetRemote(key)
	case strings.HasPrefix(key, electPrefix):
		delete(v.Leaders, strings.TrimPrefix(key, electPrefix))
	case strings.HasPrefix(key, copiesPrefix):
		if n, err := strconv.Atoi(strings.TrimPrefix(key, copiesPrefix)); err == nil {
			delete(v.Copies, n)
		}
	case strings.HasPrefix(key, codesPrefix):
		if code, err := ParseCode(strings.TrimPrefix(key, codesPrefix)); err == nil {
			delete(v.Codes, code)
		}
	case strings.HasPrefix(key, classesPrefix):
		if need, err := parseClassNeed(key); err == nil {
			delete(v.Classes, need)
		}
	}
	_ = v.touch(r, key)
}

// touch brings up to date the nodes that hang on a key.
func (v *view) touch(r *raw, key string) error {
	for _, prefix := range []string{nodePrefix, servePrefix, reportPrefix, counterPrefix} {
		if strings.HasPrefix(key, prefix) {
			id, err := number(key, prefix)
			if err == nil {
				v.refresh(r, atoll.NodeID(id))
			}
			return err
		}
	}
	if name, is := strings.CutPrefix(key, processPrefix); is {
		for id, n := range v.Nodes {
			if n.Process.String() == name { // others hang on other processes
				v.refresh(r, id)
			}
		}
	}
	return nil
}

// refresh sets what a node's entry takes from other keys: it is up while a
// process with a live lease says that it serves it.
func (v *view) refresh(r *raw, id atoll.NodeID) {
	n, is := v.Nodes[id]
	if !is {
		return
	}
	n.Up, n.Report = false, NodeReport{}
	var s served
	if kv := r.kvs[serveKey(id)]; kv.Mod != 0 && decode(kv, &s) == nil {
		_, n.Up = v.Processes[s.Process]
	}
	if kv := r.kvs[reportKey(id)]; n.Up && kv.Mod != 0 {
		_ = decode(kv, &n.Report)
	}
	n.Counter, _ = decodeCounter(r.kvs[counterKey(id)]) // The node's server reports a counter that it cannot read.
	v.Nodes[id] = n
}

func decodeNode(kv KeyValue) (Node, error) {
	var n Node
	err := decode(kv, &n)
	n.Rev = kv.Mod
	return n, err
}
