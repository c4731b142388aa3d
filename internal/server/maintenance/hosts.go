package maintenance

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// expireHosts ends the maintenance of hosts whose time is over.
func (w *Worker) expireHosts(ctx context.Context, now time.Time) error {
	known := w.cat.State().Maintenance
	for host := range known {
		if !known.Over(host, now) {
			continue
		}
		ended := false
		err := w.cat.ChangeMaintenance(ctx, func(m catalog.Maintenance) error {
			ended = m.Over(host, now)
			if ended {
				delete(m, host)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if ended {
			w.note(ctx, catalog.Event{Kind: "server", Text: "maintenance ended: its time is over", Object: host})
		}
	}
	return nil
}
