package health

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/atollstore/atoll/internal/cluster/auth"
)

// MetricsHandler serves the metrics of g. With private, only administrators and viewers get those that have a
// medium's name as a label.
func MetricsHandler(g prometheus.Gatherer, private bool) http.Handler {
	// Two media can have one name for a moment. The repeated series must not hide all others.
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}
	all := promhttp.HandlerFor(g, opts)
	if !private {
		return all
	}
	public := promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		return slices.DeleteFunc(families, namesMedia), err
	}), opts)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := auth.Caller(r.Context())
		if who.Admin || who.Viewer {
			all.ServeHTTP(w, r)
		} else {
			public.ServeHTTP(w, r)
		}
	})
}

func namesMedia(f *dto.MetricFamily) bool {
	return slices.ContainsFunc(f.Metric, func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() == "name" })
	})
}
