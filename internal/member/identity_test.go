package member

import (
	"slices"
	"testing"
)

func TestRequiredNames(t *testing.T) {
	const shared, redis = "storage.example.com", "redis.example.com"
	for host, want := range map[string][]string{redis: {redis, shared}, "": {shared}, "0.0.0.0": {shared}} {
		c := Config{RedisHost: host, SharedNames: []string{shared}}
		if got := c.requiredNames(); !slices.Equal(got, want) {
			t.Errorf("Redis host %q: got %v, want %v", host, got, want)
		}
	}
}
