package member

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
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

// A controller of release 0.2.0 refuses to sign a wildcard, so asking for one would stop joins and renewals.
func TestWildcardsWaitForTheLevel(t *testing.T) {
	c := Config{S3Domains: []string{"s3.example.com", "s3"}}
	if got := append(c.requiredNames(), c.wildcards(catalog.LevelS3-1)...); !slices.Equal(got, c.S3Domains) {
		t.Errorf("below the level: %v", got)
	}
	if got := c.wildcards(catalog.LevelS3); !slices.Equal(got, []string{"*.s3.example.com"}) {
		t.Errorf("at the level: %v", got)
	}
}
