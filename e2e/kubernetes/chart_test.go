package kubernetes

import (
	"os"
	"testing"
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
