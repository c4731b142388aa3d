package manage

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// SetSchedule sets or removes a medium's schedule.
func (vs *Versions) SetSchedule(ctx context.Context, r *atollv1.SetScheduleRequest) (*atollv1.SetScheduleResponse, error) {
	text, err := settings.NormalizeSchedule(r.Schedule)
	if err == nil {
		err = vs.checkScheduleOptions(text, r)
	}
	if err != nil {
		return nil, err
	}
	rec, err := naming.Find(ctx, vs.cat, r.Name)
	if err != nil {
		return nil, err
	}
	setOptions := func(s *settings.Settings) {
		if r.Lock != nil || text == "" {
			s.ScheduleLock = r.Lock.AsDuration()
		}
		if r.SkipUnchanged != nil || text == "" {
			s.SkipUnchanged = r.GetSkipUnchanged()
		}
	}
	if r.Lock != nil { // The leader may take the first version immediately.
		if _, err := vs.records.Update(ctx, rec.ID, func(m *catalog.Medium) error { return settings.Change(m, setOptions) }); err != nil {
			return nil, err
		}
	}
	if err := vs.cat.SetSchedule(ctx, rec.ID, text); err != nil {
		return nil, err
	}
	rec, err = vs.records.Update(ctx, rec.ID, func(m *catalog.Medium) error {
		return settings.Change(m, func(s *settings.Settings) {
			s.Schedule = text
			setOptions(s)
		})
	})
	if err != nil {
		return nil, err
	}
	s := settings.Of(rec)
	return &atollv1.SetScheduleResponse{Schedule: text, Lock: ScheduleLock(s), SkipUnchanged: s.SkipUnchanged}, nil
}

func (vs *Versions) checkScheduleOptions(text string, r *atollv1.SetScheduleRequest) error {
	lock := r.Lock.AsDuration()
	switch {
	case text == "" && (lock != 0 || r.GetSkipUnchanged()):
		return fmt.Errorf("locking and skipping need a schedule: %w", atoll.ErrInvalid)
	case lock == 0:
		return nil
	case lock < time.Minute:
		return fmt.Errorf("a schedule's lock of %s: want at least 1m: %w", lock, atoll.ErrInvalid)
	}
	return CheckLockLength(vs.cat, lock)
}

// ScheduleLock returns nil if the schedule locks nothing.
func ScheduleLock(s settings.Settings) *durationpb.Duration {
	if s.ScheduleLock == 0 {
		return nil
	}
	return durationpb.New(s.ScheduleLock)
}
