package health

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const (
	codeWebhookFailing = "webhook-failing"
	// failingAfter is how many failures in a row are a problem.
	failingAfter    = 3
	maxWebhookPause = time.Minute
)

// notifier sends alerts to the cluster's webhook. One goroutine uses it.
//
// The leader saves each alert before it sends it, and again afterwards, so its successor may repeat a message but
// loses none. Without a quorum nobody leads, so each server reports that problem itself, from memory.
type notifier struct {
	s       *Monitor
	webhook catalog.Webhook
	url     string
	cluster *alertTracker // cluster is nil until this server, as the leader, has read the record.
	own     alertTracker

	failures int
	failure  error
	retryAt  time.Time
}

func (n *notifier) step(ctx context.Context) error {
	webhook := n.s.cat.State().Overrides.Webhook
	if !webhook.Set.Equal(n.webhook.Set) {
		*n = notifier{s: n.s, webhook: webhook}
		n.own.Tested = true
	}
	defer n.publish()
	if !webhook.Exists() {
		return nil
	}
	if n.url == "" {
		var err error
		if n.url, err = webhook.Address(n.s.opts.Keys); err != nil {
			if n.s.leads() {
				return err
			}
			return nil // A server with only the role node needs no keys.
		}
	}
	n.reportQuorum(ctx)
	if !n.s.leads() {
		n.cluster = nil
		if len(n.own.Alerts) == 0 {
			n.failures = 0
		}
		return nil
	}
	err := n.reportCluster(ctx)
	if err != nil {
		n.cluster = nil
	}
	return err
}

func (n *notifier) reportQuorum(ctx context.Context) {
	var causes []controller.Cause
	if !n.s.HasQuorum() {
		p := n.s.quorumProblem()
		p.Object = n.s.session().Process().Host
		p.Text = p.Object + ": " + p.Text
		causes = append(causes, controller.Cause{Problem: p})
	}
	n.own.observe(causes, time.Now())
	n.own.deliver(func(m WebhookMessage) bool { return n.send(ctx, m) })
}

func (n *notifier) reportCluster(ctx context.Context) error {
	if n.cluster == nil {
		saved, err := n.s.cat.AlertLog(ctx)
		if err != nil {
			return err
		}
		if !saved.Webhook.Equal(n.webhook.Set) {
			saved = catalog.AlertLog{Webhook: n.webhook.Set, Rev: saved.Rev}
		}
		n.cluster = &alertTracker{AlertLog: saved}
	}
	st, h := n.s.Judge()
	n.cluster.observe(controller.Causes(st, h.Problems, nil), time.Now())
	if err := n.save(ctx); err != nil {
		return err
	}
	n.cluster.deliver(func(m WebhookMessage) bool { return n.s.leads() && n.send(ctx, m) })
	return n.save(ctx)
}

func (n *notifier) save(ctx context.Context) error {
	if !n.cluster.unsaved {
		return nil
	}
	err := n.s.cat.SaveAlertLog(ctx, &n.cluster.AlertLog)
	n.cluster.unsaved = err != nil
	if errors.Is(err, atoll.ErrNoSpace) { // A full catalog must not hold up the alert about it.
		return nil
	}
	return err
}

// send reports whether the receiver has accepted a message. It does not try during the pause after a failure.
func (n *notifier) send(ctx context.Context, m WebhookMessage) bool {
	if time.Now().Before(n.retryAt) {
		return false
	}
	m.Cluster, m.Server = n.s.cat.State().Cluster.ID.String(), n.s.session().Process().Host
	n.failure = post(ctx, n.s.opts.Net, n.url, m)
	if n.failure == nil {
		n.failures = 0
		return true
	}
	n.retryAt = time.Now().Add(min(time.Second<<min(n.failures, 10), maxWebhookPause))
	n.failures++
	if n.failures == failingAfter {
		n.s.log.Warn("webhook message not delivered; retrying", "err", n.failure)
	}
	return false
}

// publish has the monitor list a webhook that keeps failing.
func (n *notifier) publish() {
	var found []catalog.Problem
	if n.failures >= failingAfter {
		found = append(found, catalog.Problem{
			Code: codeWebhookFailing, Severity: catalog.SeverityNote,
			Text: n.s.session().Process().Host + " cannot deliver alerts to the webhook: " + n.failure.Error(),
			Fix:  `repair the receiver, or change it with "atoll config set webhook URL"`,
		})
	}
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	n.s.mu.webhook = found
}
