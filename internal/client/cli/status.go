package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "status",
		Aliases: []string{"health"},
		Short:   "Show the cluster's health and capacity",
		GroupID: "look",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
				if err != nil {
					return err
				}
				if err := a.Show(r, func() { a.printStatus(r) }); err != nil || !r.Stale {
					return err
				}
				return fmt.Errorf("the cluster has no quorum: %w", atoll.ErrUnavailable)
			})
		},
	}
}

func (a *App) printStatus(s *atollv1.GetStatusResponse) {
	down := ""
	if n := s.NodesTotal - s.NodesUp; n > 0 {
		down = fmt.Sprintf(" (%d down)", n)
	}
	media := count(int(s.Volumes), "volume")
	for _, k := range []struct {
		n    int32
		what string
	}{{s.FileSystems, "file system"}, {s.Databases, "database"}} {
		if k.n > 0 {
			media += ", " + count(int(k.n), k.what)
		}
	}
	if s.Stale {
		media = "no quorum"
	}
	fmt.Fprintf(a.Out, "%s   %s%s, %s\n", strings.ToUpper(s.Health), count(int(s.NodesTotal), "node"), down, media)
	a.printProblems(s)
	a.Wrapped("data       ", s.Durability)
	a.Wrapped("service    ", s.Availability)
	a.Wrapped("usable     ", a.usableText(s))
	free := s.RawTotalBytes - s.RawUsedBytes - s.RawReservedBytes - s.RawReclaimableBytes
	fmt.Fprintf(a.Out, "raw        %s free of %s\n", a.Size(free), a.Size(s.RawTotalBytes))
	fmt.Fprintf(a.Out, "           %s used by media, %s by other files\n", a.Size(s.RawUsedBytes-s.RawOtherBytes), a.Size(s.RawOtherBytes))
	fmt.Fprintf(a.Out, "           %s reserved, %s reclaimable\n", a.Size(s.RawReservedBytes), a.Size(s.RawReclaimableBytes))
	a.printClasses(s.Classes)
	if r := s.Repair; r != nil {
		a.Wrapped("repair     ", a.repairText(r))
	}
	if r := s.Scrub; r != nil {
		a.Wrapped("scrub      ", a.scrubText(r))
	}
	if e := s.Encryption; e != nil && e.State != api.EncryptionOff {
		a.Wrapped("encryption ", encryptionText(e))
	}
	for _, r := range s.Remotes {
		a.Wrapped("remote     ", remoteLine(r))
	}
	a.printUnprotected("           ", s.Unprotected)
	if s.LockedMedia > 0 {
		fmt.Fprintf(a.Out, "locked     up to %s in %s\n", a.Size(s.LockedBytes), api.Counted(int(s.LockedMedia), "medium", "media"))
	}
	for _, k := range s.Kept {
		fmt.Fprintf(a.Out, "kept       %s\n", a.keptLine(k))
	}
	if s.ServersTotal > 1 {
		a.Wrapped("servers    ", serversText(s))
	}
	for _, p := range s.Processes {
		if s.Stale && !p.Answering && !p.GetReachable() {
			a.Wrapped("server     ", absentServerText(p))
			continue
		}
		mark := ""
		if p.Answering {
			mark = "   ← queried"
		}
		fmt.Fprintf(a.Out, "server     %s, pid %d, up %s, %s%s\n", p.Host, p.Pid, client.Ago(p.Started.AsTime()), strings.Join(p.Roles, "+"), mark)
		if p.Version != "" {
			fmt.Fprintf(a.Out, "           release %s\n", p.Version)
		}
		if p.Nbd != "" {
			fmt.Fprintf(a.Out, "           api %s   nbd %s\n", p.Api, p.Nbd)
		}
		if p.Redis != "" {
			fmt.Fprintf(a.Out, "           redis %s\n", p.Redis)
		}
		if p.S3 != "" {
			fmt.Fprintf(a.Out, "           s3 %s\n", p.S3)
		}
		if p.Media > 0 && !s.Stale {
			fmt.Fprintf(a.Out, "           primary of %s, about %s/s\n", api.Counted(int(p.Media), "open medium", "open media"), count(int(p.Work), "request"))
		}
	}
	fmt.Fprintf(a.Out, "cluster    %s   atoll %s\n", s.ClusterId, s.Version)
	if s.FormatLevel > 0 {
		fmt.Fprintf(a.Out, "           format level %d\n", s.FormatLevel)
	}
}

// serversText counts the servers that run. Without a quorum only an answer proves that.
func serversText(s *atollv1.GetStatusResponse) string {
	if !s.Stale {
		return fmt.Sprintf("%d of %d running", len(s.Processes), s.ServersTotal)
	}
	var hosts []string
	for _, p := range s.Processes {
		if p.GetReachable() {
			hosts = append(hosts, p.Host)
		}
	}
	if len(hosts) == 0 { // No probe has ended yet.
		return fmt.Sprintf("%d of %d running before the quorum was lost", len(s.Processes), s.ServersTotal)
	}
	return fmt.Sprintf("%d of %d answering now: %s", len(hosts), s.ServersTotal, strings.Join(hosts, ", "))
}

// absentServerText describes a server that is not known to run, for a status without a quorum.
func absentServerText(p *atollv1.Process) string {
	state := "does not answer"
	if p.Reachable == nil {
		state = "ran before the quorum was lost"
	}
	return fmt.Sprintf("%s, %s, %s", p.Host, state, strings.Join(p.Roles, "+"))
}

// printProblems prints each cause with its consequences and its fix.
func (a *App) printProblems(s *atollv1.GetStatusResponse) {
	for _, p := range s.Causes {
		if p.Severity == "note" {
			a.printCause("  note: ", p)
		} else {
			a.printCause("  - ", p)
		}
	}
}

// printCause prints a problem after a mark, then what follows from it, then its fix.
func (a *App) printCause(mark string, cause *atollv1.Problem) {
	a.Wrapped(mark, cause.Text)
	for _, p := range cause.Consequences {
		if a.Wrapped("    · ", p.Text); p.Fix != "" {
			a.Wrapped("      → ", p.Fix)
		}
	}
	if cause.Fix != "" {
		a.Wrapped("    → ", cause.Fix)
	}
}

// scrubText tells how far the nodes are with verifying what they hold.
func (a *App) scrubText(r *atollv1.Scrub) string {
	text := "idle"
	if r.Nodes > 0 {
		text = fmt.Sprintf("%s of %s verified on %s", a.Size(r.Bytes), a.Size(r.OfBytes), count(int(r.Nodes), "node"))
	}
	if r.Oldest != nil {
		text += ", last full pass ended " + client.Ago(r.Oldest.AsTime()) + " ago"
	}
	if r.Damaged > 0 {
		text += fmt.Sprintf("; %s found damaged, %d repaired", count(int(r.Damaged), "block"), r.Repaired)
	}
	return text
}

// repairText tells how far repair is.
func (a *App) repairText(r *atollv1.Repair) string {
	var parts []string
	if r.Moves > 0 {
		text := "moving data between nodes"
		if r.Lost > 0 {
			text = "rebuilding lost replicas"
		}
		if r.Bytes > 0 {
			text += ", " + a.Size(r.Bytes) + " to copy"
		}
		if r.Rate > 0 {
			text += fmt.Sprintf(", %s/s, %s left", a.Size(r.Rate), r.Left.AsDuration())
		}
		parts = append(parts, text)
	}
	if r.Stuck > 0 {
		parts = append(parts, "some replicas wait for a node that can take them: bring one back, add one, or repair the network")
	}
	return strings.Join(parts, "; ")
}

// usableText tells the space for new data. While fewer nodes are up than a medium has replicas, new data
// gets one replica less, or none.
func (a *App) usableText(s *atollv1.GetStatusResponse) string {
	up, wanted := int64(s.NodesUp), int64(s.DefaultReplicas)
	switch {
	case up >= wanted:
		return fmt.Sprintf("%s free of %s%s", a.Size(s.UsableFreeBytes), a.Size(s.UsableTotalBytes), copiesOf(s))
	case up == 0 || up < wanted-1:
		return fmt.Sprintf("none at %s, with %s up", count(int(wanted), "replica"), count(int(up), "node"))
	}
	return fmt.Sprintf("%s free of %s at %d of %d replicas, with %s up", a.Size(s.UsableFreeBytes*wanted/up), a.Size(s.RawTotalBytes/up), up, wanted, count(int(up), "node"))
}

// copiesOf tells how many copies the usable space is reckoned with.
func copiesOf(s *atollv1.GetStatusResponse) string {
	if s.UsableTotalBytes <= 0 {
		return ""
	}
	copies := api.Counted(int((s.RawTotalBytes+s.UsableTotalBytes/2)/s.UsableTotalBytes), "replica", "replicas")
	switch {
	case s.MediaBelowDefault > 0:
		return fmt.Sprintf(" at %s; %s fewer", copies, api.Counted(int(s.MediaBelowDefault), "medium has", "media have"))
	case len(s.Problems) > 0 && s.Health != "healthy":
		return " at " + copies
	}
	return ", with " + copies + " of everything"
}

// count is a number of things in words: "1 node", "3 nodes".
func count(n int, what string) string { return api.Counted(n, what, what+"s") }

func (a *App) nodeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "node", Short: "List, add, drain and remove storage nodes", GroupID: "look"}
	cmd.AddCommand(append(a.nodeVerbs(), a.nodeInfo(), a.nodeSet())...)
	cmd.AddCommand(&cobra.Command{
		Use:     "ls",
		Short:   "List the storage nodes",
		Args:    cobra.NoArgs,
		Example: "  atoll node ls\n  atoll node ls -o jsonl | jq 'select(.up|not)'",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Nodes, func() { a.printNodes(r.Nodes) })
			})
		},
	})
	return cmd
}

func (a *App) printNodes(nodes []*atollv1.Node) {
	sort.Slice(nodes, func(i, j int) bool { return nodes[i].Id < nodes[j].Id })
	rows := make([][]string, 0, len(nodes))
	moving := false
	for _, n := range nodes {
		moving = moving || a.movesText(n) != "-"
	}
	for _, n := range nodes {
		used := "-"
		if n.TotalBytes > 0 {
			used = fmt.Sprintf("%.0f%%", 100*float64(n.TotalBytes-n.FreeBytes)/float64(n.TotalBytes))
		}
		p99 := "-"
		if d := n.AppendP99.AsDuration(); d > 0 {
			p99 = d.Round(10 * time.Microsecond).String()
		}
		where := cmp.Or(n.Directory, n.Address)
		rows = append(rows, []string{strconv.Itoa(int(n.Id)), n.Condition, a.Size(n.FreeBytes), used,
			strconv.Itoa(int(n.Segments)), p99, strconv.FormatUint(n.Errors, 10), where})
		if moving {
			i := len(rows) - 1
			rows[i] = append(rows[i][:7:7], a.movesText(n), where)
		}
	}
	headers := []string{">ID", "STATE", ">FREE", ">USED", ">SEGMENTS", ">P99", ">ERRORS", "<WHERE"}
	if moving {
		headers = append(headers[:7:7], "REPAIR", "<WHERE")
	}
	a.Table(withHostColumn(nodes, withClassColumn(nodes, headers, rows), rows), rows)
}

// withHostColumn puts the hosts before the last column, unless all disks are the answering server's own.
func withHostColumn(nodes []*atollv1.Node, headers []string, rows [][]string) []string {
	elsewhere := func(n *atollv1.Node) bool { return n.Host != nodes[0].Host || n.Path == "" && n.State != "removed" }
	if !slices.ContainsFunc(nodes, elsewhere) {
		return headers
	}
	at := len(headers) - 1
	for i, n := range nodes {
		rows[i] = slices.Insert(rows[i], at, orDash(n.Host))
	}
	return slices.Insert(headers, at, "HOST")
}

// movesText tells what becomes of a node's copies.
func (a *App) movesText(n *atollv1.Node) string {
	var parts []string
	if n.Leaving > 0 || n.State == "draining" {
		text := "being replaced"
		if n.Copysets == 0 {
			text = "drained"
		} else if slices.Contains([]string{"up", "full", "pool-full", "no-inodes"}, n.Condition) { // It stays, and data is only balanced.
			text = "giving up some data"
		}
		parts = append(parts, text)
	}
	if n.Joining > 0 {
		text := "receiving"
		if n.CopyBytes > 0 {
			text += ", " + a.Size(n.CopyBytes) + " to copy"
		}
		if n.CopyRate > 0 {
			text += ", " + a.Size(n.CopyRate) + "/s"
		}
		if n.CopyWaiting > 0 {
			text += fmt.Sprintf(", %d wait", n.CopyWaiting)
		}
		parts = append(parts, text)
	}
	if n.StrayBytes > 0 {
		parts = append(parts, a.Size(n.StrayBytes)+" to go")
	}
	return orDash(strings.Join(parts, "; "))
}

func (a *App) configCommand() *cobra.Command {
	var origin bool
	cmd := &cobra.Command{Use: "config", Short: "Show a server's settings, or change some at all servers", GroupID: "look"}
	show := &cobra.Command{
		Use:     "show",
		Aliases: []string{"ls"},
		Short:   "Show the running server's settings",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.GetConfig(ctx, &atollv1.GetConfigRequest{})
				if err != nil {
					return err
				}
				if a.Output != "table" {
					return a.JSON(r)
				}
				rows := make([][]string, 0, len(r.Settings))
				for _, s := range r.Settings {
					row := []string{s.Key, s.Value}
					if origin {
						row = append(row, s.Origin)
					}
					rows = append(rows, row)
				}
				headers := []string{"SETTING", "VALUE"}
				if origin {
					headers = append(headers, "ORIGIN")
				}
				a.Table(headers, rows)
				return nil
			})
		},
	}
	show.Flags().BoolVar(&origin, "origin", false, "also show where each value comes from")
	cmd.AddCommand(append(a.configVerbs(), show)...)
	return cmd
}

func (a *App) tokenCommand() *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{Use: "token", Short: "Manage join tokens for new servers", GroupID: "run"}
	create := &cobra.Command{
		Use:     "create",
		Short:   "Create a token that lets one server join the cluster",
		Args:    cobra.NoArgs,
		Example: "  atoll token create --ttl 10m\n  atoll server --join 127.0.0.1:7400 --token A1…",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{Ttl: durationpb.New(ttl)})
				if err != nil {
					return err
				}
				if a.Output != "table" {
					return a.JSON(r)
				}
				fmt.Fprintln(a.Out, r.Token)
				a.Hint("valid until %s; %s", r.Expires.AsTime().Local().Format(time.DateTime), joinHint(ctx, c))
				return nil
			})
		},
	}
	client.DurationVar(create.Flags(), &ttl, "ttl", time.Hour, "how long the token is valid, at most 24h")
	cmd.AddCommand(create, &cobra.Command{
		Use:   "ls",
		Short: "List unused join tokens",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListTokens(ctx, &atollv1.ListTokensRequest{})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Tokens, func() {
					var rows [][]string
					for _, t := range r.Tokens {
						rows = append(rows, []string{t.Id, shortTime(t.Created.AsTime()), shortTime(t.Expires.AsTime())})
					}
					a.Table([]string{"ID", "CREATED", "UNTIL"}, rows)
				})
			})
		},
	}, &cobra.Command{
		Use:     "revoke TOKEN",
		Aliases: []string{"rm"},
		Short:   "Revoke an unused join token",
		Args:    cobra.ExactArgs(1),
		Example: "  atoll token revoke 5f0c7f0b9d3e2a41",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				_, err := c.Members.RevokeToken(ctx, &atollv1.RevokeTokenRequest{Id: args[0]})
				return err
			})
		},
	})
	return cmd
}
