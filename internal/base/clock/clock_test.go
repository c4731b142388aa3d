package clock

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// machine is a leader whose wall clock a test sets.
type machine struct {
	*Clock
	skew   time.Duration
	record Record
}

func withMachine(t *testing.T, test func(*testing.T, *machine)) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{}
		m.restart(0)
		test(t, m)
	})
}

// restart starts the server again after it was off for a while.
func (m *machine) restart(off time.Duration) {
	time.Sleep(off)
	m.Clock = New(func() time.Time { return time.Now().Add(m.skew) })
	m.SetRecord(m.record)
}

// run lets time pass, and keeps the record meanwhile.
func (m *machine) run(d time.Duration) {
	for ; d > 0; d -= time.Minute {
		if next, _, due := m.Read().Record(); due {
			m.record = next
			m.SetRecord(next)
		}
		time.Sleep(time.Minute)
	}
}

// setPeers gives the machine peers whose clocks are wrong by these amounts.
func (m *machine) setPeers(skews ...time.Duration) {
	var origins []Origin
	for _, skew := range skews {
		origin, _ := m.Measure(func() (time.Time, error) { return time.Now().Add(skew), nil })
		origins = append(origins, origin)
	}
	m.SetPeers(origins)
}

// Whatever the clocks do, something that is kept for a week goes after no less than a week, and not much later
// than after a week of running.
func TestAgeSurvivesWrongClocks(t *testing.T) {
	set := func(skew time.Duration) func(*machine) { return func(m *machine) { m.skew = skew } }
	boot := func(skew time.Duration) func(*machine) { return func(m *machine) { m.skew = skew; m.restart(0) } }
	peers := func(skews ...time.Duration) func(*machine) { return func(m *machine) { m.setPeers(skews...) } }
	nothing := func(*machine) {}
	for name, c := range map[string]struct {
		before func(*machine)
		after  []func(*machine) // These come five hours apart.
	}{
		"right":                        {nothing, nil},
		"jumps ahead and stays":        {nothing, []func(*machine){set(100 * day)}},
		"jumps ahead and returns":      {nothing, []func(*machine){set(100 * day), set(0)}},
		"jumps back and returns":       {nothing, []func(*machine){set(-3 * year), set(0)}},
		"boots ahead and stays":        {nothing, []func(*machine){boot(100 * day)}},
		"boots far back, and is set":   {nothing, []func(*machine){boot(-29 * year), set(0)}},
		"dated back":                   {set(-3 * year), []func(*machine){set(0)}},
		"dated back, boots right":      {set(-3 * year), []func(*machine){boot(0)}},
		"dated back, then wrong again": {set(-3 * year), []func(*machine){set(0), set(-year), set(0), set(-9 * year), set(0)}},
		"outvoted":                     {peers(0, 0), []func(*machine){set(100 * day), nothing, set(0)}},
		"one of two is ahead":          {peers(0), []func(*machine){set(100 * day), nothing, set(0)}},
		"a peer is ahead":              {peers(0, 100*day), nil},
		"a peer is behind":             {nothing, []func(*machine){peers(0, -3*year), peers(0, 0)}},
		"one of two dates back":        {func(m *machine) { m.setPeers(0); m.skew = -3 * year }, []func(*machine){set(0)}},
	} {
		t.Run(name, func(t *testing.T) {
			withMachine(t, func(t *testing.T, m *machine) {
				m.run(time.Hour)
				c.before(m)
				m.run(time.Hour + 3*time.Minute)
				dated, begun := m.Now(), time.Now()
				for step := 0; !m.Read().Passed(dated, dated.Add(7*day)); step++ {
					if step%5 == 0 && step/5 < len(c.after) {
						c.after[step/5](m)
						continue
					}
					if m.run(time.Hour); time.Since(begun) > 7*day+2*time.Hour {
						t.Fatalf("not due after %v: %+v", time.Since(begun), m.record)
					}
				}
				if age := time.Since(begun); age < 7*day {
					t.Errorf("due after %v: %+v", age, m.record)
				}
			})
		})
	}
}

func TestNowFollowsTheMajority(t *testing.T) {
	withMachine(t, func(t *testing.T, m *machine) {
		for _, c := range []struct {
			own   time.Duration
			peers []time.Duration
			want  time.Duration
		}{
			{day, nil, day},
			{day, []time.Duration{0}, day},
			{day, []time.Duration{0, 0}, 0},
			{-year, []time.Duration{0, 0, 0, day}, 0},
			{0, []time.Duration{0, day, day}, 0},
			{day, []time.Duration{0, year}, day},
			{time.Second, []time.Duration{0, 0}, time.Second},
		} {
			m.setPeers(c.peers...)
			m.skew = c.own
			if got := time.Until(m.Now()); got != c.want {
				t.Errorf("with a clock off by %v, and peers by %v: Now is off by %v, want %v", c.own, c.peers, got, c.want)
			}
		}
	})
}

func TestUnconfirmed(t *testing.T) {
	withMachine(t, func(t *testing.T, m *machine) {
		want := func(when string, at time.Time, unconfirmed bool, extra int) {
			t.Helper()
			from, to, found := m.Read().Unconfirmed()
			if got := found && !at.Before(from) && !at.After(to); got != unconfirmed || m.Read().ExtraPeriods() != extra {
				t.Errorf("%s: unconfirmed is %v to %v, with %d extra periods", when, from, to, m.Read().ExtraPeriods())
			}
		}
		m.run(9 * time.Minute)
		m.restart(5 * time.Minute)
		want("after a reboot", time.Now().Add(-time.Minute), false, 0)
		m.run(time.Minute)
		saturday := time.Now().Add(day)
		m.restart(2 * day)
		want("after a weekend", saturday, true, 1)
		m.run(time.Hour)
		want("what expires since", time.Now().Add(-time.Minute), false, 1)
		m.run(ConfirmAfter)
		want("a day later", saturday, false, 0)
		m.setPeers(-day)
		m.run(2 * ConfirmAfter)
		want("while two disagree", time.Now().Add(-time.Minute), true, 1)
	})
}

// A machine that is switched off every night keeps a bounded record, and its longest jump.
func TestRecordIsBounded(t *testing.T) {
	withMachine(t, func(t *testing.T, m *machine) {
		m.skew = -3 * year
		m.run(time.Minute)
		m.skew = 0
		for range 3 * maxJumps {
			m.run(time.Minute)
			m.restart(day)
		}
		if len(m.record.Jumps) != maxJumps || m.record.Jumps[0].Length() != 3*year {
			t.Errorf("%d jumps, the first of %v", len(m.record.Jumps), m.record.Jumps[0].Length())
		}
	})
}

func TestMisdated(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	dates := []time.Time{now.Add(-3 * day), now.Add(year), {}, now.Add(-2 * day), now.Add(-year), now.Add(-2*day - time.Minute), now}
	if got := Misdated(dates, now); !slices.Equal(got, []bool{false, true, false, false, true, false, false}) {
		t.Errorf("got %v", got)
	}
}

func TestSinceCountsSuspensions(t *testing.T) {
	for name, c := range map[string]struct{ wall, boot, want time.Duration }{
		"running":                       {0, 0, time.Second},
		"suspended":                     {time.Minute, time.Minute, time.Minute + time.Second},
		"only the wall clock shows it":  {time.Minute, 0, time.Minute + time.Second},
		"suspended, and clock set back": {-time.Hour, time.Minute, time.Minute + time.Second},
		"clock set back":                {-time.Hour, 0, time.Second},
	} {
		withMachine(t, func(t *testing.T, m *machine) {
			var suspended time.Duration
			m.boot = func() time.Duration { return time.Since(m.started) + suspended }
			mark := m.Mark()
			time.Sleep(time.Second)
			m.skew, suspended = c.wall, c.boot
			if got := m.Since(mark); got != c.want {
				t.Errorf("%s: %v, want %v", name, got, c.want)
			}
		})
	}
}

func BenchmarkSince(b *testing.B) {
	c := New(nil)
	for mark := c.Mark(); b.Loop(); {
		c.Since(mark)
	}
}
