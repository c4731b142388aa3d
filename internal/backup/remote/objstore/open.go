package objstore

import (
	"cmp"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MinRate is the smallest Config.Rate.
const MinRate = 1 << 10

// IsDirectory reports whether an address names a directory.
func IsDirectory(address string) bool {
	return filepath.IsAbs(address) || strings.HasPrefix(address, "file://")
}

// Open checks the configuration and returns the store, without contacting it.
func Open(c Config) (Store, error) {
	if c.Rate != 0 && c.Rate < MinRate {
		return nil, fmt.Errorf("a rate limit must be at least %d bytes a second: %w", MinRate, atoll.ErrInvalid)
	}
	if c.Timeout < 0 || c.Attempts < 0 || c.Backoff < 0 {
		return nil, fmt.Errorf("negative timeout or number of attempts: %w", atoll.ErrInvalid)
	}
	c.Timeout = cmp.Or(c.Timeout, time.Minute)
	c.Attempts = cmp.Or(c.Attempts, 10)
	c.Backoff = cmp.Or(c.Backoff, 200*time.Millisecond)
	if filepath.IsAbs(c.Address) {
		return newDirectory(c.Address, c.Rate), nil
	}
	// No message repeats the address: someone may have put a secret into it.
	u, err := url.Parse(c.Address)
	switch {
	case err != nil:
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("the address of a store takes no credentials, query or fragment: %w", atoll.ErrInvalid)
	case u.Scheme == "file" && u.Host == "" && filepath.IsAbs(u.Path):
		return newDirectory(u.Path, c.Rate), nil
	case u.Host != "" && slices.Contains([]string{"s3", "https", "http"}, u.Scheme):
		return openS3(u, c)
	}
	return nil, fmt.Errorf("the address of a store is https://HOST/BUCKET[/PREFIX], s3://BUCKET[/PREFIX] or an absolute path: %w", atoll.ErrInvalid)
}

// checkName refuses names that would mean something else as a path or in a URL.
func checkName(name string) error {
	for part := range strings.SplitSeq(name, "/") {
		if part == "" || part[0] == '.' || strings.ContainsFunc(part, notInName) {
			return fmt.Errorf("object name %q: %w", name, atoll.ErrInvalid)
		}
	}
	return nil
}

func notInName(c rune) bool {
	return !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '.')
}
