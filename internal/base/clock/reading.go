package clock

import "time"

// ConfirmAfter is how long a clock must run on after a jump before the jump counts as right.
const ConfirmAfter = 24 * time.Hour

// Reading is the time of one moment, with the evidence that it may be wrong. The zero value has no such evidence.
type Reading struct {
	Now time.Time // Now is as from Clock.Now.

	lag      time.Duration // The slowest clock is so far behind Now.
	disputed bool          // No majority of the clocks agrees.
	recorded time.Time
	jumps    []Jump        // They include one that is not recorded yet.
	jumped   time.Duration // This is the size of that one, and negative for a jump back.
}

func (r Reading) slowest() time.Time { return r.Now.Round(0).Add(-r.lag) }

// Deadline returns from when something may be deleted that was dated at one time and is to be kept until another.
// It is later than until by the jumps since that date, and by the lag of the slowest clock.
func (r Reading) Deadline(dated, until time.Time) time.Time {
	for _, j := range r.jumps {
		// The last minutes before a stop are not recorded, so a jump may have begun a little later.
		if dated.Sub(j.From) <= MinJump {
			dated, until = dated.Add(j.Length()), until.Add(j.Length())
		}
	}
	return until.Add(r.lag)
}

// Passed reports whether Deadline has come.
func (r Reading) Passed(dated, until time.Time) bool { return !r.Now.Before(r.Deadline(dated, until)) }

// Postponed is Deadline for a lock, which must not end early on any evidence. It leaves out the lag, which passes: use
// Reached for that. It also counts the rest of a jump that the date lies in, as after a restore of an older record.
func (r Reading) Postponed(dated, until time.Time) time.Time {
	for _, j := range r.jumps {
		if unseen := min(j.To.Sub(dated), j.Length()); unseen > 0 {
			dated, until = dated.Add(unseen), until.Add(unseen)
		}
	}
	return until
}

// Reached reports whether the slowest clock has reached a time.
func (r Reading) Reached(t time.Time) bool { return !r.slowest().Before(t) }

// Unconfirmed returns the times that may not have come yet, although Now is later: those that a jump has skipped
// in the last ConfirmAfter, and those beyond the slowest clock if no majority agrees. It is for what has an
// expiry but no date. Such a thing is hidden when it expires, and deleted once its time is confirmed.
func (r Reading) Unconfirmed() (from, to time.Time, found bool) {
	add := func(j Jump) {
		if !found || j.From.Before(from) {
			from = j.From
		}
		if !found || j.To.After(to) {
			to = j.To
		}
		found = true
	}
	for _, j := range r.jumps {
		if since := r.slowest().Sub(j.To); since > -MinJump && since < ConfirmAfter {
			add(j)
		}
	}
	if r.disputed && r.lag > 0 {
		add(Jump{r.slowest(), r.Now})
	}
	return from, to, found
}

// ExtraPeriods returns how many periods a retention by count keeps beyond its setting. A jump begins a new period
// of every length, which must displace no other while it is unconfirmed.
func (r Reading) ExtraPeriods() int {
	if from, to, found := r.Unconfirmed(); found && to.Sub(from) > MinJump {
		return 1
	}
	return 0
}

// Record returns what the cluster should record now, and whether that is due. If the cluster's time has jumped since the
// last record, it also returns by how much.
func (r Reading) Record() (next Record, jumped time.Duration, due bool) {
	next = Record{Time: r.slowest().UTC(), Jumps: r.jumps}
	return next, r.jumped, r.jumped != 0 || next.Time.Sub(r.recorded).Abs() >= RecordEvery
}

// Misdated reports for the dates of successive versions, the oldest first, which of them cannot be right: those in the
// future, and those before an earlier version's. Such a version must displace no other. Zero dates are left alone.
func Misdated(dates []time.Time, now time.Time) []bool {
	wrong := make([]bool, len(dates))
	var latest time.Time
	for i, d := range dates {
		wrong[i] = !d.IsZero() && (d.Sub(now) > MinJump || latest.Sub(d) > MinJump)
		if !wrong[i] && d.After(latest) {
			latest = d
		}
	}
	return wrong
}
