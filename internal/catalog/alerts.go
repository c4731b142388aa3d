package catalog

import (
	"context"
	"fmt"
	"time"
)

// From format level 7 on, the leader keeps the webhook's progress under /atoll/1/alerts:
//
//	webhook       the time at which that webhook was set; another webhook starts over
//	tested        the receiver has accepted the test message
//	alerts        at most 100, the oldest first, each until the receiver has accepted its end
//	  id          the same in all messages about it
//	  problem     its code, severity, object, text and fix
//	  began       times; ended is absent while the problem lasts
//	  ended
//	  announced   the receiver has accepted its beginning
const keyAlerts = root + "alerts"

// MaxAlerts is how many alerts an AlertLog holds.
const MaxAlerts = 100

// Alert is one occurrence of a problem.
type Alert struct {
	ID        string    `json:"id"`
	Problem   Problem   `json:"problem"`
	Began     time.Time `json:"began"`
	Ended     time.Time `json:"ended,omitzero"`
	Announced bool      `json:"announced,omitempty"`
}

// AlertLog has what a webhook has yet to be sent, so that the next leader can continue.
type AlertLog struct {
	Webhook time.Time `json:"webhook"`
	Tested  bool      `json:"tested,omitempty"`
	Alerts  []Alert   `json:"alerts,omitempty"`
	Rev     int64     `json:"-"`
}

// AlertLog returns the record, which is empty if there is none.
func (c *EventLog) AlertLog(ctx context.Context) (l AlertLog, err error) {
	l.Rev, err = c.readOptional(ctx, keyAlerts, &l)
	if err != nil {
		return AlertLog{}, fmt.Errorf("read the webhook's alerts: %w", err)
	}
	return l, nil
}

// SaveAlertLog replaces the record and updates l.Rev. It returns ErrConflict if the record has changed since l.Rev.
func (c *EventLog) SaveAlertLog(ctx context.Context, l *AlertLog) error {
	ctx, done := bound(ctx)
	defer done()
	res, err := c.putAt(ctx, keyAlerts, l.Rev, l)
	if err != nil {
		return fmt.Errorf("save the webhook's alerts: %w", err)
	}
	l.Rev = res.Rev
	return nil
}
