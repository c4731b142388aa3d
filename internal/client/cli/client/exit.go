package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Exit codes. They are part of the interface: scripts rely on them.
const (
	ExitOK          = 0
	ExitOther       = 1
	ExitUsage       = 2
	ExitNotFound    = 3
	ExitExists      = 4
	ExitDenied      = 5
	ExitBusy        = 6
	ExitUnavailable = 7
	ExitDamaged     = 8
	ExitNoSpace     = 9
	ExitHoles       = 10
	ExitInterrupted = 130
)

// exitTexts says what each code means, for "atoll help exit-codes".
var exitTexts = []struct {
	code int
	text string
}{
	{ExitOK, "success"},
	{ExitOther, "other failure"},
	{ExitUsage, "invalid command line or argument"},
	{ExitNotFound, "not found"},
	{ExitExists, "already exists"},
	{ExitDenied, "permission denied"},
	{ExitBusy, "in use, or modified concurrently"},
	{ExitUnavailable, "unreachable or timed out; a retry may succeed"},
	{ExitDamaged, "damaged data, or a comparison found a difference"},
	{ExitNoSpace, "no space left"},
	{ExitHoles, "restored, copied or exported, but with holes"},
	{ExitInterrupted, "interrupted"},
}

// exitKinds maps kinds of error to exit codes; a test holds it to atoll.Kinds.
var exitKinds = []struct {
	kind error
	code int
}{
	{atoll.ErrInvalid, ExitUsage}, {atoll.ErrTooLarge, ExitUsage},
	{atoll.ErrNotExist, ExitNotFound},
	{atoll.ErrExist, ExitExists},
	{atoll.ErrDenied, ExitDenied}, {atoll.ErrReadOnly, ExitDenied}, {atoll.ErrIdentity, ExitDenied},
	{atoll.ErrBusy, ExitBusy}, {atoll.ErrConflict, ExitBusy}, {atoll.ErrFenced, ExitBusy},
	{atoll.ErrTimeout, ExitUnavailable}, {atoll.ErrUnreachable, ExitUnavailable},
	{atoll.ErrUnavailable, ExitUnavailable}, {atoll.ErrClosed, ExitUnavailable},
	{atoll.ErrCorrupt, ExitDamaged}, {atoll.ErrIO, ExitDamaged}, {atoll.ErrGap, ExitDamaged}, {atoll.ErrSealed, ExitDamaged},
	{atoll.ErrNoSpace, ExitNoSpace},
	{atoll.ErrVersion, ExitOther}, {atoll.ErrUnsupported, ExitOther},
}

// UsageError marks a wrong command line.
type UsageError struct{ Err error }

// Error returns the text of the cause.
func (e UsageError) Error() string { return e.Err.Error() }

// Unwrap makes errors.Is see the cause.
func (e UsageError) Unwrap() error { return e.Err }

// Usagef formats a UsageError.
func Usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// ExitCode returns the exit code for err.
func ExitCode(err error) int {
	var u UsageError
	var status ExitStatus
	switch {
	case err == nil:
		return ExitOK
	case errors.As(err, &status):
		return int(status)
	case errors.Is(err, context.Canceled):
		return ExitInterrupted
	case errors.As(err, &u):
		return ExitUsage
	case errors.Is(err, context.DeadlineExceeded):
		return ExitUnavailable
	}
	for _, k := range exitKinds {
		if errors.Is(err, k.kind) {
			return k.code
		}
	}
	return ExitOther
}

// PrintError tells the user what went wrong and what to do, as text or JSON.
func (a *App) PrintError(cmd *cobra.Command, err error) {
	if errors.As(err, new(ExitStatus)) {
		return // it has been told
	}
	if a.Output == "json" || a.Output == "jsonl" {
		code := api.KindName(err)
		if ExitCode(err) == ExitUsage {
			code = "INVALID"
		}
		type detail struct {
			Code    string `json:"code"`
			Message string `json:"message"`
			Hint    string `json:"hint,omitempty"`
			Exit    int    `json:"exit"`
		}
		b, merr := json.Marshal(map[string]detail{"error": {code, err.Error(), api.Hint(err), ExitCode(err)}})
		if merr == nil {
			fmt.Fprintln(a.Err, string(b))
			return
		}
	}
	if errors.Is(err, context.Canceled) {
		fmt.Fprintln(a.Err, interruptedText(err))
		return
	}
	name := "atoll"
	if cmd != nil {
		name = cmd.CommandPath()
	}
	fmt.Fprintf(a.Err, "%s: %s\n", name, errorText(err))
	if h := api.Hint(err); h != "" {
		fmt.Fprintf(a.Err, "  → %s\n", h)
	}
}

// ExitCodesHelp is the topic "atoll help exit-codes".
func ExitCodesHelp() *cobra.Command {
	var b strings.Builder
	b.WriteString("Exit codes of all commands:\n\n")
	for _, e := range exitTexts {
		fmt.Fprintf(&b, "  %3d  %s\n", e.code, e.text)
	}
	return &cobra.Command{Use: "exit-codes", Short: "Exit codes and their meanings", Long: strings.TrimRight(b.String(), "\n")}
}

// ExitStatus ends a command that has said everything with a status.
type ExitStatus int

// Error implements error; it is never shown.
func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }
