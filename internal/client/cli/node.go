package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// nodeVerbs are the commands that change nodes.
func (a *App) nodeVerbs() []*cobra.Command {
	var wait, thenRemove, yes bool
	var class string
	drain := &cobra.Command{
		Use:   "drain ID",
		Short: "Move all data off a node",
		Long: `Move all replicas and shards from a node to other nodes. The node accepts no new
segments, and serves reads until its data has moved. Client I/O continues;
"atoll node undrain" cancels the drain. It is refused if the other nodes are too
few or lack free space.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll node add /mnt/disk4\n  atoll node drain 3 --remove --wait",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.drainNode(cmd, args[0], "0", wait, thenRemove)
		},
	}
	drain.Flags().BoolVar(&wait, "wait", false, "wait until the node is drained")
	drain.Flags().BoolVar(&thenRemove, "remove", false, "remove the node once it is drained")
	replace := &cobra.Command{
		Use:   "replace ID DIRECTORY|NEW",
		Short: "Replace a node's disk with another",
		Long: `Replace node ID, which may be down, with the empty disk in DIRECTORY on the
server that you are connected to. The command adds the disk as a node and drains
the old node onto it, wherever failure domains allow. The cluster then removes
the old node, even if the command has ended. If the old node is on another host,
or no new disk seems to be mounted, the command warns, and asks at a terminal.

Given the number of an existing node instead, it only drains the old node onto
that one, and leaves the removal to you. If that node was drained, it becomes
active again.`,
		Args:    cobra.ExactArgs(2),
		Example: "  atoll node replace 3 /mnt/disk4 --wait\n  atoll node replace 3 7",
		RunE: func(cmd *cobra.Command, args []string) error {
			if strings.Trim(args[1], "0123456789") == "" {
				if class != "" {
					return client.Usagef("--class is for a new disk; for a node, run: atoll node set %s --class %s", args[1], class)
				}
				return a.drainNode(cmd, args[0], args[1], wait, false)
			}
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			path, err := filepath.Abs(args[1])
			if err != nil {
				return fmt.Errorf("directory %q: %v: %w", args[1], err, atoll.ErrInvalid)
			}
			if err := a.reviewReplacement(cmd, id, path, yes); err != nil {
				return err
			}
			heir, err := a.addReplacement(cmd, id, path, class)
			if err != nil {
				return err
			}
			return a.drainNode(cmd, args[0], fmt.Sprint(heir), wait, true)
		},
	}
	replace.Flags().BoolVar(&wait, "wait", false, "wait until the old node is drained")
	replace.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask after a warning")
	replace.Flags().StringVar(&class, "class", "", "disk class of the new disk (default: the one set for the old node, or as detected)")
	undrain := &cobra.Command{
		Use:   "undrain ID",
		Short: "Cancel a drain, so that the node accepts segments again",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := a.setNode(cmd, args[0], "active", "0", false)
			if err == nil {
				a.Hint("node %d is active", n.Id)
			}
			return err
		},
	}
	add := &cobra.Command{
		Use:   "add DIRECTORY",
		Short: "Add a disk to a running server as a new node",
		Long: `Add a disk to the server that you are connected to, as a new storage node. The
server keeps it across restarts. The directory must be empty and on the server's
machine, preferably the root of a dedicated disk. Data is rebalanced
automatically until all nodes are equally full. To add a machine, start a server
on it with --join.

This command and "atoll node replace" also format an empty directory that held a
node before. A server never does that automatically, because the disk may only
be unmounted.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll node add /mnt/disk4",
		RunE: func(cmd *cobra.Command, args []string) error {
			path, err := filepath.Abs(args[0])
			if err != nil {
				return fmt.Errorf("directory %q: %v: %w", args[0], err, atoll.ErrInvalid)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: path, DiskClass: class})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "node %d in %s\n", r.Id, r.Path) })
			})
		},
	}
	add.Flags().StringVar(&class, "class", "", "disk class, such as ssd or hdd (default: as detected)")
	return []*cobra.Command{add, drain, undrain, replace, a.nodeRemove()}
}

func nodeID(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("node %q: want a number as \"atoll node ls\" lists them: %w", text, atoll.ErrInvalid)
	}
	return uint32(n), nil
}

func (a *App) setNode(cmd *cobra.Command, id, state, heir string, remove bool) (*atollv1.Node, error) {
	req := &atollv1.SetNodeRequest{State: state, Remove: remove}
	var err error
	if req.Id, err = nodeID(id); err != nil {
		return nil, err
	}
	if req.Heir, err = nodeID(heir); err != nil {
		return nil, err
	}
	var n *atollv1.Node
	err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Cluster.SetNode(ctx, req)
		if err == nil {
			n = r
		}
		return err
	})
	return n, err
}

// reviewReplacement prints the server's warnings about a replacement, and asks at a terminal whether to go on.
func (a *App) reviewReplacement(cmd *cobra.Command, id uint32, path string, yes bool) error {
	var r *atollv1.ListReplacementWarningsResponse
	err := a.Call(cmd, func(ctx context.Context, c *api.Client) (err error) {
		r, err = c.Cluster.ListReplacementWarnings(ctx, &atollv1.ListReplacementWarningsRequest{Id: id, Path: path})
		return err
	})
	if errors.Is(err, atoll.ErrNotExist) { // addReplacement refuses it with a hint.
		return nil
	}
	if err != nil {
		return err
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(a.Err, "warning: %s\n", client.Printable(warning))
	}
	if len(r.Warnings) == 0 || yes || !a.Interactive() {
		return nil
	}
	return a.Confirm("replace node %d anyway?", id)
}

// addReplacement adds the disk that is to replace a node, unless an earlier attempt has, and returns its node.
func (a *App) addReplacement(cmd *cobra.Command, id uint32, path, class string) (heir uint32, err error) {
	err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
		if err != nil {
			return err
		}
		at := slices.IndexFunc(r.Nodes, func(n *atollv1.Node) bool { return n.Id == id && n.State != "removed" })
		if at < 0 {
			return api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes; "atoll node add" adds a disk that replaces none`)
		}
		added, err := c.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: path, DiskClass: class, Standby: true})
		if i := slices.IndexFunc(r.Nodes, func(n *atollv1.Node) bool { return n.Path == path }); i >= 0 && errors.Is(err, atoll.ErrExist) {
			if n := r.Nodes[i]; n.Copysets > 0 && n.Id != id && n.Id != r.Nodes[at].Heir {
				return api.WithHint(fmt.Errorf("disk %s is in use as node %d: %w", path, n.Id, atoll.ErrExist),
					fmt.Sprintf(`check the host and the directory; if that node is the replacement, run "atoll node drain %d --remove"`, id))
			}
			added, err = r.Nodes[i], nil
		}
		if err != nil {
			return err
		}
		if heir = added.Id; heir == id {
			return api.WithHint(fmt.Errorf("disk %s holds node %d itself: %w", path, id, atoll.ErrInvalid), "mount the new disk there or elsewhere, and pass its directory")
		}
		a.Hint("node %d in %s replaces node %d", heir, added.Path, id)
		return nil
	})
	return heir, err
}

// drainNode begins to drain a node and, if asked to, waits for the end.
func (a *App) drainNode(cmd *cobra.Command, id, heir string, wait, remove bool) error {
	n, err := a.setNode(cmd, id, "draining", heir, remove)
	switch {
	case err != nil:
		return err
	case wait:
		return a.awaitDrain(cmd.Context(), fmt.Sprint("node ", n.Id), []uint32{n.Id}, remove)
	}
	a.Hint("node %d is draining; \"atoll node ls\" shows the progress", n.Id)
	return nil
}

// awaitDrain shows the progress of some nodes' drain until it ends. what names them.
func (a *App) awaitDrain(ctx context.Context, what string, ids []uint32, remove bool) error {
	return a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		for said := ""; ; {
			text, done, err := drained(ctx, c, what, ids)
			if err != nil {
				return err
			}
			if text != said {
				a.Hint("%s", text)
				said = text
			}
			if done {
				break
			}
			if err := retry.Sleep(ctx, time.Second); err != nil {
				return err
			}
		}
		if !remove {
			return nil
		}
		for _, id := range ids { // The leader may not have done so yet.
			if _, err := c.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id, State: "removed"}); err != nil {
				return err
			}
		}
		a.Hint("%s is removed", what)
		return nil
	})
}

// drained tells how far some nodes are with being drained.
func drained(ctx context.Context, c *api.Client, what string, ids []uint32) (text string, done bool, err error) {
	r, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
	if err != nil {
		return "", false, err
	}
	var left, rate int64
	found, copysets, failing := 0, 0, false
	for _, n := range r.Nodes {
		left, rate, failing = left+n.CopyBytes, rate+n.CopyRate, failing || n.CopyError != ""
		if !slices.Contains(ids, n.Id) {
			continue
		}
		if n.State == "active" {
			return "", false, fmt.Errorf("the drain of node %d was canceled: %w", n.Id, atoll.ErrConflict)
		}
		found, copysets = found+1, copysets+int(n.Copysets)
	}
	switch {
	case found < len(ids):
		return "", false, fmt.Errorf("%s: %w", what, atoll.ErrNotExist)
	case copysets == 0:
		return what + " is drained", true, nil
	}
	text = fmt.Sprintf("%s: draining, %s to copy", what, client.FormatSize(left))
	if rate > 0 {
		text += fmt.Sprintf(", %s/s, %v", client.FormatSize(rate), (time.Duration(float64(left)/float64(rate)) * time.Second).Round(time.Second))
	} else if failing {
		text += `; copies fail, see "atoll status"`
	}
	return text, false, nil
}
