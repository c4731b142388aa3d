package files

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// Only the failure of a primary that was replaced is discarded, and it leaves no trace in the response.
func TestServeUnlessReplaced(t *testing.T) {
	for _, c := range []struct {
		status              int
		replaced, discarded bool
	}{{503, true, true}, {503, false, false}, {404, true, false}} {
		w := httptest.NewRecorder()
		serve := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "text", c.status) }
		err := serveUnlessReplaced(w, nil, serve, func() bool { return c.replaced })
		untouched := w.Code != c.status && w.Body.Len() == 0 && len(w.Header()) == 0
		if (err != nil) != c.discarded || untouched != c.discarded {
			t.Errorf("%+v: %v, status %d, %v, %q", c, err, w.Code, w.Header(), w.Body)
		}
	}
}
