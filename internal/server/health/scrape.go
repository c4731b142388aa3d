package health

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// MetricsHandler serves the metrics of g. Only administrators, viewers and the clients that p trusts get those that have
// a medium's name as a label.
func MetricsHandler(g prometheus.Gatherer, p listen.Policy) http.Handler {
	// Two media can have one name for a moment. The repeated series must not hide all others.
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}
	all := promhttp.HandlerFor(g, opts)
	public := promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		return slices.DeleteFunc(families, namesMedia), err
	}), opts)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := auth.Caller(r.Context())
		distrust := p.CheckTrust(r.Context())
		if who.Admin || who.Viewer || distrust == nil {
			all.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Atoll-Omitted", "the metrics that name media are for viewers and administrators: "+distrust.Error())
		public.ServeHTTP(w, r)
	})
}

func namesMedia(f *dto.MetricFamily) bool {
	return slices.ContainsFunc(f.Metric, func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() == "name" })
	})
}
