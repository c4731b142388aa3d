package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/progress"
)

// awaitServer waits as a call of the API does.
func awaitServer(ctx context.Context, d time.Duration) error {
	defer progress.From(ctx).Await()()
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func TestTimeoutBoundsEachWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, cmd := &App{Server: "unix:/unused", Timeout: time.Minute}, &cobra.Command{}
		cmd.SetContext(t.Context())
		err := a.Call(cmd, func(ctx context.Context, _ *api.Client) error {
			time.Sleep(time.Hour) // The user thinks at a prompt.
			for i := range 1000 {
				if err := awaitServer(ctx, 59*time.Second); err != nil {
					t.Fatalf("call %d: %v", i, err)
				}
			}
			return awaitServer(ctx, 61*time.Second)
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a slow call ends with %v", err)
		}
	})
}

// Without --timeout, a long call has a limit only where reports can arrive.
func TestLimitOfLongCalls(t *testing.T) {
	for line, want := range map[string]time.Duration{
		"--server=unix:/unused": longTimeout, "--server=unix:/unused --timeout=1h": time.Hour,
		"--server=127.0.0.1:1": api.Unbounded, "--server=127.0.0.1:1 --timeout=1h": time.Hour,
	} {
		a, root := &App{}, &cobra.Command{}
		a.AddFlags(root)
		if err := root.ParseFlags(strings.Fields(line)); err != nil {
			t.Fatal(err)
		}
		c, err := api.NewClient(a.Server, api.Credential{}, nil)
		if err != nil {
			t.Fatal(err)
		}
		var got time.Duration
		err = a.Long(t.Context(), c, "", func(ctx context.Context) error {
			got = progress.Timeout(ctx)
			return nil
		})
		if c.Close(); err != nil || got != want {
			t.Errorf("%s: the limit is %v, want %v: %v", line, got, want, err)
		}
	}
}

func TestListPrintsAsPlain(t *testing.T) {
	for n := range 3 {
		var got, want bytes.Buffer
		all, list := []any{}, (&App{Out: &got, Output: "json"}).JSONList()
		var err error
		for i := range n {
			all = append(all, map[string]string{"path": fmt.Sprint(i)})
			err = errors.Join(err, list.Add(all[i]))
		}
		if err = errors.Join(err, list.End(), (&App{Out: &want, Output: "json"}).Plain(all)); err != nil || got.String() != want.String() {
			t.Errorf("%q, want %q: %v", &got, &want, err)
		}
	}
}
