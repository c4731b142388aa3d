package periodic

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A letter of a script is one period: the job fails (x), succeeds (.), is another server's (o), fails without a
// quorum (q), or is skipped without one (s). want has the period whose error is listed after each.
func TestFailing(t *testing.T) {
	const third = reportAfter / 3
	for name, c := range map[string]struct {
		period, backoff time.Duration
		script, want    string
	}{
		"persistent":           {third, 0, "xxxxxxx.x", "---3336--"},
		"intermittent":         {third, 0, "xxx.xxx.x", "---------"},
		"rare job":             {time.Hour, 0, "xxx.", "--2-"},
		"outage":               {third, 0, "xxqqqqxx.", "---------"},
		"listed before outage": {third, 0, "xxxxsx", "---3-3"},
		"other leader":         {third, time.Hour, "xxxxox", "---3--"},
		"backoff":              {third, 2 * third, "x.x.x..", "----44-"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				index := func() int { return int(time.Since(began)/c.period) - 1 }
				is := func(letters string) bool { return strings.IndexByte(letters, c.script[index()]) >= 0 }
				r := &Runner{Log: slog.New(slog.DiscardHandler), HasQuorum: func() bool { return !is("qs") }}
				go r.Every(t.Context(), c.period, Job{Name: "job", Backoff: c.backoff, If: func() bool { return !is("os") }, Run: func(context.Context) error {
					if is(".") {
						return nil
					}
					return fmt.Errorf("%d", index())
				}})
				var got []any
				for range c.script {
					synctest.Sleep(c.period)
					got = append(got, strings.Replace(fmt.Sprint(r.Failing()["job"]), "<nil>", "-", 1))
				}
				if fmt.Sprint(got...) != c.want {
					t.Errorf("%s lists %s, want %s", c.script, fmt.Sprint(got...), c.want)
				}
			})
		})
	}
}

func TestOrderTimeoutAndStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var got []string
		began := time.Now()
		note := func(what string) { got = append(got, fmt.Sprint(what, " ", time.Since(began))) }
		hang := func(ctx context.Context) error {
			<-ctx.Done()
			note("ended")
			return ctx.Err()
		}
		r := &Runner{Log: slog.New(slog.NewTextHandler(&log, nil)), HasQuorum: func() bool { return true }}
		stop := Start(t.Context(), func(ctx context.Context) {
			r.Every(ctx, 10*time.Second,
				Job{Name: "bounded", Timeout: time.Second, Run: hang},
				Job{Name: "skipped", If: func() bool { return false }, Else: func() { note("else") }, Run: hang},
				Job{Name: "stopped", Run: hang},
				Job{Name: "late", Run: hang})
		})
		time.Sleep(15 * time.Second)
		err := stop()
		if want := []string{"ended 11s", "else 11s", "ended 15s"}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
		if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), "job=bounded") {
			t.Errorf("want only the timeout in the log:\n%s", &log)
		}
	})
}

func TestPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		var got []time.Duration
		began := time.Now()
		r := &Runner{Log: slog.New(slog.DiscardHandler), HasQuorum: func() bool { return true }}
		r.Paced(ctx, time.Second, Pauses(time.Hour, time.Minute), Job{Name: "job", Run: func(context.Context) error {
			got = append(got, time.Since(began))
			if len(got) == 1 {
				return errors.New("first run")
			}
			return nil
		}})
		if fmt.Sprint(got) != "[1s 1m1s 1h1m1s]" {
			t.Errorf("runs at %v", got)
		}
	})
}
