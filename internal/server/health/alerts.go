package health

import (
	"crypto/rand"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const (
	// alertAfter is how long a problem must be listed to become an alert.
	alertAfter = 3 * time.Second
	// resolveAfter is how long it must be absent to end. A new leader finds its predecessor's problems sooner.
	resolveAfter = 15 * time.Second

	codeServerDown = "server-down"
)

type problemKey struct{ code, object string }

func keyOf(p catalog.Problem) problemKey { return problemKey{p.Code, p.Object} }

// alertTracker turns successive lists of causes into alerts, and those into messages. It does no I/O.
type alertTracker struct {
	catalog.AlertLog
	unsaved bool
	// These maps say since when a problem without an alert has been listed, and one with an alert has not.
	listedSince, absentSince map[problemKey]time.Time
}

// observe begins an alert for each cause and each critical consequence, and ends those whose problem is gone.
func (t *alertTracker) observe(causes []controller.Cause, now time.Time) {
	var alerting []catalog.Problem
	listed := map[problemKey]bool{}
	for _, c := range causes {
		for i, p := range append([]catalog.Problem{c.Problem}, c.Consequences...) {
			p = p.Shortened()
			listed[keyOf(p)] = true
			if p.Code != codeWebhookFailing && (i == 0 || p.Severity == catalog.SeverityCritical) {
				alerting = append(alerting, p)
			}
		}
	}
	t.begin(alerting, now)
	t.end(listed, now)
}

func (t *alertTracker) begin(problems []catalog.Problem, now time.Time) {
	waiting := map[problemKey]time.Time{}
	for _, p := range problems {
		i := slices.IndexFunc(t.Alerts, func(a catalog.Alert) bool { return a.Ended.IsZero() && keyOf(a.Problem) == keyOf(p) })
		if i >= 0 && rank(p) <= rank(t.Alerts[i].Problem) {
			continue
		}
		since := sinceOr(t.listedSince, p, now)
		lasts := now.Sub(since) >= alertAfter
		switch {
		case lasts && i >= 0: // The problem has become worse.
			t.Alerts[i].Problem, t.Alerts[i].Announced, t.unsaved = p, false, true
		case lasts && t.freeSlot():
			t.Alerts, t.unsaved = append(t.Alerts, catalog.Alert{ID: rand.Text(), Problem: p, Began: since.UTC()}), true
		default:
			waiting[keyOf(p)] = since
		}
	}
	t.listedSince = waiting
}

func (t *alertTracker) end(listed map[problemKey]bool, now time.Time) {
	absent := map[problemKey]time.Time{}
	serverLost := false // A server that went down after a problem began may have been the one that reported it.
	for i, a := range slices.Backward(t.Alerts) {
		ofServer := a.Problem.Code == codeServerDown
		switch {
		case !a.Ended.IsZero():
		case listed[keyOf(a.Problem)]:
			serverLost = serverLost || ofServer
		case serverLost && !ofServer:
		default:
			since := sinceOr(t.absentSince, a.Problem, now)
			absent[keyOf(a.Problem)] = since
			if now.Sub(since) >= resolveAfter {
				t.Alerts[i].Ended, t.unsaved = since.UTC(), true
			}
		}
	}
	t.absentSince = absent
}

func sinceOr(times map[problemKey]time.Time, p catalog.Problem, now time.Time) time.Time {
	since, known := times[keyOf(p)]
	if !known {
		return now
	}
	return since
}

func rank(p catalog.Problem) int {
	return slices.Index([]catalog.Severity{catalog.SeverityNote, catalog.SeverityDegraded, catalog.SeverityCritical}, p.Severity)
}

// freeSlot reports whether another alert fits. To that end it drops the oldest that has ended without being announced.
func (t *alertTracker) freeSlot() bool {
	if len(t.Alerts) < catalog.MaxAlerts {
		return true
	}
	i := slices.IndexFunc(t.Alerts, func(a catalog.Alert) bool { return !a.Announced && !a.Ended.IsZero() })
	if i >= 0 {
		t.Alerts = slices.Delete(t.Alerts, i, i+1)
	}
	return i >= 0
}

// deliver passes the oldest message that is due, if any, to send. Unless send returns true, the message stays due.
func (t *alertTracker) deliver(send func(WebhookMessage) bool) {
	i := slices.IndexFunc(t.Alerts, func(a catalog.Alert) bool { return !a.Announced || !a.Ended.IsZero() })
	switch {
	case !t.Tested:
		if send(WebhookMessage{Status: StatusTest}) {
			t.Tested, t.unsaved = true, true
		}
	case i < 0 || !send(messageOf(t.Alerts[i])):
	case t.Alerts[i].Announced:
		t.Alerts, t.unsaved = slices.Delete(t.Alerts, i, i+1), true
	default:
		t.Alerts[i].Announced, t.unsaved = true, true
	}
}
