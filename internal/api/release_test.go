package api

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// A client asks a server of 0.5.0 once and a current one never. An older one gets no second call until it is upgraded.
func TestServerBeforeLastReleaseIsRefused(t *testing.T) {
	_, current := NewHandlers(withFake(&fakeBackend{}, Options{}))
	var release atomic.Value
	var calls, checks atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isCheck := r.URL.Path == rpcs.VolumeServiceSetSettingsProcedure
		if isCheck {
			checks.Add(1)
		} else {
			calls.Add(1)
		}
		switch {
		case isCheck && release.Load() == "0.4.0":
			http.NotFound(w, r)
		case isCheck || release.Load() == "current":
			current.ServeHTTP(w, r)
		default:
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, "{}")
		}
	}))
	defer server.Close()
	c, err := NewClient(server.URL, Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, step := range []struct {
		release       string
		want          error
		calls, checks int32
	}{{"current", nil, 2, 0}, {"0.4.0", atoll.ErrVersion, 1, 2}, {"0.5.0", nil, 2, 1}} {
		release.Store(step.release)
		for range 2 {
			_, err := c.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: "x"})
			if !errors.Is(err, step.want) || err != nil && !strings.Contains(Hint(err), "stop all servers") {
				t.Errorf("%s: %v (%s)", step.release, err, Hint(err))
			}
		}
		if called, checked := calls.Swap(0), checks.Swap(0); called != step.calls || checked != step.checks {
			t.Errorf("%s: %d calls and %d checks, want %d and %d", step.release, called, checked, step.calls, step.checks)
		}
	}
}
