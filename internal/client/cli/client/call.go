package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
)

// longTimeout is the default of --timeout for work that grows with the data. One of its steps may take minutes.
const longTimeout = 10 * time.Minute

// Call runs fn with a client. Each wait for the server ends after --timeout without progress. Time between calls,
// such as at a prompt, does not count.
func (a *App) Call(cmd *cobra.Command, fn func(ctx context.Context, c *api.Client) error) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		return a.watch(ctx, "", a.Timeout, func(ctx context.Context) error { return fn(ctx, c) })
	})
}

// LongCall is Call with the timeout of Long.
func (a *App) LongCall(cmd *cobra.Command, fn func(ctx context.Context, c *api.Client) error) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		return a.Long(ctx, c, "", func(ctx context.Context) error { return fn(ctx, c) })
	})
}

// Long runs calls of c whose work grows with the data, and shows their progress under a name. A client that gets no
// reports cannot tell slow from stuck, so without --timeout it leaves the limit to the server.
func (a *App) Long(ctx context.Context, c *api.Client, name string, fn func(context.Context) error) error {
	switch {
	case a.timeoutFlag != nil && a.timeoutFlag.Changed:
		return a.watch(ctx, name, a.Timeout, fn)
	case c.GetsProgress():
		return a.watch(ctx, name, longTimeout, fn)
	}
	return a.watch(ctx, name, api.Unbounded, fn)
}

func (a *App) watch(ctx context.Context, name string, limit time.Duration, fn func(context.Context) error) error {
	ctx, cancel := progress.WithTimeout(progress.WithClient(ctx, a.StatusLine(name)), limit)
	defer cancel()
	err := fn(ctx)
	at := Printable(progress.From(ctx).Report().String())
	switch {
	case at == "" || api.Hint(err) != "":
	case errors.Is(err, context.Canceled):
		return interruption{err, at}
	case errors.Is(err, context.DeadlineExceeded) || errors.Is(err, atoll.ErrTimeout):
		return api.WithHint(err, fmt.Sprintf("it stalled while %s; --timeout allows longer", at))
	}
	return err
}

// interruption is the error of work that the user has ended at a known position.
type interruption struct {
	error
	at string
}

// Unwrap makes errors.Is see the cause.
func (e interruption) Unwrap() error { return e.error }

// interruptedText says how far interrupted work had got, if that is known.
func interruptedText(err error) string {
	if e := (interruption{}); errors.As(err, &e) {
		return "interrupted while " + e.at
	}
	return "interrupted"
}

// statusLine shows the latest report in one line of a terminal.
type statusLine struct {
	w    io.Writer // w is nil if nothing is to be shown.
	name string

	mu    sync.Mutex
	shown bool
}

// StatusLine returns a display on standard error. It shows nothing unless that is a terminal and the output is a table.
func (a *App) StatusLine(name string) progress.Display {
	if !IsTerminal(a.Err) || os.Getenv("TERM") == "dumb" || a.Quiet || a.noProgress || a.Output != "table" {
		return &statusLine{}
	}
	return &statusLine{w: a.Err, name: name}
}

// Show implements progress.Display.
func (l *statusLine) Show(r progress.Report) {
	if l.w == nil {
		return
	}
	line := r.String()
	if l.name != "" {
		line = Clip(l.name, 20) + ": " + line
	}
	if len(r.Problems) > 0 {
		line += ", damage found"
	}
	line = Printable(line)
	if columns := TerminalWidth(l.w); columns > 0 { // A line that wraps could not be replaced.
		line = Clip(line, columns-1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shown = true
	fmt.Fprint(l.w, "\r\033[K", line)
}

// Hide implements progress.Display.
func (l *statusLine) Hide() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.shown {
		fmt.Fprint(l.w, "\r\033[K")
	}
	l.shown = false
}
