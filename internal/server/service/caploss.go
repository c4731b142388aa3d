package service

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// capLoss has the remote rules, schedules and buckets whose future locks a lower max-lock would shorten.
func (svc *clusterService) capLoss(ctx context.Context, q *atollv1.SetConfigRequest) (*api.Loss, error) {
	if q.Name != "max-lock" {
		return nil, nil
	}
	now, next := svc.cat.State(), &catalog.State{}
	next.Overrides.MaxLock, _ = settings.ParseMaxLock(q.Value) // A bad value gives no cap, and the call reports it.
	if next.LongestLock() >= now.LongestLock() {
		return nil, nil
	}
	items := shortenedRules(now, next)
	err := svc.cat.EachMedium(ctx, "", func(m catalog.Medium) {
		if lock := min(settings.Of(m).ScheduleLock, now.LongestLock()); lock > next.LongestLock() {
			items = append(items, fmt.Sprintf("the schedule of %q, from %s to %s", m.Name, atoll.FormatDuration(lock), atoll.FormatDuration(next.LongestLock())))
		}
		if m.HasObjectLock() { // Only the bucket's primary knows the length.
			items = append(items, fmt.Sprintf("the default retention of bucket %q, if it has one of over %s", m.Name, atoll.FormatDuration(next.LongestLock())))
		}
	})
	return api.NewLoss("shorten future locks", items, len(items)), err
}

// shortenedRules describes the remote rules that lock for less time under the cap of next than under that of now.
func shortenedRules(now, next *catalog.State) (items []string) {
	longest := next.LongestRuleLock()
	for _, name := range slices.Sorted(maps.Keys(now.RemoteRules)) {
		switch lock := min(now.RemoteRules[name].Lock, now.LongestRuleLock()); {
		case lock <= longest:
		case longest < catalog.MinRuleLock:
			items = append(items, fmt.Sprintf("rule %q, which would stop locking", name))
		default:
			items = append(items, fmt.Sprintf("rule %q, from %s to %s", name, atoll.FormatDuration(lock), atoll.FormatDuration(longest)))
		}
	}
	return items
}
