package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/health"
)

// addWebhook gives some clusters a receiver that often fails. check demands that every alert has ended.
func (w *world) addWebhook() (check func()) {
	if !w.oneIn(3) {
		return func() {}
	}
	const addr = "receiver:80"
	l, err := w.net.Node("receiver").Listen(addr)
	w.must("listen for alerts", err)
	var fired []health.WebhookMessage
	resolved := map[string]bool{}
	receive := func(reply http.ResponseWriter, r *http.Request) {
		var m health.WebhookMessage
		switch {
		case json.NewDecoder(r.Body).Decode(&m) != nil, w.oneIn(4):
			reply.WriteHeader(http.StatusServiceUnavailable)
		case m.Status == "resolved":
			resolved[m.ID] = true
		case m.Status == "firing" && m.Problem.Code != "catalog-no-quorum": // A server that restarts forgets that one.
			fired = append(fired, m)
		}
	}
	go func() { _ = http.Serve(l, http.HandlerFunc(receive)) }()
	w.must("set the webhook", errorOf(call(w, w.api().Cluster.SetConfig, &atollv1.SetConfigRequest{Name: "webhook", Value: "http://" + addr})))
	return func() {
		w.within(w.plan.recovery, "every alert ends", func() error {
			for _, m := range fired {
				if !resolved[m.ID] && !w.stillHasFewHosts(m.Problem) {
					return fmt.Errorf("%q still fires", m.Text)
				}
			}
			return nil
		})
		if len(fired) > 0 {
			w.covered("webhook")
		}
	}
}

// stillHasFewHosts reports whether a problem is the note about too few hosts, and status still lists it. No fault causes that one.
func (w *world) stillHasFewHosts(p catalog.Problem) bool {
	if p.Code != "few-hosts" {
		return false
	}
	status, err := ask(w, w.api().Cluster.GetStatus, &atollv1.GetStatusRequest{})
	return err == nil && slices.ContainsFunc(status.Problems, func(q *atollv1.Problem) bool { return q.Code == p.Code && q.Object == p.Object })
}
