package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// fileStats is "atoll fs stats".
func (a *App) fileStats() *cobra.Command {
	var every time.Duration
	var rounds int
	cmd := &cobra.Command{
		Use:   "stats NAME",
		Short: "Show live operation rates and latencies of a file system",
		Long: `Show the rate and latency of each operation on a file system, across all mounts
and HTTP, until Ctrl-C. Operations that the kernel serves from its caches are
not counted.`,
		Example: "  atoll fs stats photos\n  atoll fs stats photos -n 1 -o json",
		Args:    exactArgs(1, "a file system's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := strings.TrimPrefix(args[0], "fs/")
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return a.watch(ctx, c, every, rounds, func(before, now *atollv1.GetLoadResponse) error {
					p := fileRates(name, before, now)
					if p == nil {
						return fmt.Errorf("watch %s: no server has such a file system open: %w", name, atoll.ErrNotExist)
					}
					return a.showScreen(p, func(int) string { return p.text() })
				})
			})
		},
	}
	watchFlags(cmd, &every, &rounds)
	return cmd
}

// filePicture is what was done to the files of a file system in an interval.
type filePicture struct {
	Time       time.Time  `json:"time"`
	Name       string     `json:"name"`
	Server     string     `json:"server"`
	Operations []fileRate `json:"operations"`
}

type fileRate struct {
	Name string        `json:"name"`
	Rate float64       `json:"perSecond"`
	Mean time.Duration `json:"meanNanoseconds"`
}

// fileRates reckons what was done between two looks; nil if the file system is not open.
func fileRates(name string, before, now *atollv1.GetLoadResponse) *filePicture {
	find := func(r *atollv1.GetLoadResponse, server string) *atollv1.MediumLoad {
		for _, m := range r.Media {
			if m.Name == name && len(m.Operations) > 0 && (server == "" || m.Server == server) {
				return m
			}
		}
		return &atollv1.MediumLoad{}
	}
	m := find(now, "")
	if m.Name == "" {
		return nil
	}
	old := map[string]*atollv1.OperationLoad{}
	for _, o := range find(before, m.Server).Operations {
		old[o.Name] = o
	}
	p := filePicture{Time: now.Time.AsTime(), Name: name, Server: m.Server}
	seconds := max(now.Time.AsTime().Sub(before.Time.AsTime()).Seconds(), 0.001)
	for _, o := range m.Operations {
		n, took := o.Count, o.Took.AsDuration()
		if b := old[o.Name]; b != nil && b.Count <= n { // else it was opened anew
			n, took = n-b.Count, took-b.Took.AsDuration()
		}
		r := fileRate{Name: o.Name, Rate: float64(n) / seconds}
		if n > 0 {
			r.Mean = took / time.Duration(n)
		}
		p.Operations = append(p.Operations, r)
	}
	return &p
}

func (p *filePicture) text() string {
	all := 0.0
	for _, o := range p.Operations {
		all += o.Rate
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%s  %s on %s  %.0f op/s\n\n%-10s %9s %9s\n", p.Time.Local().Format(time.TimeOnly), p.Name, p.Server, all, "OPERATION", "PER S", "MEAN")
	for _, o := range p.Operations {
		mean := ""
		if o.Rate > 0 {
			mean = o.Mean.Round(time.Microsecond).String()
		}
		fmt.Fprintf(&out, "%-10s %9.0f %9s\n", o.Name, o.Rate, mean)
	}
	return out.String()
}
