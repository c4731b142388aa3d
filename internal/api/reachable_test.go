package api

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/failover"
)

// An address that a server tells is used only if it means the same from here.
func TestReachable(t *testing.T) {
	here, far := failover.Address{Socket: "/run/api"}, failover.Address{URL: "https://10.1.2.3:7400"}
	loop := failover.Address{URL: "http://127.0.0.1:7400"}
	for _, x := range []struct {
		origin    failover.Address
		uri, want string
	}{
		{here, "nbd+unix:///disk?socket=/run/x", "nbd+unix:///disk?socket=/run/x"},
		{far, "nbd+unix:///disk?socket=/run/x", ""},
		{here, "nbd://127.0.0.1/disk", "nbd://127.0.0.1/disk"},
		{loop, "nbd://localhost:7/disk", "nbd://localhost:7/disk"},
		{far, "nbd://127.0.0.1/disk", ""}, {far, "nbd://localhost/disk", ""}, {far, "nbd://[::1]:9/disk", ""},
		{far, "nbds://0.0.0.0:9/disk", "nbds://10.1.2.3:9/disk"}, {far, "nbd://[::]/disk", "nbd://10.1.2.3/disk"},
		{here, "nbd://0.0.0.0:9/disk", "nbd://0.0.0.0:9/disk"},
		{far, "nbd://storage1/disk", "nbd://storage1/disk"}, {here, "nbd://storage1:5/disk", "nbd://storage1:5/disk"},
	} {
		if got := strings.Join(reachable(x.origin, []string{x.uri}), " "); got != x.want {
			t.Errorf("%s from %v: %q, want %q", x.uri, x.origin, got, x.want)
		}
	}
}
