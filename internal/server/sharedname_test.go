package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/tiertest"
)

func TestSharedNameIsValidated(t *testing.T) {
	for name, valid := range map[string]bool{
		"storage.example.com": true, "192.0.2.10": true, "2001:db8::1": true,
		"storage:7400": false, "https://storage": false, "*.example.com": false, "0.0.0.0": false, "a..b": false, strings.Repeat("a", 65): false,
	} {
		if err := (&Config{SharedNames: []string{name}}).checkSharedNames(); (err == nil) != valid {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// A member without the CA's key gets the name by a renewal, prints it, and announces its stop.
func TestSharedNameOnExistingCluster(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, first)
	cfg := testConfig(t, testDir(t), "--roles", "gateway", "--nbd", clienttest.FreePort(t), "--join", first.cfg.Listen, "--token", token(t, first, 0))
	mustStop(t, start(t, cfg, Options{}))
	cfg.SharedNames = []string{"storage.example.com", "192.0.2.10"}
	s := start(t, cfg, Options{})
	defer mustStop(t, s)
	eventually(t, "the server is ready", func() bool { code, _ := healthzOf(t, s, ""); return code == 200 })
	if !s.home.Identity.Member().Names(cfg.SharedNames) {
		t.Error("the certificate lacks the shared names")
	}

	for kind, want := range map[string]string{"volume": "nbd://" + s.NBDAddr() + "/my-volume", "fs": "http://" + s.APIAddr() + "/fs/my-fs/"} {
		request := &atollv1.CreateVolumeRequest{Name: "my-" + kind, Kind: kind}
		if kind == "volume" {
			request.SizeBytes = 1 << 20
		}
		v, err := clienttest.API(t, s).Volumes.CreateVolume(t.Context(), request)
		clienttest.NoError(t, err)
		if want = strings.Replace(want, "127.0.0.1", "storage.example.com", 1); v.SharedUrl != want || slices.Contains(v.Urls, want) {
			t.Errorf("the shared URL is %q, want %q; the others are %v", v.SharedUrl, want, v.Urls)
		}
	}
	mustStop(t, s)
	if err := s.control.Healthy(); err == nil || !strings.Contains(err.Error(), "stopping") {
		t.Errorf("health after Stop: %v", err)
	}
}
