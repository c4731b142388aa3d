package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// doctorWait bounds each of the doctor's calls.
const doctorWait = 20 * time.Second

func (a *App) doctorCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:     "doctor",
		Short:   "Diagnose this machine and the server, and suggest fixes",
		GroupID: "look",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			server, answered := a.askServer(cmd.Context())
			findings := hostFindings()
			if cmd.Flags().Changed("data") || !answered { // a server measures its own disks
				findings = machineFindings(dir)
			}
			findings = append(findings, server...)
			if a.Output != "table" {
				if err := a.JSON(&atollv1.DiagnoseResponse{Findings: findings}); err != nil {
					return err
				}
			} else {
				a.printFindings(findings, a.statusFor(cmd.Context(), server))
			}
			for _, f := range findings {
				if f.Level == "fail" {
					return fmt.Errorf("problems found, see above: %w", atoll.ErrUnavailable)
				}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&dir, "data", ".", "also test this directory as a future data directory")
	return cmd
}

// statusFor returns the status if some findings are problems of the cluster, and the server arranges them by cause.
func (a *App) statusFor(ctx context.Context, findings []*atollv1.Finding) *atollv1.GetStatusResponse {
	if !slices.ContainsFunc(findings, func(f *atollv1.Finding) bool { return f.Code != "" }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, doctorWait)
	defer cancel()
	c, err := a.Dial()
	if err != nil {
		return nil // The findings are printed as they are.
	}
	defer c.Close()
	if s, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}); err == nil && len(s.Causes) > 0 {
		return s
	}
	return nil
}

// printFindings prints the causes in status, which may be nil, in the place of the findings that they cover.
func (a *App) printFindings(findings []*atollv1.Finding, status *atollv1.GetStatusResponse) {
	marks := map[string]string{"ok": "✓ ", "warn": "! ", "fail": "✗ "}
	causes := status.GetCauses()
	for _, f := range findings {
		if !slices.ContainsFunc(status.GetProblems(), func(p *atollv1.Problem) bool { return p.Code == f.Code }) {
			if a.Wrapped(marks[f.Level], f.What); f.Fix != "" && f.Level != "ok" {
				a.Wrapped("    → ", f.Fix)
			}
			continue
		}
		for _, cause := range causes {
			fails := func(f *atollv1.Finding) bool { return f.Code == cause.Code && f.Level == "fail" }
			if cause.Severity == "critical" || slices.ContainsFunc(findings, fails) {
				a.printCause(marks["fail"], cause)
			} else {
				a.printCause(marks["warn"], cause)
			}
		}
		causes = nil
	}
}

// askServer returns the server's findings, or one that says why there are none, and whether
// a server is there.
func (a *App) askServer(ctx context.Context) (findings []*atollv1.Finding, there bool) {
	ctx, cancel := context.WithTimeout(ctx, doctorWait)
	defer cancel()
	c, err := a.Dial()
	if err == nil {
		defer c.Close()
		var r *atollv1.DiagnoseResponse
		if r, err = c.Cluster.Diagnose(ctx, &atollv1.DiagnoseRequest{}); err == nil {
			return r.Findings, true
		}
	}
	fix := `start it with "atoll server"`
	if there = errors.Is(err, atoll.ErrTimeout) || errors.Is(err, atoll.ErrUnavailable); there {
		fix = "it is running but not responding: check its log, and that a majority of the controllers is up"
	}
	return []*atollv1.Finding{{Level: "warn", What: "server: " + err.Error(), Fix: cmp.Or(api.Hint(err), fix)}}, there
}

// fsyncFinding measures how long a durable 4 KiB write takes.
func fsyncFinding(dir string) *atollv1.Finding {
	f, err := os.CreateTemp(dir, ".atoll-doctor-*")
	if err != nil {
		return &atollv1.Finding{Level: "fail", What: fmt.Sprintf("data directory %s: %v", dir, err), Fix: "pass a writable directory with --data"}
	}
	defer os.Remove(f.Name())
	defer f.Close()
	buf := make([]byte, 4096)
	var worst, sum time.Duration
	const rounds = 20
	for i := range rounds {
		start := time.Now()
		if _, err := f.WriteAt(buf, int64(i)*4096); err != nil {
			return &atollv1.Finding{Level: "fail", What: fmt.Sprintf("write to %s: %v", dir, err)}
		}
		if err := f.Sync(); err != nil {
			return &atollv1.Finding{Level: "fail", What: fmt.Sprintf("fsync in %s: %v", dir, err), Fix: "replace the disk"}
		}
		d := time.Since(start)
		sum += d
		worst = max(worst, d)
	}
	mean := sum / rounds
	what := fmt.Sprintf("durable write in %s: %s on average, %s at worst", dir, mean.Round(time.Microsecond), worst.Round(time.Microsecond))
	if mean > 10*time.Millisecond {
		return &atollv1.Finding{Level: "warn", What: what, Fix: "this disk is slow to flush; an SSD with power-loss protection makes durable writes fast"}
	}
	return &atollv1.Finding{Level: "ok", What: what}
}

func clockFinding() *atollv1.Finding {
	if y := time.Now().Year(); y < 2026 {
		return &atollv1.Finding{Level: "fail", What: fmt.Sprintf("the system clock is set to the year %d", y), Fix: "correct the clock: certificates and tokens depend on it"}
	}
	return &atollv1.Finding{Level: "ok", What: "clock: " + time.Now().Format(time.DateTime)}
}

// attachFinding tells how "volume attach" would make a block device here.
func attachFinding() *atollv1.Finding {
	var ways []string
	if m, _ := filepath.Glob("/sys/block/nbd*"); len(m) > 0 {
		ways = append(ways, "kernel NBD")
	}
	_, fuseErr := os.Stat("/dev/fuse")
	_, loopErr := os.Stat("/dev/loop-control")
	if fuseErr == nil && loopErr == nil {
		ways = append(ways, "FUSE file + loop device")
	}
	if len(ways) == 0 {
		return &atollv1.Finding{Level: "warn", What: "volume attach: needs the nbd module, or /dev/fuse and /dev/loop-control", Fix: "modprobe nbd (or fuse and loop); user-space NBD clients need neither"}
	}
	what := "volume attach: " + strings.Join(ways, ", ")
	if os.Getuid() != 0 {
		what += " (needs root)"
	}
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		what += "; no mkfs.ext4 for --mkfs"
	}
	return &atollv1.Finding{Level: "ok", What: what}
}
