package api

import (
	"fmt"
	"net/http"
)

// healthz answers "ok" for a healthy cluster, else its grade and its problems. The status is
// 503 when this server cannot serve: a load balancer must not drop all servers because one
// medium is down. With ?strict it is 503 for anything but healthy.
func healthz(healthy func() error, monitor Monitor) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := healthy()
		grade, problems := monitor.Problems(r.Context())
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		if err != nil || grade != "healthy" && r.URL.Query().Has("strict") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		switch {
		case grade != "healthy":
			fmt.Fprintln(w, grade)
		case err != nil:
			fmt.Fprintln(w, err)
		default:
			fmt.Fprintln(w, "ok")
		}
		for _, p := range problems {
			if p.Severity != "note" {
				fmt.Fprintf(w, "%s: %s\n  fix: %s\n", p.Code, p.Text, p.Fix)
			}
		}
		if err != nil && grade != "healthy" {
			fmt.Fprintf(w, "not-serving: %v\n  fix: use another server\n", err)
		}
	}
}
