package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// addClassFlags adds the flags for the classes of a new medium.
func addClassFlags(cmd *cobra.Command, req *atollv1.CreateVolumeRequest) {
	cmd.Flags().StringVar(&req.DiskClass, "class", "", "disk class that takes the writes, such as ssd (default: any)")
	cmd.Flags().StringVar(&req.ColdClass, "cold-class", "", "disk class that takes sealed data, such as hdd")
	if req.Kind != kindDB.word {
		cmd.Flags().BoolVar(&req.Compress, "compress", false, compressUsage)
	}
	addColdAfterFlag(cmd, &req.ColdAfter)
}

// addClassChangeFlags adds the flags that change a medium's classes. Each leaves its field nil unless it is given.
func addClassChangeFlags(cmd *cobra.Command, req *atollv1.SetSettingsRequest) {
	cmd.Flags().Var(optionalText{&req.DiskClass}, "class", "disk class that takes the writes, or any")
	cmd.Flags().Var(optionalText{&req.ColdClass}, "cold-class", "disk class that takes sealed data, or none")
	cmd.Flags().VarPF(optionalBool{&req.Compress}, "compress", "", compressUsage+"; --compress=false ends that").NoOptDefVal = "true"
	addColdAfterFlag(cmd, &req.ColdAfter)
}

func addColdAfterFlag(cmd *cobra.Command, to **durationpb.Duration) {
	const name = "cold-after"
	age := new(time.Duration)
	client.DurationVar(cmd.Flags(), age, name, 0, "age at which sealed data goes to the cold class or is compressed, such as 7d; 0 is immediately")
	f := cmd.Flags().Lookup(name)
	f.Value = optionalDuration{f.Value, age, to}
}

// optionalText is a flag for a field that can be absent.
type optionalText struct{ to **string }

func (o optionalText) Set(text string) error { *o.to = &text; return nil }
func (o optionalText) Type() string          { return "string" }
func (o optionalText) String() string {
	if o.to == nil || *o.to == nil {
		return ""
	}
	return **o.to
}

// optionalDuration copies the value of a duration's flag to a field that can be absent.
type optionalDuration struct {
	pflag.Value
	parsed *time.Duration
	to     **durationpb.Duration
}

func (o optionalDuration) Set(text string) error {
	err := o.Value.Set(text)
	*o.to = durationpb.New(*o.parsed)
	return err
}

// classesText returns what follows a medium's redundancy in a summary.
func classesText(v *atollv1.Volume) (text string) {
	if v.DiskClass != "" {
		text = " on " + v.DiskClass
	}
	if v.ColdClass != "" {
		text += ", cold on " + v.ColdClass
	}
	if v.Compress {
		text += ", compressed"
	}
	if v.ColdAfter != nil {
		text += " after " + ageText(v.ColdAfter.AsDuration())
	}
	return text
}

func ageText(d time.Duration) string {
	const day = 24 * time.Hour
	if d%day == 0 {
		return fmt.Sprintf("%dd", d/day)
	}
	return atoll.FormatDuration(d)
}

// printClassesOf prints the lines of "atoll info" about a medium's classes.
func (a *App) printClassesOf(v *atollv1.Volume) {
	a.lineIf("class", v.DiskClass)
	if v.ColdClass != "" {
		text := v.ColdClass + ", once sealed"
		if v.ColdAfter != nil {
			text = v.ColdClass + ", after " + ageText(v.ColdAfter.AsDuration())
		}
		if v.ColdBytes != nil {
			text += "; " + a.Size(v.GetColdBytes()) + " there"
		}
		a.line("cold class", "%s", text)
	}
	if v.GetMisplacedBytes() > 0 {
		a.line("misplaced", "%s yet to move to its class", a.Size(v.GetMisplacedBytes()))
	}
}

// printClasses prints the capacity by class for "atoll status", if the server lists any.
func (a *App) printClasses(classes []*atollv1.ClassSpace) {
	if len(classes) == 0 {
		return
	}
	var rows [][]string
	for _, c := range classes {
		rows = append(rows, []string{"", orDash(c.Name), fmt.Sprintf("%d of %d", c.NodesUp, c.NodesTotal), a.Size(c.RawTotalBytes), a.Size(c.RawFreeBytes), a.Size(c.UsableFreeBytes)})
	}
	a.Table([]string{"classes  ", "NAME", ">NODES UP", ">RAW", ">RAW FREE", ">USABLE FREE"}, rows)
}

// withClassColumn adds each node's class to the table of "atoll node ls", unless all are alike.
func withClassColumn(nodes []*atollv1.Node, headers []string, rows [][]string) []string {
	present := slices.DeleteFunc(slices.Clone(nodes), func(n *atollv1.Node) bool { return n.State == "removed" })
	if !slices.ContainsFunc(present, func(n *atollv1.Node) bool { return n.DiskClass != present[0].DiskClass }) {
		return headers
	}
	for i, n := range nodes {
		rows[i] = slices.Insert(rows[i], 2, orDash(n.DiskClass))
	}
	return slices.Insert(headers, 2, "CLASS")
}

// nodeSet is "atoll node set".
func (a *App) nodeSet() *cobra.Command {
	var class string
	cmd := &cobra.Command{
		Use:   "set ID... --class CLASS",
		Short: "Set the disk class of nodes",
		Long: `Set the disk class of nodes: ssd, hdd or a name of your own. "auto" returns to
the detected class. Data of media that ask for a node's old class moves to other
nodes of that class in the background.`,
		Example:           "  atoll node set 1 2 3 --class ssd\n  atoll node set 3 --class auto",
		Args:              someArgs("the number of at least one node"),
		ValidArgsFunction: a.CompleteNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			if class == "" {
				return client.Usagef("nothing to set; for example: %s %s --class ssd", cmd.CommandPath(), args[0])
			}
			var ids []uint32
			for _, arg := range args {
				id, err := nodeID(arg)
				if err != nil {
					return err
				}
				ids = append(ids, id)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error { return a.setNodeClasses(ctx, c, ids, class) })
		},
	}
	cmd.Flags().StringVar(&class, "class", "", "disk class, or auto")
	return cmd
}

func (a *App) setNodeClasses(ctx context.Context, c *api.Client, ids []uint32, class string) error {
	known, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	for _, id := range ids { // A mistyped number changes no node.
		if !slices.ContainsFunc(known.Nodes, func(n *atollv1.Node) bool { return n.Id == id && n.State != "removed" }) {
			return api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes`)
		}
	}
	changed := &atollv1.ListNodesResponse{}
	for _, id := range ids {
		n, err := c.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id, DiskClass: &class})
		if err != nil {
			return err
		}
		changed.Nodes = append(changed.Nodes, n)
	}
	return client.ShowList(&a.App, changed, changed.Nodes, func() {
		for _, n := range changed.Nodes {
			fmt.Fprintf(a.Out, "node %d: %s\n", n.Id, cmp.Or(n.DiskClass, "no class"))
		}
	})
}
