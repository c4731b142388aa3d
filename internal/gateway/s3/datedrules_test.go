package s3

import (
	"testing"
	"time"
)

func TestRestoreLoss(t *testing.T) {
	const rules = `{"lifecycle": [
		{"id": "due", "status": "Enabled", "filter": {"and": {"prefix": "logs/a"}}, "expiration": {"date": "2020-01-01T00:00:00Z"}},
		{"id": "later", "status": "Enabled", "expiration": {"date": "2022-01-01T00:00:00Z"}},
		{"id": "off", "status": "Disabled", "expiration": {"date": "2020-01-01T00:00:00Z"}},
		{"id": "age", "status": "Enabled", "expiration": {"days": 1}}]}`
	for path, want := range map[string]bool{"": true, "logs": true, "logs/ab/c": true, "log": false, "logs/b": false} {
		if loss := RestoreLoss(rules, path, time.Date(2021, 1, 1, 0, 0, 0, 0, time.UTC)); (loss != nil) != want || want && len(loss.Items) != 1 {
			t.Errorf("restoring %q: %#v", path, loss)
		}
	}
}
