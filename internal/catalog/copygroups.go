package catalog

import "time"

// CopyGroup identifies copies of several media that are of one instant. Stores keep it with each copy.
type CopyGroup struct {
	// Series is the same in successive groups. It is a rule's name, or the result of ScheduleSeries.
	Series string    `json:"series"`
	ID     string    `json:"id"`
	Time   time.Time `json:"time"` // No version in the group is later than Time.
	// Size counts the media that belong to the group, including any that could not take a version. It
	// is 0 for copies by command, which need not be of all media of their series.
	Size int `json:"size,omitempty"`
}

// ScheduleSeries returns the series of the media whose own schedules have an interval. No rule has such a name.
func ScheduleSeries(interval time.Duration) string { return "every " + interval.String() }
