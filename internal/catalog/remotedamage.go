package catalog

import (
	"cmp"
	"time"
)

// By default a scrub reads all data of a store in about a year, since downloads cost money.
const (
	defaultScrubInterval = 7 * 24 * time.Hour
	defaultScrubPercent  = 2
)

// RemoteScrub is the schedule and the state of a store's periodic verification.
type RemoteScrub struct {
	Off bool `json:"off,omitempty"`
	// Interval is zero while the defaults apply. Percent is the share of the data that each scrub reads.
	Interval time.Duration `json:"interval,omitempty"`
	Percent  int           `json:"percent,omitempty"`

	// Started is when the last scrub began, and Next is the percentile at which the next one reads on.
	Started time.Time `json:"started,omitzero"`
	Next    int       `json:"next,omitempty"`
	// Ended and Error describe the last verification of the whole store, scheduled or not.
	Ended time.Time `json:"ended,omitzero"`
	Error string    `json:"error,omitempty"`
}

// ScrubSchedule returns the settings in effect. A read-only remote is not scrubbed by default.
func (r Remote) ScrubSchedule() (interval time.Duration, percent int, on bool) {
	on = r.IsStore() && !r.Scrub.Off
	if r.Scrub.Interval == 0 {
		return defaultScrubInterval, defaultScrubPercent, on && !r.ReadOnly
	}
	return r.Scrub.Interval, r.Scrub.Percent, on
}

// ScrubDue reports whether a scrub should start. A start that a wrong clock has dated far ahead does not count.
func (r Remote) ScrubDue(now time.Time) bool {
	interval, _, on := r.ScrubSchedule()
	return on && now.Sub(cmp.Or(r.Scrub.Started, r.Created)).Abs() >= interval
}

// ScrubSample is the share of a store's data that a scrub reads, in percentiles.
type ScrubSample struct {
	From    int `json:"from"`
	Percent int `json:"percent"`
}

// CopyDamage is what is known of damage to a medium's copies in a store.
type CopyDamage struct {
	Copies int  `json:"copies,omitempty"` // Copies counts the damaged copies.
	Newest bool `json:"newest,omitempty"` // The newest copy is among them.
	// Unnoted says that the store, being full, has no note of some damage. Any copy may share it, so
	// those that have not been read since count as damaged.
	Unnoted bool `json:"unnoted,omitempty"`
}

// RestoreLoss says what a medium lacks that was restored from a damaged copy.
type RestoreLoss struct {
	Bytes int64 `json:"bytes"`
	// Ranges holds offsets and lengths in the medium's volume, and Files the paths with data there.
	Ranges [][2]int64 `json:"ranges"`
	Files  []string   `json:"files,omitempty"`
	// MoreRanges and MoreFiles say that the lists may be incomplete.
	MoreRanges bool `json:"moreRanges,omitempty"`
	MoreFiles  bool `json:"moreFiles,omitempty"`
	// Index says that the index of a file system or database has holes.
	Index bool `json:"index,omitempty"`
}
