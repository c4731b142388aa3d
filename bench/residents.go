package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"time"
)

// withResidents adds row.clients busy clients at the primary's port to a measurement. They send the same commands
// as the measured clients. Their requests are not counted, but the processor time that they cause is.
func (r *comparison) withResidents(port int, measure measureFunc) measureFunc {
	return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
		if row.clients == 0 {
			return measure(ctx, row, during)
		}
		cmd := exec.CommandContext(ctx, "redis-benchmark", "-p", strconv.Itoa(port), "-c", strconv.Itoa(row.clients), "-d", "64",
			"-r", strconv.Itoa(r.keyCount()), "-n", "1000000000", "-P", strconv.Itoa(row.depth), "-t", row.pattern, "--csv")
		if err := cmd.Start(); err != nil {
			return sample{}, fmt.Errorf("start the primary's clients: %w", err)
		}
		s, err := measure(ctx, row, during)
		_ = cmd.Process.Kill() // Wait reports whether the process had ended before.
		if ended := cmd.Wait(); cmd.ProcessState == nil || cmd.ProcessState.Exited() {
			return s, errors.Join(err, errors.New("the primary's clients stopped early"), ended)
		}
		return s, err
	}
}
