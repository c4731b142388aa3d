package api

import (
	"net/http"
	"strings"
)

// ContinueWithoutBody answers "Expect: 100-continue" in a request without content too, which package http does not.
// botocore takes a final answer in its place for that of the connection's next request as well, and then hangs.
func ContinueWithoutBody(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength == 0 && r.ProtoAtLeast(1, 1) && strings.EqualFold(r.Header.Get("Expect"), "100-continue") {
			w.WriteHeader(http.StatusContinue)
		}
		next.ServeHTTP(w, r)
	})
}
