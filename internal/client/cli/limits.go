package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// LimitKinds are the limits that a volume can have.
var LimitKinds = []struct {
	Flag, text string
	bytes      bool
	Of         func(*atollv1.Limits) **atollv1.Limit
}{
	{"iops", "operations", false, func(l *atollv1.Limits) **atollv1.Limit { return &l.Iops }},
	{"read-iops", "reads", false, func(l *atollv1.Limits) **atollv1.Limit { return &l.ReadIops }},
	{"write-iops", "writes", false, func(l *atollv1.Limits) **atollv1.Limit { return &l.WriteIops }},
	{"bytes", "bytes", true, func(l *atollv1.Limits) **atollv1.Limit { return &l.Bytes }},
	{"read-bytes", "bytes read", true, func(l *atollv1.Limits) **atollv1.Limit { return &l.ReadBytes }},
	{"write-bytes", "bytes written", true, func(l *atollv1.Limits) **atollv1.Limit { return &l.WriteBytes }},
}

func (a *App) volumeLimits() *cobra.Command {
	texts := make([]string, len(LimitKinds))
	cmd := &cobra.Command{
		Use:     "limits NAME",
		Aliases: []string{"limit", "qos"},
		Short:   "Show or change a volume's IOPS and bandwidth limits",
		Long: `Show or change a volume's limits on operations and bytes per second. They take
effect immediately and apply to all clients combined. A limit is
RATE[:BURST[:SECONDS]]: after being idle, a volume may run at BURST per second
for up to SECONDS. "none" removes a limit.`,
		Example: "  atoll volume limits disk1 --iops 1000:5000:10 --write-bytes 50M\n  atoll volume limits disk1 --iops none",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			l, any := &atollv1.Limits{}, false
			for i, k := range LimitKinds {
				if !cmd.Flags().Changed(k.Flag) {
					continue
				}
				limit, err := ParseLimit(texts[i], k.bytes)
				if err != nil {
					return fmt.Errorf("--%s: %w", k.Flag, err)
				}
				*k.Of(l), any = limit, true
			}
			if !any {
				return a.showLimits(cmd, args[0])
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: volumeName(args[0]), Limits: l})
				if err != nil {
					return DidYouMean(ctx, c, args[0], err)
				}
				return a.Show(r, func() { a.printLimits(r) })
			})
		},
	}
	for i, k := range LimitKinds {
		cmd.Flags().StringVar(&texts[i], k.Flag, "", k.text+" per second: RATE[:BURST[:SECONDS]] or none")
	}
	return cmd
}

func (a *App) showLimits(cmd *cobra.Command, name string) error {
	v, err := a.Volume(cmd, name, false)
	if err != nil {
		return err
	}
	if v.Limits == nil {
		v.Limits = &atollv1.Limits{}
	}
	return a.Show(v.Limits, func() { a.printLimits(v.Limits) })
}

func (a *App) printLimits(l *atollv1.Limits) {
	var rows [][]string
	for _, k := range LimitKinds {
		limit := *k.Of(l)
		if limit == nil || limit.Rate == 0 {
			continue
		}
		number := func(n int64) string {
			switch {
			case n == 0:
				return "-"
			case k.bytes:
				return a.Size(n)
			}
			return strconv.FormatInt(n, 10)
		}
		seconds := "-"
		if limit.BurstSeconds > 0 {
			seconds = strconv.FormatInt(limit.BurstSeconds, 10)
		}
		rows = append(rows, []string{k.Flag, number(limit.Rate), number(limit.Burst), seconds})
	}
	if len(rows) == 0 {
		a.Hint("no limits")
		return
	}
	a.Table([]string{"LIMIT", ">RATE", ">BURST", ">SECONDS"}, rows)
}

// limitsLine is all limits in one line.
func (a *App) limitsLine(l *atollv1.Limits) string {
	var out []string
	for _, k := range LimitKinds {
		if limit := *k.Of(l); limit != nil && limit.Rate > 0 {
			rate := strconv.FormatInt(limit.Rate, 10)
			if k.bytes {
				rate = a.Size(limit.Rate)
			}
			out = append(out, k.Flag+" "+rate+"/s")
		}
	}
	return strings.Join(out, ", ")
}

// ParseLimit reads RATE[:BURST[:SECONDS]] or none.
func ParseLimit(text string, bytes bool) (*atollv1.Limit, error) {
	if text == "none" || text == "0" {
		return &atollv1.Limit{}, nil
	}
	parts := strings.Split(text, ":")
	if len(parts) > 3 {
		return nil, client.Usagef("%q: want RATE[:BURST[:SECONDS]] or none", text)
	}
	l := &atollv1.Limit{}
	for i, to := range []*int64{&l.Rate, &l.Burst, &l.BurstSeconds}[:len(parts)] {
		var err error
		if bytes && i < 2 {
			*to, err = atoll.ParseRate(parts[i])
		} else if d, notDuration := atoll.ParseDuration(parts[i]); i == 2 && notDuration == nil && d%time.Second == 0 {
			*to = int64(d / time.Second)
		} else if *to, err = strconv.ParseInt(strings.TrimSuffix(strings.TrimSuffix(parts[i], "/s"), "s"), 10, 64); err != nil {
			err = client.Usagef("%q is not a number", parts[i])
		}
		if err != nil {
			return nil, err
		}
		if *to < 0 || i < 2 && *to == 0 {
			return nil, client.Usagef("%q: want more than 0", parts[i])
		}
	}
	if l.Burst != 0 && l.Burst < l.Rate {
		return nil, client.Usagef("%q: the burst is less than the rate", text)
	}
	return l, nil
}

// volumeMeta is "atoll volume meta", rbd's image-meta.
func (a *App) volumeMeta() *cobra.Command {
	cmd := &cobra.Command{Use: "meta", Aliases: []string{"image-meta"}, Short: "Manage a volume's key-value metadata, like rbd image-meta"}
	cmd.AddCommand(a.metaList(), a.metaGet(), a.metaSet(), a.metaRemove())
	for _, c := range cmd.Commands() {
		c.ValidArgsFunction = a.completeArgs
	}
	return cmd
}

func (a *App) metaList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls NAME",
		Short: "List keys and values",
		Args:  exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.Volume(cmd, args[0], false)
			if err != nil {
				return err
			}
			h := Header(v.Properties)
			if a.Output != "table" {
				all := make(map[string]string, len(h.Meta))
				for _, m := range h.Meta {
					all[m.Key] = m.Value
				}
				return a.Plain(all)
			}
			rows := make([][]string, 0, len(h.Meta))
			for _, m := range h.Meta {
				rows = append(rows, []string{m.Key, m.Value})
			}
			if len(rows) > 0 {
				a.Table([]string{"KEY", "VALUE"}, rows)
			}
			return nil
		},
	}
}

func (a *App) metaGet() *cobra.Command {
	return &cobra.Command{
		Use:   "get NAME KEY",
		Short: "Print a value",
		Args:  exactArgs(2, "a volume's name and a key"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.Volume(cmd, args[0], false)
			if err != nil {
				return err
			}
			value, ok := v.Properties[PropMeta+args[1]]
			if !ok {
				return fmt.Errorf("key %q of volume %q: %w", args[1], v.Name, atoll.ErrNotExist)
			}
			if a.Output != "table" {
				return a.Plain(value)
			}
			fmt.Fprintln(a.Out, value)
			return nil
		},
	}
}

func (a *App) metaSet() *cobra.Command {
	return &cobra.Command{
		Use:     "set NAME KEY VALUE",
		Short:   "Set a value",
		Example: "  atoll volume meta set disk1 purpose \"mail server\"",
		Args:    exactArgs(3, "a volume's name, a key and a value"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[2] == "" {
				return client.Usagef("the value is empty; to remove a key, use: atoll volume meta rm")
			}
			return a.setProperty(cmd, args[0], PropMeta+args[1], args[2])
		},
	}
}

func (a *App) metaRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "rm NAME KEY",
		Short: "Remove a key",
		Args:  exactArgs(2, "a volume's name and a key"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.Volume(cmd, args[0], false)
			if err != nil {
				return err
			}
			if _, ok := v.Properties[PropMeta+args[1]]; !ok {
				return fmt.Errorf("key %q of volume %q: %w", args[1], v.Name, atoll.ErrNotExist)
			}
			return a.setProperty(cmd, args[0], PropMeta+args[1], "")
		},
	}
}

// setProperty sets or, with an empty value, removes a property of a volume.
func (a *App) setProperty(cmd *cobra.Command, name, key, value string) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: volumeName(name), Properties: map[string]string{key: value}})
		return DidYouMean(ctx, c, name, err)
	})
}
