package cli

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const freezeUsage = "freeze the volumes' file systems on this machine meanwhile (needs root)"

// whileFrozen runs fn with the file systems of volumes frozen. A process of its own freezes
// them and thaws them when its input ends, so they thaw even if this one is killed.
func (a *App) whileFrozen(volumes []string, fn func() error) error {
	args := []string{"volume", "hold-frozen", "-o", "json", "--timeout", (2 * a.Timeout).String()}
	for _, volume := range volumes {
		_, list, err := mountsOf(volume)
		if err != nil {
			return api.WithHint(err, "--freeze needs root, on the machine that has the volumes mounted")
		}
		for _, m := range list {
			if !slices.Contains(args, m.dir) {
				args = append(args, m.dir)
			}
		}
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	var said bytes.Buffer
	holder := exec.Command(self, args...)
	holder.Args[0], holder.Stderr, holder.SysProcAttr = "atoll", &said, ownSession()
	in, inErr := holder.StdinPipe()
	out, outErr := holder.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := holder.Start(); err != nil {
		return fmt.Errorf("start the helper: %w", err)
	}
	if _, failed := bufio.NewReader(out).ReadString('\n'); failed == nil {
		err = fn()
	}
	_ = in.Close() // The helper's exit status reports any failure.
	if ended := holder.Wait(); ended != nil {
		err = errors.Join(err, helperError(said.String(), ended))
	}
	return err
}

// volumeHoldFrozen is the helper of whileFrozen.
func (a *App) volumeHoldFrozen() *cobra.Command {
	return &cobra.Command{
		Use:    "hold-frozen DIR...",
		Short:  "Freeze file systems until standard input ends, for at most --timeout",
		Hidden: true,
		Args:   someArgs("a mount point"),
		RunE:   func(cmd *cobra.Command, dirs []string) error { return a.HoldFrozen(cmd.Context(), dirs) },
	}
}

// HoldFrozen freezes file systems, prints a line, and thaws them when standard input ends or
// after the timeout.
func (a *App) HoldFrozen(ctx context.Context, dirs []string) (err error) {
	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP)
	for _, dir := range dirs {
		thaw, failed := freeze(dir)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, thaw()) }()
	}
	fmt.Fprintln(a.Out, "frozen")
	released := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, a.In) // A read error also counts as the end of input.
		close(released)
	}()
	select {
	case <-released:
		return nil
	case <-time.After(a.Timeout):
	case <-ctx.Done():
	}
	return fmt.Errorf("the file systems were thawed early, so the version may not be consistent: %w", atoll.ErrTimeout)
}
