package quota

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// propAdminLimits holds, for each kind of limit that the volume's owner has changed, the
// limit that an administrator had set; a rate of 0 means none. A limit without an entry
// is an administrator's.
const propAdminLimits = settings.AdminLimits

// storedLimit is a limit in propAdminLimits, under its kind's name.
type storedLimit struct {
	Rate   int64 `json:"rate"`
	Burst  int64 `json:"burst,omitempty"`
	Length int64 `json:"length,omitempty"` // Length is in seconds.
}

// ChangeOwnerLimits applies an owner's request to a record. It returns ErrDenied if a
// limit would allow more than the administrator's.
func ChangeOwnerLimits(m *catalog.Medium, change *atollv1.Limits) error {
	old, admin := settings.Of(*m).Limits, adminLimits(*m)
	limits, err := ChangeLimits(old, change)
	if err != nil {
		return err
	}
	for k, l := range limits {
		if l == old[k] {
			continue
		}
		kind := qos.Kind(k).String()
		bound, ok := admin[kind]
		if !ok {
			bound = storedLimit{old[k].Rate, old[k].Burst, int64(old[k].Length / time.Second)}
			admin[kind] = bound
		}
		if !bound.covers(l) {
			return fmt.Errorf("an administrator limited %s to %d per second; the owner may only lower that: %w", kind, bound.Rate, atoll.ErrDenied)
		}
	}
	if err := storeAdminLimits(m, admin); err != nil {
		return err
	}
	return settings.Change(m, func(s *settings.Settings) { s.Limits = limits })
}

// covers reports whether l allows no more than the bound does.
func (bound storedLimit) covers(l qos.Limit) bool {
	switch {
	case bound.Rate == 0:
		return true
	case l.Rate == 0 || l.Rate > bound.Rate:
		return false
	case l.Burst <= bound.Rate:
		return true
	}
	return l.Burst <= bound.Burst && max(int64(l.Length/time.Second), 1) <= max(bound.Length, 1)
}

// MarkAdminLimits records that an administrator set the limits that change names.
func MarkAdminLimits(m *catalog.Medium, change *atollv1.Limits) error {
	if change == nil {
		return nil
	}
	admin := adminLimits(*m)
	for k, l := range limitFields(change) {
		if *l != nil {
			delete(admin, qos.Kind(k).String())
		}
	}
	return storeAdminLimits(m, admin)
}

// adminLimits reads propAdminLimits. If that is unreadable, all limits are an administrator's.
func adminLimits(m catalog.Medium) map[string]storedLimit {
	var admin map[string]storedLimit
	if json.Unmarshal([]byte(propAdminLimits.Of(m)), &admin) != nil || admin == nil {
		return map[string]storedLimit{}
	}
	return admin
}

func storeAdminLimits(m *catalog.Medium, admin map[string]storedLimit) error {
	if len(admin) == 0 {
		propAdminLimits.Set(m, "")
		return nil
	}
	text, err := json.Marshal(admin)
	propAdminLimits.Set(m, string(text))
	return err
}
