package api

import (
	"net/http"
	"slices"
)

// admitOrigins lets the scripts of other sites call a handler that identifies its callers (CORS). They must send a
// credential themselves: no reply allows what the browser adds by itself, and the console's session does not count.
func admitOrigins(origins []string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		origin, head := r.Header.Get("Origin"), w.Header()
		head.Add("Vary", "Origin")
		own := r.Header.Get("Sec-Fetch-Site") == "same-origin" || origin == "http://"+r.Host || origin == "https://"+r.Host
		allowed := slices.Contains(origins, origin) || slices.Contains(origins, "*")
		if origin == "" || own || !allowed {
			next.ServeHTTP(w, r)
			return
		}
		head.Set("Access-Control-Allow-Origin", origin)
		if method := r.Header.Get("Access-Control-Request-Method"); r.Method == http.MethodOptions && method != "" {
			head.Set("Access-Control-Allow-Methods", method)
			head.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
			head.Set("Access-Control-Max-Age", "600")
			w.WriteHeader(http.StatusNoContent)
			return
		}
		head.Set("Access-Control-Expose-Headers", "*")
		r = r.Clone(r.Context())
		r.Header.Del("Cookie")
		if r.Method != http.MethodPost { // A form can send a POST without a preflight.
			r.Header.Del("Origin")
			r.Header.Del("Sec-Fetch-Site")
		}
		next.ServeHTTP(w, r)
	})
}
