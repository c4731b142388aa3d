package client

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
)

// askForLosses makes every call of a command ask when the server wants a confirmation. --yes answers, and so does --force.
func (a *App) askForLosses(cmd *cobra.Command) {
	yes, _ := cmd.Flags().GetBool("yes") // Most commands have neither flag, and their calls no losses.
	force, _ := cmd.Flags().GetBool("force")
	cmd.SetContext(api.WithQuestion(cmd.Context(), func(loss *api.Loss) error { return a.ConfirmLoss(loss, yes || force) }))
}

// ConfirmLoss shows a loss, and returns nil if it is confirmed: by yes, or at a terminal. If the user declines, the
// error ends the command silently.
func (a *App) ConfirmLoss(loss *api.Loss, yes bool) error {
	text := Printable(loss.Summary)
	if len(loss.Items) > 0 {
		text += ":"
	}
	for _, item := range loss.Items {
		text += "\n  " + Printable(item)
	}
	switch {
	case yes:
		a.Hint("this will %s", text)
		return nil
	case !a.Interactive():
		return api.WithHint(Usagef("this would %s", text), "pass --yes to confirm")
	}
	fmt.Fprintf(a.Err, "this would %s\n", text)
	return a.Confirm("go on?")
}

// Confirm asks a question on the terminal, and returns nil if the answer is yes. After any other answer, the error
// ends the command silently. Without a terminal it is one of usage.
func (a *App) Confirm(format string, args ...any) error {
	question := fmt.Sprintf(format, args...)
	if !IsTerminal(a.Err) {
		return Usagef("%s: pass --yes to confirm, or -n for a dry run", question)
	}
	fmt.Fprintf(a.Err, "%s [y/N] ", question)
	var answer string
	if _, err := fmt.Fscanln(a.In, &answer); err != nil || !strings.EqualFold(answer, "y") && !strings.EqualFold(answer, "yes") {
		return ExitStatus(ExitOK)
	}
	return nil
}

// Interactive reports whether a person can see a question and answer it.
func (a *App) Interactive() bool {
	in, isFile := a.In.(io.Writer)
	return isFile && IsTerminal(in) && IsTerminal(a.Err)
}
