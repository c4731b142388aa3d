package disks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// An unmounted disk looks like a new one: a missing or empty directory. Formatting it
// would put acknowledged writes where the real disk hides them when it is mounted. So a
// server formats a directory by itself only if it never held a node and none of the
// server's nodes is unaccounted for. Any other waits for its disk, or for "atoll node add".

const (
	diskWatchEvery = time.Second
	// diskRetry is the pause after a directory that has a node could not be opened.
	diskRetry = 5 * time.Second
)

// Missing is a directory of this server from which no node is served.
type Missing struct {
	node  atoll.NodeID // node is the node that the disk held, or 0 if unknown.
	err   error        // err says why the disk's node does not open; it is nil if there is no node.
	retry time.Time    // retry is the time of the next attempt to open the disk.
	// generation is the catalog's at the last attempt.
	generation int64
	// probe, unless nil, closes when a call that hung on the disk returns.
	probe <-chan struct{}
}

// awaitsLease reports whether the catalog says that another process serves the disk's node. That is usually this
// server's last run, whose session a reverted data directory does not know.
func (m Missing) awaitsLease() bool {
	return errors.Is(m.err, atoll.ErrIdentity) && errors.Is(m.err, atoll.ErrBusy)
}

// openBlank formats the blank directories that are certainly new, and marks the others as missing. The caller
// has already opened all disks that have a node.
func (d *Set) openBlank(ctx context.Context, paths []string) error {
	st := d.cat.State()
	for _, path := range paths {
		held, seen := d.History.Nodes[path]
		var err error
		switch {
		case held != 0 && st.Nodes[held].State == catalog.NodeRemoved && d.onlyAdded(path):
			err = d.forgetAdded(path)
		case seen || d.onlyAdded(path) || d.unaccounted(st, path):
			d.log.Error(`disk is missing or empty and was not formatted; mount it, or run "atoll node add" if it is new`, "path", path, "node", held)
			d.setMissing(path, Missing{node: held})
			if err := d.History.record(path, held); err != nil { // The disk stays missing when the lost node is removed.
				d.log.Warn("disk not recorded in the data directory", "path", path, "err", err)
			}
		case d.hadOwnDisks():
			d.log.Info(`default directory not formatted, because this server has had disks of its own; "atoll node add" does so`, "path", path)
		default:
			if _, err = d.open(ctx, path, true); err == nil {
				d.log.Info("new disk formatted", "path", path)
			}
		}
		if err != nil {
			return fmt.Errorf("disk %s: %w", path, err)
		}
	}
	return nil
}

// hadOwnDisks reports whether the settings name no disk now, but once did. The default directories
// would put data on the system's disk.
func (d *Set) hadOwnDisks() bool {
	gone := func(path string) bool { return !slices.Contains(d.opts.Paths, path) }
	return len(d.opts.Configured) == 0 && slices.ContainsFunc(slices.Collect(maps.Keys(d.History.Nodes)), gone)
}

// unaccounted reports whether a node that was last served here is nowhere to be seen, so
// that path may be where it belongs. This covers data directories without a history, and
// paths that were mistyped or left out.
func (d *Set) unaccounted(st *catalog.State, path string) bool {
	open := d.Local()
	for id, n := range st.Nodes {
		if n.State == catalog.NodeRemoved || open[id] != nil {
			continue
		}
		// A restored server has a new identity, but its disks may be the old ones.
		inherited := st.Restored != nil && !n.Up && n.Host == d.session().Process().Host && slices.Contains(d.opts.Configured, path)
		if n.Member == d.dataDir.ID() || inherited {
			return true
		}
	}
	return false
}

func (d *Set) setMissing(path string, m Missing) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.missing[path] = m
}

// Missing returns the directories from which no node is served, by path.
func (d *Set) Missing() map[string]Missing {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return maps.Clone(d.mu.missing)
}

// spelling returns the name under which this server knows a directory, and whether it is
// among the disks that it started with. path has no symbolic links.
func (d *Set) spelling(path string) (string, bool) {
	for _, known := range d.opts.Paths {
		if real, err := d.dirs.Resolve(known); err == nil && real == path {
			return known, !d.onlyAdded(known)
		}
	}
	return path, false
}

// watch stops the nodes that are removed or whose directories vanish, and starts those that appear.
func (d *Set) watch(ctx context.Context) {
	probed := time.Now()
	for range retry.Every(ctx, diskWatchEvery) {
		if time.Since(probed) >= probeEvery {
			probed = time.Now()
			d.probeBusy(ctx)
		}
		for _, k := range d.List() {
			if d.removed(k.Record.ID) {
				d.log.Info("disk released: its node was removed", "node", k.Record.ID, "path", k.Path)
				d.drop(k)
			} else if err := k.watchdog.ask(ctx, func(context.Context) error { return k.unchanged() }); err != nil && !errors.Is(err, errNoAnswer) {
				d.log.Error("disk vanished and its node was stopped; mount it again, or replace it", "node", k.Record.ID, "path", k.Path, "err", err)
				d.drop(k)
			}
		}
		d.keepCounters(ctx)
		d.updateRosters()
		d.withdraw(ctx)
		for path, m := range d.Missing() {
			if inSettings := slices.Contains(d.opts.Paths, path) && !d.onlyAdded(path); d.removed(m.node) && !inSettings {
				d.forget(path)
			} else {
				d.await(ctx, path, m)
			}
		}
	}
}

// forget gives up a directory that was added to a running server, and whose node is removed.
func (d *Set) forget(path string) {
	d.changing.Lock() // The lock keeps Add from giving the directory a new node meanwhile.
	defer d.changing.Unlock()
	if _, still := d.Missing()[path]; !still || d.forgetAdded(path) != nil { // The next round retries.
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.mu.missing, path)
}

// drop stops a node and releases its directory. If that is gone, its open files would go on taking
// writes that no restart finds.
func (d *Set) drop(k *Disk) {
	released := make(chan struct{})
	d.changing.Lock()
	d.mu.Lock()
	delete(d.mu.disks, k.Record.ID)
	d.mu.missing[k.Path] = Missing{node: k.Record.ID, probe: released}
	d.mu.Unlock()
	d.nodes.RemoveLocal(k.Record.ID)
	d.withdrawals = append(d.withdrawals, k.Record.ID)
	d.changing.Unlock()
	go func() { // Abort waits for calls that may hang on the disk, so nothing waits long for it.
		defer close(released)
		if k.Node != nil {
			k.Node.Abort()
		}
		k.watchdog.close()
		_ = k.dir.Close() // Closing only serves to let the file system be unmounted.
	}()
	select {
	case <-released:
	case <-time.After(probeTimeout):
	}
}

// withdraw marks the dropped nodes as down in the catalog. Failures are retried at the next call.
func (d *Set) withdraw(ctx context.Context) {
	d.changing.Lock()
	defer d.changing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
	defer cancel()
	open := d.Local()
	d.withdrawals = slices.DeleteFunc(d.withdrawals, func(id atoll.NodeID) bool {
		return open[id] != nil || d.cat.WithdrawNode(ctx, d.session(), id) == nil
	})
}

// await opens a missing disk if it is back.
func (d *Set) await(ctx context.Context, path string, m Missing) {
	if m.probe != nil && !ended(m.probe) {
		return
	}
	due, blank := !time.Now().Before(m.retry), false
	if errors.Is(m.err, catalog.ErrDiverged) {
		due = due && m.mayRetryDiverged(d.cat.State())
	}
	m.probe = unanswered(ctx, []string{path}, func(path string) {
		blank = d.dirs.Blank(path)
		if due {
			d.dirs.Probe(path)
		}
	})[path]
	switch {
	case m.probe != nil:
		m.err = errNoAnswer
	case blank:
		m.err = nil
	case !due:
		return
	default:
		k, err := d.open(ctx, path, false)
		if k != nil {
			d.log.Info("disk is back", "node", k.Record.ID, "path", path)
			return
		}
		m.err, m.retry, m.generation = err, time.Now().Add(diskRetry), d.cat.State().Generation
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, still := d.mu.missing[path]; still {
		d.mu.missing[path] = m
	}
}

// Problems lists the directories of this server from which no node is served.
func (d *Set) Problems(st *catalog.State, host string) (out []catalog.Problem) {
	missing := d.Missing()
	for _, path := range slices.Sorted(maps.Keys(missing)) {
		m := missing[path]
		p := catalog.Problem{
			Code: "disk-missing", Severity: catalog.SeverityDegraded, Object: host + ":" + path,
			Text: fmt.Sprintf("disk %s on %s is missing or empty while a node of that server is lost", path, host),
			Fix:  fmt.Sprintf(`mount it; if it is a new disk, on %s: "atoll node add %s"`, host, path),
		}
		n, known := st.Nodes[m.node]
		moved := n.Up && n.Process != d.session().ID()
		if known && (!n.Up || moved) { // Otherwise the node is served here from another directory.
			p.Text = fmt.Sprintf("disk %s on %s is missing or empty; it held node %d", path, host, m.node)
			p.Fix = fmt.Sprintf(`mount it; if it is a new disk, on %s: "atoll node replace %d %s"`, host, m.node, path)
		}
		if m.node != 0 && !known && slices.Contains(d.opts.Configured, path) { // The metadata is older than the node.
			p.Text = fmt.Sprintf("disk %s on %s is missing or empty; it held node %d, which the cluster's metadata lacks", path, host, m.node)
			p.Fix += "; if it is permanently gone, remove it from the server's settings"
		}
		if m.err != nil {
			p.Text = fmt.Sprintf("disk %s on %s cannot be opened: %v", path, host, m.err)
			p.Fix = strings.Replace(p.Fix, "mount it", "repair it, or mount the right disk there", 1)
		}
		if m.awaitsLease() {
			p.Fix = "after a crash or a revert, it opens by itself when that process's lease ends; if that process still runs, this disk is a copy"
		}
		if errors.Is(m.err, catalog.ErrDiverged) {
			p.Code, p.Severity, p.Fix = "disk-diverged", catalog.SeverityCritical, divergedFix(host, path, m.node)
			p.Text = fmt.Sprintf("disk %s on %s has newer data than the cluster, which went back in time and has continued without it", path, host)
		}
		if errors.Is(m.err, catalog.ErrMissed) {
			p.Fix = missedFix(host, path, m.node)
			p.Text = fmt.Sprintf("disk %s on %s may have newer data than the cluster, whose restored metadata was reconciled without it", path, host)
		}
		if n.State == catalog.NodeRemoved || moved && m.err == nil {
			p.Severity = catalog.SeverityNote
			p.Fix = fmt.Sprintf(`remove it from the server's settings, or add an empty disk there, on %s: "atoll node add %s"`, host, path)
		}
		if n.State == catalog.NodeRemoved {
			if !slices.Contains(d.opts.Configured, path) {
				continue // No setting names the directory, so there is nothing to do.
			}
			p.Text = fmt.Sprintf("disk %s on %s is unused: its node %d was removed", path, host, m.node)
		}
		out = append(out, p)
	}
	return out
}
