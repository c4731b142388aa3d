package api

import (
	"context"
	"fmt"
	"net/http"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// ProblemLister is a Backend that can say what is wrong with the cluster without waiting.
type ProblemLister interface {
	// Problems returns healthy, degraded or critical, and why, as far as the caller may know.
	Problems(ctx context.Context) (grade string, list []*atollv1.Problem)
}

// healthz answers "ok" for a healthy cluster, else its grade and its problems. The status is
// 503 when this server cannot serve: a load balancer must not drop all servers because one
// medium is down. With ?strict it is 503 for anything but healthy.
func healthz(b Backend) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := b.Healthy()
		grade, problems := "healthy", []*atollv1.Problem(nil)
		if l, is := b.(ProblemLister); is {
			grade, problems = l.Problems(r.Context())
		}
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
