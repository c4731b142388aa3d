package disks

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
)

// A server that has had a node starts whatever became of its disks, because it may be a controller that
// the quorum needs. Only its first start fails for a disk: then the likely cause is a wrong setting, or
// a data directory that is not mounted.

// probeTimeout is how long a start waits for disks that do not answer.
const probeTimeout = 5 * time.Second

var (
	errNoAnswer = errors.New("it does not answer")
	errNoStart  = errors.New("its node does not start")
)

// opening is a directory with a node that a start tries to open.
type opening struct {
	path string
	disk *Disk // disk is nil if it could not be opened.
	err  error
}

// openUsed opens the directories that hold a node, and returns those that are blank.
func (d *Set) openUsed(ctx context.Context, paths []string) (blank []string, err error) {
	established := d.hasServed()
	var hung map[string]<-chan struct{}
	if established {
		hung = unanswered(ctx, paths, d.dirs.Probe)
	}
	fatal := func(err error) bool {
		if err == nil || errors.Is(err, catalog.ErrMissed) { // Status has to report such a disk.
			return false
		}
		return !established || ctx.Err() != nil || catalogFailed(err)
	}
	d.changing.Lock()
	defer d.changing.Unlock()
	var used []*opening
	var prepared []*Disk
	for _, path := range paths {
		o := &opening{path: path}
		switch {
		case hung[path] != nil:
			o.err = errNoAnswer
		case d.dirs.Blank(path):
			blank = append(blank, path)
			continue
		default:
			o.disk, o.err = d.prepare(ctx, path, false, catalog.NodeActive, prepared)
		}
		if fatal(o.err) {
			for _, k := range prepared {
				_ = k.dir.Close() // No node has used it.
			}
			return nil, fmt.Errorf("disk %s: %w", path, o.err)
		}
		used = append(used, o)
		if o.disk != nil {
			prepared = append(prepared, o.disk)
		}
	}
	d.serveAll(ctx, used)
	for _, o := range used {
		path, k := o.path, o.disk
		m := Missing{node: d.History.Nodes[path], probe: hung[path], err: o.err, generation: d.cat.State().Generation}
		if k != nil {
			m.err = d.reportFirst(ctx, k)
		}
		switch {
		case m.err == nil:
		case fatal(m.err):
			return nil, fmt.Errorf("disk %s: %w", path, m.err)
		case k != nil:
			d.log.Warn("first report of a node failed; retrying", "node", k.Record.ID, "err", m.err)
		case d.removed(m.node):
			d.log.Info("disk not served: its node was removed", "path", path, "node", m.node)
			d.setMissing(path, m)
		case m.awaitsLease():
			d.log.Warn("disk not served until the lease of its node's last process ends", "path", path, "node", m.node, "err", m.err)
			d.setMissing(path, m)
		case errors.Is(m.err, catalog.ErrDiverged):
			d.log.Error(`disk refused; keep it as it is, and see "atoll status"`, "path", path, "node", m.node, "err", m.err)
			d.setMissing(path, m)
		default:
			d.log.Error("disk cannot be opened, so the server runs without it; repair or replace it", "path", path, "node", m.node, "err", m.err)
			d.setMissing(path, m)
		}
	}
	return blank, nil
}

// serveAll starts the nodes of the prepared disks in parallel. Those on one file system take turns,
// because they would compete for its seeks and its last free blocks.
func (d *Set) serveAll(ctx context.Context, list []*opening) {
	var all sync.WaitGroup
	last := map[uint64]chan struct{}{}
	for _, o := range list {
		if o.disk == nil {
			continue
		}
		device := o.disk.dir.Device
		before, done := last[device], make(chan struct{})
		if device != 0 {
			last[device] = done
		}
		all.Go(func() {
			defer close(done)
			if before != nil {
				<-before
			}
			if err := d.serve(ctx, o.disk); err != nil {
				o.disk, o.err = nil, err
			}
		})
	}
	all.Wait()
}

// hasServed reports whether this server has ever had a node.
func (d *Set) hasServed() bool {
	for _, n := range d.cat.State().Nodes {
		if n.Member == d.dataDir.ID() {
			return true
		}
	}
	return len(d.History.Nodes) > 0
}

// catalogFailed reports whether an error of open comes from the catalog rather than the disk.
func catalogFailed(err error) bool {
	return member.Unreached(err) || errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrFenced)
}

func (d *Set) removed(id atoll.NodeID) bool {
	return d.cat.State().Nodes[id].State == catalog.NodeRemoved
}

// unanswered calls probe for each directory, and returns the probes that have not ended within probeTimeout.
// Their channels close when they do. Nothing interrupts a call to a hung disk, so Close does not wait for them.
func unanswered(ctx context.Context, paths []string, probe func(path string)) map[string]<-chan struct{} {
	probes := map[string]<-chan struct{}{}
	for _, path := range paths {
		done := make(chan struct{})
		probes[path] = done
		go func() {
			defer close(done)
			probe(path)
		}()
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for path, done := range probes {
		select {
		case <-done:
		case <-ctx.Done():
		}
		if ended(done) {
			delete(probes, path)
		}
	}
	return probes
}

func ended(probe <-chan struct{}) bool {
	select {
	case <-probe:
		return true
	default:
		return false
	}
}

// checkBeforeRegistering refuses the disk of a removed node, and one whose node still does not start.
// A registered node counts as up, so each failed attempt would put off its repair.
func (d *Set) checkBeforeRegistering(k *Disk) error {
	if d.removed(k.id.Node) {
		return api.WithHint(fmt.Errorf("it holds node %d, which was removed from the cluster: %w", k.id.Node, atoll.ErrIdentity), "to use the disk again, empty it first")
	}
	if !errors.Is(d.Missing()[k.Path].err, errNoStart) {
		return nil
	}
	n, err := d.openNode(k, k.id.Node)
	if err == nil {
		err = n.Close()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNoStart, err)
	}
	return nil
}
