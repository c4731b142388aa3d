package kubernetes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A chart cannot refer to files outside its directory, so it has a copy of the alerts.
func TestChartHasTheAlerts(t *testing.T) {
	want, err := os.ReadFile("../../deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(chart + "/files/alerts.yml"); err != nil || string(got) != string(want) {
		t.Errorf("copy deploy/prometheus/alerts.yml to deploy/helm/atoll/files (%v)", err)
	}
}

// render returns the manifests of the chart in the namespace "store". It needs no cluster, and is given none.
func render(t *testing.T, values ...string) string {
	t.Helper()
	helm, err := exec.LookPath("helm")
	if cache, noCache := os.UserCacheDir(); err != nil && noCache == nil {
		helm, err = exec.LookPath(filepath.Join(cache, "atoll/tools/helm/bin/helm"))
	}
	if err != nil {
		t.Skip("helm is not installed")
	}
	args := []string{"template", "atoll", chart, "--namespace", "store", "--kube-version", "1.34.0"}
	for _, value := range append(values, "image.name=localhost/atoll:test", "server.nodes={a,b,c}") {
		args = append(args, "--set", value)
	}
	cmd := exec.CommandContext(t.Context(), helm, args...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("helm template: %v: %s", err, out)
	}
	return string(out)
}

// With S3 the servers listen, the Service leads to them, and their certificates have its names.
func TestChartServesS3(t *testing.T) {
	tiertest.Extended(t)
	const names = "atoll.store.svc.cluster.local,atoll.store.svc,atoll.store"
	off, on := render(t), render(t, "server.s3=true")
	for _, line := range []string{
		`{name: ATOLL_S3, value: "0.0.0.0:9000"}`,
		`{name: s3, containerPort: 9000}`,
		`{name: s3, port: 9000}`,
		`{name: ATOLL_SHARED_NAME, value: "` + names + `"}`,
	} {
		if strings.Count(on, line) != 1 || strings.Contains(off, line) {
			t.Errorf("%s occurs %d times with S3, and %d times without", line, strings.Count(on, line), strings.Count(off, line))
		}
	}
	own := render(t, "server.s3=true", "server.settings.shared-name=storage.example.com", "server.settings.s3-domain=s3.example.com")
	for _, line := range []string{
		`{name: ATOLL_SHARED_NAME, value: "storage.example.com,` + names + `"}`,
		`{name: ATOLL_S3_DOMAIN, value: "s3.example.com"}`,
	} {
		if !strings.Contains(own, line) {
			t.Errorf("with an operator's own names, the manifests lack %s", line)
		}
	}
}

// A server must not start on the empty directory underneath a disk that is not mounted yet.
func TestChartChecksDataDirectory(t *testing.T) {
	tiertest.Extended(t)
	const own = "server.dataDir=/mnt/ssd/atoll"
	for values, want := range map[string]bool{
		"server.s3=false": false, own: true, own + ",server.disks={/mnt/a},server.checkDisks=false": true, own + ",server.checkDataDir=false": false,
	} {
		manifests := render(t, values)
		if strings.Contains(manifests, `[csi, check-data-dir, /data, "/mnt/ssd/atoll"]`) != want || strings.Contains(manifests, "initContainers:\n        - name: check-") != want {
			t.Errorf("with %s, want the check: %v", values, want)
		}
	}
}

// Argo CD renders without a cluster, and takes every difference for a change.
func TestChartRendersTheSameWithGivenSecrets(t *testing.T) {
	tiertest.Extended(t)
	features := []string{"server.s3=true", "snapshots.enabled=true", "snapshots.groups=true", "snapshots.metadata=true", "prometheus.podMonitor=true", "prometheus.rules=true"}
	given := append([]string{"server.existingPeerSecret=own-peers", "snapshots.metadataSecret=own-tls", "snapshots.metadataCA=pem"}, features...)
	first := render(t, given...)
	if render(t, given...) != first {
		t.Error("two renderings differ")
	}
	generated := render(t, features...)
	for _, text := range []string{`secretName: "own-peers"`, `secretName: "own-tls"`, `caCert: "cGVt"`} {
		if !strings.Contains(first, text) {
			t.Errorf("the manifests lack %s", text)
		}
	}
	for _, text := range []string{`"tls.key":`, `secretName: "atoll-snapshot-metadata"`, `caCert: "LS0t`} { // LS0t begins a PEM file in base64.
		if strings.Contains(first, text) || !strings.Contains(generated, text) {
			t.Errorf("%s must occur only with generated secrets", text)
		}
	}
}

// The servers' memory limit follows their budget, wherever that is set, unless the operator sets one.
func TestChartLimitsMemory(t *testing.T) {
	tiertest.Extended(t)
	const request, setting = "server.resources.requests.memory=", "server.settings.memory="
	for values, limits := range map[string]string{
		"server.s3=false":                    `{"memory":"2560Mi"}`,
		request + "16Gi":                     `{"memory":"20480Mi"}`,
		request + "4G":                       `{"memory":"4769Mi"}`,
		request + "4294967296":               `{"memory":"5120Mi"}`,
		request + "128Mi":                    `{"memory":"400Mi"}`,
		setting + "8G":                       `{"memory":"10240Mi"}`,
		setting + "1.5 TiB":                  `{"memory":"1966080Mi"}`,
		setting + "4GB":                      `{"memory":"4769Mi"}`,
		setting + "1G":                       `{"memory":"2048Mi"}`,
		"server.resources.limits.cpu=2":      `{"cpu":2,"memory":"2560Mi"}`,
		"server.resources.limits.memory=9Gi": `{"memory":"9Gi"}`,
	} {
		if want := `resources: {"limits":` + limits + `,"requests":{"cpu":"500m",`; !strings.Contains(render(t, values), want) {
			t.Errorf("with %s, the manifests lack %s", values, want)
		}
	}
}
