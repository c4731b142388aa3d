package quota

import (
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// limitFields ties the kinds of limit to the API's message.
func limitFields(m *atollv1.Limits) [qos.Kinds]**atollv1.Limit {
	return [qos.Kinds]**atollv1.Limit{
		qos.IOPSTotal: &m.Iops, qos.IOPSRead: &m.ReadIops, qos.IOPSWrite: &m.WriteIops,
		qos.BPSTotal: &m.Bytes, qos.BPSRead: &m.ReadBytes, qos.BPSWrite: &m.WriteBytes,
	}
}

// LimitsMessage converts limits to the API's message. It returns nil if there are none.
func LimitsMessage(l qos.Limits) *atollv1.Limits {
	if l == (qos.Limits{}) {
		return nil
	}
	out := &atollv1.Limits{}
	for k, f := range limitFields(out) {
		if x := l[k]; x != (qos.Limit{}) {
			*f = &atollv1.Limit{Rate: x.Rate, Burst: x.Burst, BurstSeconds: int64(x.Length / time.Second)}
		}
	}
	return out
}

// ChangeLimits applies a request to limits. An absent limit is unchanged, and a rate of 0
// removes a limit.
func ChangeLimits(l qos.Limits, r *atollv1.Limits) (qos.Limits, error) {
	if r == nil {
		return l, nil
	}
	const maxBurstSeconds = int64(24 * time.Hour / time.Second)
	for k, f := range limitFields(r) {
		if x := *f; x != nil {
			l[k] = qos.Limit{}
			if x.Rate != 0 || x.Burst != 0 {
				l[k] = qos.Limit{Rate: x.Rate, Burst: x.Burst, Length: time.Duration(min(x.BurstSeconds, maxBurstSeconds)) * time.Second}
			}
		}
	}
	return l, l.Check()
}

// ApplyLimits makes an open volume keep to the limits in its record.
func (a *Account) ApplyLimits(rec catalog.Medium) {
	if err := a.throttle.Set(settings.Of(rec).Limits); err != nil {
		a.service.opts.Log.Warn("cannot parse a volume's rate limits", "medium", rec.ID, "err", err)
	}
}
