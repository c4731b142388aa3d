package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Schedule says which versions of a medium are to be made by the clock. Its
// text means something to those who carry it out only.
type Schedule struct {
	Medium atoll.MediumID       `json:"medium"`
	Spec   string               `json:"spec"`
	Last   map[string]time.Time `json:"last,omitempty"` // when each rule was followed last
	// NotBefore is when it may be tried again.
	NotBefore time.Time `json:"notBefore,omitzero"`
	Rev       int64     `json:"-"`
}

// SetSchedule records the schedule of a medium, or removes it if spec is empty.
func (c *Catalog) SetSchedule(ctx context.Context, id atoll.MediumID, spec string) error {
	if len(spec) > maxScheduleLen {
		return fmt.Errorf("schedule of %d bytes: want at most %d: %w", len(spec), maxScheduleLen, atoll.ErrTooLarge)
	}
	ctx, done := bound(ctx)
	defer done()
	key := scheduleKey(id)
	err := retryRaces(func() error {
		s := Schedule{Medium: id}
		rev, err := c.readOptional(ctx, key, &s)
		if err != nil || spec == "" && rev == 0 {
			return err
		}
		if spec == "" {
			return c.deleteExactly(ctx, key, rev)
		}
		s.Spec, s.NotBefore = spec, time.Time{}
		_, err = c.putAt(ctx, key, rev, s)
		return err
	})
	return wrapf(err, "set schedule of medium %v", id)
}

// Schedules returns all schedules, in the order of their media's ids.
func (c *Catalog) Schedules(ctx context.Context) ([]Schedule, error) {
	ctx, done := bound(ctx)
	defer done()
	all, err := c.readAll(ctx, Scan{Prefix: schedulePrefix}, func(kv KeyValue) (Schedule, error) {
		s, err := decodeAs[Schedule](kv)
		s.Rev = kv.Mod
		return s, err
	})
	return all, wrapf(err, "list schedules")
}

// NoteSchedule records when rules of a schedule, as it was read at s.Rev, were
// followed, and when to try again. ErrConflict when it was changed since.
func (c *Catalog) NoteSchedule(ctx context.Context, s Schedule, followed map[string]time.Time, notBefore time.Time) (Schedule, error) {
	ctx, done := bound(ctx)
	defer done()
	last := maps.Clone(s.Last)
	if last == nil {
		last = map[string]time.Time{}
	}
	maps.Copy(last, followed)
	if extra := len(last) - maxRuleTimes; extra > 0 { // forget rules of earlier specs
		rules := slices.Sorted(maps.Keys(last))
		slices.SortStableFunc(rules, func(a, b string) int { return last[a].Compare(last[b]) })
		for _, rule := range rules {
			if extra > 0 && !strings.Contains(s.Spec, strings.Replace(rule, "-", "=", 1)) {
				delete(last, rule)
				extra--
			}
		}
	}
	s.Last, s.NotBefore = last, notBefore
	res, err := c.putAt(ctx, scheduleKey(s.Medium), s.Rev, s)
	if err != nil {
		return Schedule{}, fmt.Errorf("note schedule of medium %v: %w", s.Medium, err)
	}
	s.Rev = res.Rev
	return s, nil
}
