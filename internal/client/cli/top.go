package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// topCommand is "atoll top".
func (a *App) topCommand() *cobra.Command {
	var every time.Duration
	var rounds int
	cmd := &cobra.Command{
		Use:     "top",
		Short:   "Show live I/O of media and nodes, busiest first",
		GroupID: "look",
		Long: `Show the current I/O of volumes and nodes, busiest volumes first, until Ctrl-C.
Without a terminal, or with -o jsonl, samples are printed one after another.`,
		Args:    cobra.NoArgs,
		Example: "  atoll top\n  atoll top -n 1\n  atoll top -o jsonl | jq .volumes[0]",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return a.watch(ctx, c, every, rounds, func(before, now *atollv1.GetLoadResponse) error {
					p := rates(before, now)
					if st, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}); err == nil {
						p.Health = st.Health
					}
					return a.showScreen(p, p.text)
				})
			})
		},
	}
	watchFlags(cmd, &every, &rounds)
	return cmd
}

func watchFlags(cmd *cobra.Command, every *time.Duration, rounds *int) {
	client.DurationVar(cmd.Flags(), every, "every", 2*time.Second, "time between samples, over which rates are computed")
	cmd.Flags().IntVarP(rounds, "rounds", "n", 0, "exit after this many samples; 0 for no limit")
}

// picture is what top shows: rates over an interval.
type picture struct {
	Time    time.Time    `json:"time"`
	Health  string       `json:"health"`
	Volumes []volumeRate `json:"volumes"`
	Nodes   []nodeRate   `json:"nodes"`
}

type volumeRate struct {
	Name         string  `json:"name"`
	Server       string  `json:"server"`
	Reads        float64 `json:"readsPerSecond"`
	Writes       float64 `json:"writesPerSecond"`
	ReadBytes    int64   `json:"readBytesPerSecond"`
	WrittenBytes int64   `json:"writtenBytesPerSecond"`
	Connections  int32   `json:"connections"`
}

type nodeRate struct {
	ID        uint32        `json:"id"`
	Host      string        `json:"host"`
	Directory string        `json:"directory"`
	Condition string        `json:"condition"`
	Used      float64       `json:"usedPart"`
	Free      int64         `json:"freeBytes"`
	Segments  int32         `json:"segments"`
	Open      int32         `json:"openSegments"`
	P99       time.Duration `json:"appendP99Nanoseconds"`
}

// watch looks at what all media do again and again, and calls show with each two looks.
func (a *App) watch(ctx context.Context, c *api.Client, every time.Duration, rounds int, show func(before, now *atollv1.GetLoadResponse) error) error {
	if every < 100*time.Millisecond {
		return client.Usagef("interval %s: want at least 100ms", every)
	}
	look := func() (*atollv1.GetLoadResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		return c.Members.GetLoad(ctx, &atollv1.GetLoadRequest{})
	}
	before, err := look()
	if err != nil {
		return err
	}
	n := 0
	for range retry.Every(ctx, every) {
		n++
		now, err := look()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		if err := show(before, now); err != nil || n == rounds {
			return err
		}
		before = now
	}
	return nil // The user ended it.
}

// rates reckons what was done between two looks. A volume that was opened in
// between, whose counters began anew, counts from zero.
func rates(before, now *atollv1.GetLoadResponse) picture {
	p := picture{Time: now.Time.AsTime()}
	secs := max(now.Time.AsTime().Sub(before.Time.AsTime()).Seconds(), 0.001)
	old := map[string]*atollv1.MediumLoad{}
	for _, m := range before.Media {
		old[m.Name+"\x00"+m.Server] = m
	}
	for _, m := range now.Media {
		o := old[m.Name+"\x00"+m.Server]
		if o == nil || o.Reads > m.Reads || o.Writes > m.Writes {
			o = &atollv1.MediumLoad{}
		}
		p.Volumes = append(p.Volumes, volumeRate{
			Name: m.Name, Server: m.Server, Connections: m.Connections,
			Reads: float64(m.Reads-o.Reads) / secs, Writes: float64(m.Writes-o.Writes) / secs,
			ReadBytes: int64(float64(m.ReadBytes-o.ReadBytes) / secs), WrittenBytes: int64(float64(m.WrittenBytes-o.WrittenBytes) / secs),
		})
	}
	slices.SortFunc(p.Volumes, func(x, y volumeRate) int {
		return cmp.Or(cmp.Compare(y.ReadBytes+y.WrittenBytes, x.ReadBytes+x.WrittenBytes), cmp.Compare(y.Reads+y.Writes, x.Reads+x.Writes), cmp.Compare(x.Name, y.Name))
	})
	for _, n := range now.Nodes {
		r := nodeRate{ID: n.Id, Host: n.Host, Directory: n.Directory, Condition: n.Condition, Free: n.FreeBytes, Segments: n.Segments, Open: n.OpenSegments, P99: n.AppendP99.AsDuration()}
		if n.TotalBytes > 0 {
			r.Used = 1 - float64(n.FreeBytes)/float64(n.TotalBytes)
		}
		p.Nodes = append(p.Nodes, r)
	}
	slices.SortStableFunc(p.Nodes, func(x, y nodeRate) int { return cmp.Compare(y.P99, x.P99) })
	return p
}

// showScreen shows a picture, on a terminal in the place of the last; text draws it in so
// many lines.
func (a *App) showScreen(p any, text func(lines int) string) error {
	if a.Output != "table" {
		return a.Plain(p)
	}
	lines := 1 << 30
	if f, ok := a.Out.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		if _, rows, err := term.GetSize(int(f.Fd())); err == nil {
			lines = rows - 1
		}
		if _, err := fmt.Fprint(a.Out, "\x1b[H\x1b[2J"); err != nil { // one screen, drawn anew
			return err
		}
	}
	_, err := fmt.Fprint(a.Out, text(lines))
	return err
}

// text draws the picture, at most so many lines of columns characters. Nodes take a
// third of it when there is not room for all.
func (p *picture) text(lines int) string {
	var ops, bytes int64
	for _, v := range p.Volumes {
		ops, bytes = ops+int64(v.Reads+v.Writes), bytes+v.ReadBytes+v.WrittenBytes
	}
	out := []string{
		fmt.Sprintf("%s  %s  %d media open  %d nodes  %d op/s  %s/s", p.Time.Local().Format(time.TimeOnly), strings.ToUpper(p.Health), len(p.Volumes), len(p.Nodes), ops, client.FormatSize(bytes)),
		"",
		fmt.Sprintf("%-26s %-12s %8s %8s %9s %9s", "VOLUME", "SERVER", "READ/S", "WRITE/S", "READ B/S", "WRITE B/S"),
	}
	room := max(lines-len(out)-2, 2) // for rows
	nodes := min(len(p.Nodes), max(room/3, room-len(p.Volumes), 1))
	for _, v := range p.Volumes[:min(len(p.Volumes), room-nodes)] {
		out = append(out, fmt.Sprintf("%s %s %8.0f %8.0f %9s %9s", client.Fit(v.Name, 26), client.Fit(v.Server, 12), v.Reads, v.Writes, client.FormatSize(v.ReadBytes), client.FormatSize(v.WrittenBytes)))
	}
	out = append(out, "", fmt.Sprintf("%-5s %-20s %-10s %5s %9s %9s %6s %9s", "NODE", "HOST", "STATE", "USED", "FREE", "SEGMENTS", "OPEN", "WRITE P99"))
	for _, n := range p.Nodes[:nodes] {
		out = append(out, fmt.Sprintf("%-5d %s %s %4.0f%% %9s %9d %6d %9s", n.ID, client.Fit(n.Host, 20), client.Fit(n.Condition, 10), n.Used*100, client.FormatSize(n.Free), n.Segments, n.Open, n.P99.Round(10*time.Microsecond)))
	}
	return strings.Join(out, "\n") + "\n"
}
