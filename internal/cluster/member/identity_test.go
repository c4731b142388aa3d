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

func TestNamesOfS3Domains(t *testing.T) {
	c := Config{S3Domains: []string{"s3.example.com", "s3"}}
	if got := append(c.requiredNames(), c.wildcards()...); !slices.Equal(got, []string{"s3.example.com", "s3", "*.s3.example.com"}) {
		t.Errorf("the names are %v", got)
	}
}
