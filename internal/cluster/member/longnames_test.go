package member

import (
	"testing"
)

const chartName = "atoll-server-0.atoll-peers.atoll-storage-system.svc.cluster.local"

// A cluster is founded, and its certificate is renewed at a start, whatever the machine is called.
func TestHomeWithUnusualNames(t *testing.T) {
	cfg := Config{Data: t.TempDir(), Roles: []string{ControllerRole}, Hostname: "(none)"}
	for _, cfg.Advertise = range []string{"10.0.0.1", chartName} {
		h, err := OpenHome(t.Context(), &cfg)
		if err != nil {
			t.Fatal(err)
		}
		if !h.Identity.Member().Names([]string{cfg.Advertise}) {
			t.Errorf("the certificate lacks %s", cfg.Advertise)
		}
		if err := h.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
