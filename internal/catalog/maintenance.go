package catalog

import (
	"context"
	"maps"
	"slices"
	"time"
)

const keyMaintenance = statePrefix + "maintenance"

// MaxMaintenance is the longest time for which a host can be put in maintenance.
const MaxMaintenance = 24 * time.Hour

// Maintenance says until when each host is in maintenance. A host is so while it has an entry; servers
// delete those that are over. All hosts share one record, so that two of them cannot each count on the
// other to stay.
type Maintenance map[string]time.Time

// Has reports whether a host is in maintenance.
func (m Maintenance) Has(host string) bool {
	_, is := m[host]
	return is
}

// Hosts returns the hosts in ascending order.
func (m Maintenance) Hosts() []string { return slices.Sorted(maps.Keys(m)) }

// Over reports whether a host has an entry that has ended, or that a clock far ahead has set.
func (m Maintenance) Over(host string, now time.Time) bool {
	return m.Has(host) && (!now.Before(m[host]) || m[host].Sub(now) > MaxMaintenance+time.Hour)
}

// ChangeMaintenance calls change with the current record, perhaps several times, and stores the result
// unless change fails.
func (c *NodeRecords) ChangeMaintenance(ctx context.Context, change func(Maintenance) error) error {
	_, err := c.changeRecord(ctx, keyMaintenance, nil, func(m *Maintenance, _ bool) (bool, error) {
		old := *m
		*m = Maintenance{}
		maps.Copy(*m, old)
		err := change(*m)
		return !maps.Equal(*m, old), err
	})
	return err
}
