package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// runRemoteTasks starts tasks of a remote and, without --detach, shows them until all have ended. It fails if a task
// fails, or if the server left something out.
func (a *App) runRemoteTasks(cmd *cobra.Command, start func(context.Context, *api.Client) (*atollv1.RemoteTasks, error)) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		started, err := start(ctx, c)
		if err != nil {
			return err
		}
		table := a.Output == "table"
		if table {
			a.printRestoredCluster(started.Cluster)
			for _, note := range started.Notes {
				a.Hint("%s", client.Printable(note))
			}
		}
		var failures []error
		for i, t := range started.Tasks {
			if !flagIsSet(cmd, "detach") {
				if t, err = a.awaitRemoteTask(ctx, c, t); err != nil {
					a.Hint(`the servers continue: see "atoll task ls", or "atoll task cancel %s"`, t.Id)
					return err
				}
			}
			started.Tasks[i] = t
			if table {
				a.printRemoteTask(t)
			}
			if err := remoteTaskError(t); err != nil {
				failures = append(failures, err)
			}
		}
		if started.Omitted > 0 || started.Cluster.GetOmitted() > 0 {
			failures = append(failures, omittedError(started))
		}
		if len(failures) == 0 && slices.ContainsFunc(started.Tasks, restoredWithHoles) {
			failures = append(failures, client.ExitStatus(client.ExitHoles))
		}
		return errors.Join(append(failures, client.ShowList(&a.App, started, started.Tasks, func() {}))...)
	})
}

// omittedError reports what a restore has left out.
func omittedError(r *atollv1.RemoteTasks) error {
	cause := cmp.Or(api.KindByName(r.OmittedCode), atoll.ErrCorrupt) // An internal error has no kind.
	if r.Omitted == 0 {
		return fmt.Errorf("not all users, access keys, settings, directories and rules could be restored: %w", cause)
	}
	return fmt.Errorf("%s could not be restored: %w", api.Counted(int(r.Omitted), "copy", "copies"), cause)
}

func remoteTaskError(t *atollv1.Task) error {
	switch t.State {
	case taskFailed:
		return fmt.Errorf("%s: %w", t.What, api.TaskError(t))
	case taskCancelled:
		return fmt.Errorf("%s: canceled: %w", t.What, atoll.ErrConflict)
	}
	return nil
}

// awaitRemoteTask shows a task's progress until it has ended. It waits for a server that does not
// answer as long as --timeout says, since the task outlives it.
func (a *App) awaitRemoteTask(ctx context.Context, c *api.Client, t *atollv1.Task) (*atollv1.Task, error) {
	name := cmp.Or(t.Remote.GetMedium(), t.Kind)
	progress := a.NewProgress(client.Printable(name), t.Total)
	defer progress.Done()
	answered, backoff := time.Now(), retry.NewBackoff(5*time.Millisecond, 200*time.Millisecond)
	for t.State == taskRunning {
		if backoff.Wait(ctx) != nil {
			return t, ctx.Err()
		}
		call, cancel := context.WithTimeout(ctx, a.Timeout)
		r, err := c.Tasks.GetTask(call, &atollv1.GetTaskRequest{Id: t.Id})
		cancel()
		if err != nil {
			if client.ExitCode(err) != client.ExitUnavailable || time.Since(answered) > a.Timeout {
				return t, err
			}
			continue
		}
		if r.State == taskRunning && r.Error != "" && r.Error != t.Error {
			a.Hint("%s: %s; retrying", client.Printable(t.What), client.Printable(r.Error))
		}
		t, answered = r, time.Now()
		progress.Reach(t.Done, t.Total)
	}
	return t, nil
}

func (a *App) printRemoteTask(t *atollv1.Task) {
	w := t.GetRemote()
	var text string
	switch {
	case t.State == taskRunning:
		text = fmt.Sprintf("task %s: %s", t.Id, t.What)
	case t.State != "done":
	case t.Kind == "copy":
		text = fmt.Sprintf("copied %s@%d to %s: %s changed, %s sent", w.Medium, w.Version, w.Remote, a.Size(t.Total), a.Size(w.Bytes))
	case t.Kind == "restore":
		text = fmt.Sprintf("restored %s from version %d at %s: %s", w.Medium, w.Version, w.Remote, a.Size(t.Total))
	case t.Kind == "verify":
		text = fmt.Sprintf("verified %s at %s", a.Size(w.Bytes), w.Remote)
	default:
		text = fmt.Sprintf("freed %s at %s", a.Size(w.Bytes), w.Remote)
	}
	if text != "" {
		fmt.Fprintln(a.Out, client.Printable(text))
	}
	if restoredWithHoles(t) {
		a.printLoss(w)
	}
	for _, note := range w.GetNotes() {
		a.Wrapped("  ", note)
	}
}
