package cli

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// Whatever Atoll prints, it reads: exactly, or as nearly as it was printed.
func TestPrintedValuesReadBack(t *testing.T) {
	const seed = 21
	random := rand.New(rand.NewPCG(seed, seed))
	near := func(printed string, got, want, tolerance int64, err error) {
		t.Helper()
		if err != nil || max(got-want, want-got) > tolerance {
			t.Fatalf("seed %d: %d is printed as %q, which reads as %d, %v", seed, want, printed, got, err)
		}
	}
	// The numbers are of every magnitude, and often round.
	number := func() int64 { return random.Int64N(1<<62) >> random.IntN(62) &^ (1<<random.IntN(41) - 1) }
	for range 2000 {
		size := number()
		for printed, tolerance := range map[string]int64{atoll.FormatSize(size): 0, client.FormatSize(size): size/200 + size/1024} {
			got, err := client.ParseSize(printed)
			near(printed, got, size, tolerance, err)
			if size > 0 {
				limit, err := ParseLimit(printed+"/s", true)
				near(printed+"/s", limit.GetRate(), size, tolerance, err)
			}
		}
		if printed := strconv.FormatInt(size, 10); size == 0 || len(printed) >= 9 { // --exact prints sizes in this form.
			got, err := client.ParseSize(printed)
			near(printed, got, size, 0, err)
		}

		d := time.Duration(number())
		for _, printed := range []string{d.String(), atoll.FormatDuration(d)} {
			got, err := atoll.ParseDuration(printed)
			near(printed, int64(got), int64(d), 0, err)
		}

		then := time.Now().Add(-d)
		age := client.Ago(then)
		got, err := atoll.ParseDuration(age)
		if err != nil || got > time.Since(then) || got < d/2-time.Second {
			t.Fatalf("seed %d: the age %v is printed as %q, which reads as %v, %v", seed, d, age, got, err)
		}

		// Texts are compared, since a local time can occur twice in a year.
		then = then.Add(-2 * time.Hour)
		for _, format := range []func(time.Time) string{
			moment, shortTime, func(t time.Time) string { return t.Format(time.ANSIC) }, func(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) },
		} {
			now, printed := time.Now(), format(then)
			if got, err := parseSince(printed, now); time.Now().Year() == now.Year() && (err != nil || format(got) != printed) {
				t.Fatalf("seed %d: %q reads as %v, %v", seed, printed, got, err)
			}
		}
	}
}

func TestTimesWithoutYear(t *testing.T) {
	now := time.Date(2026, 1, 5, 18, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{"Dec 20 12:00": time.Date(2025, 12, 20, 12, 0, 0, 0, time.UTC), "12:00:00": now.Add(-6 * time.Hour)} {
		if got, err := parseSince(text, now); !got.Equal(want) || err != nil {
			t.Errorf("since %s: %v, %v; want %v", text, got, err, want)
		}
		if got, err := ParseExpiry(text, now); err == nil {
			t.Errorf("expiry %s: %v", text, got)
		}
	}
}

func TestEveryDurationFlagKnowsDays(t *testing.T) {
	found := 0
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() != "duration" {
				return
			}
			found++
			if err := f.Value.Set("1d12h"); err != nil || f.Value.String() != "36h0m0s" {
				t.Errorf("%s --%s: %v, %v; declare it with client.DurationVar", cmd.CommandPath(), f.Name, f.Value, err)
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	if visit(New(&App{}, "test")); found == 0 {
		t.Error("no flag is a duration")
	}
}
