package objstore_test

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Only S3's own answer says that an object is missing.
func TestPlainNotFound(t *testing.T) {
	ctx, p := t.Context(), make([]byte, 1)
	store := open(t, mock(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Path == "/bucket/short" { // This makes the client ask for the size.
			w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
			return
		}
		http.NotFound(w, r)
	}))
	for _, name := range []string{"a", "short"} {
		if _, _, err := store.Get(ctx, name, 5, p); err == nil || errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("get %s: %v", name, err)
		}
	}
	if err := store.Delete(ctx, "a"); err == nil {
		t.Error("the delete passed")
	}
	var requests atomic.Int64
	store = open(t, mock(t, func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 1 {
			http.NotFound(w, r)
			return
		}
		serveDigits(w, r)
	}))
	if _, _, err := store.Get(ctx, "a", 0, p); err != nil {
		t.Errorf("not retried: %v", err)
	}
}
