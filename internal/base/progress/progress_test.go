package progress

import (
	"context"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutRunsFromLastProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := WithTimeout(t.Context(), time.Minute)
		defer cancel()
		derived, stop := context.WithCancel(ctx)
		defer stop()
		for range 100 {
			time.Sleep(50 * time.Second)
			From(ctx).Add(Files, 1)
		}
		last := time.Now()
		<-derived.Done()
		if idle := time.Since(last); idle != time.Minute {
			t.Errorf("it ended after %v without progress", idle)
		}
		for _, err := range []error{ctx.Err(), derived.Err(), context.Cause(ctx), context.Cause(derived)} {
			if err != context.DeadlineExceeded {
				t.Errorf("it ended with %v", err)
			}
		}
	})
}

func TestUnmeteredWorkCountsAsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := WithTimeout(t.Context(), time.Minute)
		defer cancel()
		reports := 0
		stop := From(ctx).Watch(time.Second, func(Report) { reports++ })
		err := From(ctx).Unmetered("waiting", func() error {
			time.Sleep(time.Hour + time.Second/2)
			return ctx.Err()
		})
		<-ctx.Done()
		stop()
		if err != nil || reports != 3600 {
			t.Errorf("%d reports in an hour of waiting and a minute of stalling: %v", reports, err)
		}
	})
}

func TestDetachedWorkHasNoTimeout(t *testing.T) {
	ctx, cancel := WithTimeout(t.Context(), time.Hour)
	defer cancel()
	if bound, detached := Timeout(ctx), Timeout(context.WithoutCancel(ctx)); bound != time.Hour || detached != 0 {
		t.Errorf("the timeouts are %v and %v", bound, detached)
	}
}

func TestReport(t *testing.T) {
	m := From(WithMeter(t.Context()))
	m.Step("reading data", Bytes, 4<<20)
	m.Add(Bytes, 1<<20)
	m.Add(MapPages, 7)
	for _, problem := range []string{"a\r\n&", "a\r\n&", strings.Repeat("b", 1000), "c", "d"} {
		m.Found(problem)
	}
	want := Report{"reading data", Bytes, 1 << 20, 4 << 20, []string{"a\r\n&", strings.Repeat("b", maxProblemBytes), "c"}}
	if got := Parse(m.Report().Encode()); !reflect.DeepEqual(got, want) || got.String() != "reading data: 1 MiB of 4 MiB" {
		t.Errorf("%s: %#v", got, got)
	}
}
