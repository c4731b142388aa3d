package web

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// A browser loads an asset again only if it comes from another build.
func TestAssetsAreRevalidated(t *testing.T) {
	handler := Handler()
	get := func(path, tag string) *httptest.ResponseRecorder {
		request := httptest.NewRequest(http.MethodGet, path, nil)
		request.Header.Set("If-None-Match", tag)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		return response
	}
	for _, path := range []string{"/", "/web/app.js", "/web/lib/api.js"} {
		first := get(path, `"of another build"`)
		if first.Code != http.StatusOK || first.Body.Len() == 0 {
			t.Errorf("%s: status %d with %d bytes", path, first.Code, first.Body.Len())
		}
		if again := get(path, first.Header().Get("ETag")); again.Code != http.StatusNotModified {
			t.Errorf("%s, unchanged: status %d", path, again.Code)
		}
	}
}
