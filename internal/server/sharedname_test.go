package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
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

func TestS3DomainIsValidated(t *testing.T) {
	for domains, valid := range map[string]bool{
		"s3.example.com": true, "a,b,c,d,e,f,g,h": true, "a,b,c,d,e,f,g,h,i": false,
		"s3:9000": false, "*.example.com": false, ".example.com": false, "é.example.com": false, strings.Repeat("a", 65): false,
	} {
		if err := (&Config{S3Domains: strings.Split(domains, ",")}).checkSharedNames(); (err == nil) != valid {
			t.Errorf("%q: %v", domains, err)
		}
	}
}

func TestS3HostFitsACertificate(t *testing.T) {
	for addr, valid := range map[string]bool{
		"none": true, ":9000": true, "[::]:9000": true, "s3.example.com.:9000": true, "[fe80::1%eth0]:9000": false, strings.Repeat("a", 65) + ":9000": false,
	} {
		if err := (&Config{S3: addr}).checkSharedNames(); (err == nil) != valid {
			t.Errorf("%q: %v", addr, err)
		}
	}
}

// longName has the 253 characters that a DNS name may have.
func longName(letter string) string {
	return strings.Repeat(strings.Repeat(letter, 60)+".", 4) + "localhost"
}

func TestHostSettingsFitACertificate(t *testing.T) {
	for key, port := range map[string]string{
		"advertise": "", "client-advertise": "", "redis-advertise": "", "shared-name": "", "s3-domain": "", "listen": ":7400", "nbd": ":10809", "redis": ":6380", "s3": ":9000",
	} {
		if _, err := load(t, nil, "--"+key, longName("a")+port); err != nil {
			t.Errorf("%s: %v", key, err)
		}
		for host, reason := range map[string]string{"a" + longName("a"): "253 characters", strings.Repeat("a", 64) + ".localhost": "63 characters", "(none)": "'('"} {
			_, err := load(t, nil, "--"+key, host+port)
			if err == nil || !strings.HasPrefix(err.Error(), "setting "+key+" = ") || !strings.Contains(err.Error(), reason) {
				t.Errorf("%s = %s: got %v, want the setting and %q", key, host, err, reason)
			}
		}
	}
}

// A server with the longest names joins, gets more of them by a renewal, and attaches volumes for such a host.
func TestLongHostNames(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLongHostNames)
}

func testLongHostNames(t *testing.T) {
	first := start(t, testConfig(t, testDir(t), "--host", longName("a"), "--shared-name", longName("s")), Options{})
	cfg := testConfig(t, testDir(t), clienttest.GatewayFlags(t, first, "--host", longName("b"), "--client-advertise", longName("b"))...)
	mustStop(t, start(t, cfg, Options{}))
	cfg.S3Domains = []string{longName("c")[10:]}
	second := start(t, cfg, Options{})
	eventually(t, "the certificate has the names", func() bool {
		return second.home.Identity.Member().Names([]string{longName("b"), "photos." + cfg.S3Domains[0]})
	})
	create(t, second, "disk", "")
	volumes := client(t, second).Volumes
	succeeds(t)(volumes.AttachVolume(t.Context(), &atollv1.AttachVolumeRequest{Name: "disk", Id: atoll.UUID{1}.String(), Host: longName("b")}))
	succeeds(t)(volumes.WatchFreeze(t.Context(), &atollv1.WatchFreezeRequest{Name: "disk", Host: longName("b"), Id: "earlier"}))
}

// Clients that trust the cluster's CA can use every address of S3, also at a server without the CA's key.
func TestCertificateHasTheNamesOfS3(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	flags := []string{"--s3", "127.0.0.2:0", "--s3-domain", "s3.example.com"}
	first := start(t, testConfig(t, testDir(t), flags...), Options{})
	defer mustStop(t, first)
	second := start(t, testConfig(t, testDir(t), append(flags, "--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0))...), Options{})
	defer mustStop(t, second)
	for _, s := range []*Server{first, second} {
		eventually(t, "the certificate has the names", func() bool {
			return s.home.Identity.Member().Names([]string{"127.0.0.2", "s3.example.com", "photos.s3.example.com"})
		})
	}
}

// A member without the CA's key gets the name by a renewal, prints it, and announces its stop.
func TestSharedNameOnExistingCluster(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testSharedNameOnExistingCluster)
}

func testSharedNameOnExistingCluster(t *testing.T) {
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
	if err := s.healthy(); err == nil || !strings.Contains(err.Error(), "stopping") {
		t.Errorf("health after Stop: %v", err)
	}
}
