package s3

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
)

// RestoreLoss returns what a bucket's stored rules would do to the objects that are restored at or below a path, or nil.
// A restore restarts their age, but S3 defines a rule with a date to ignore ages.
func RestoreLoss(rules, path string, now time.Time) *api.Loss {
	var r Rules
	if json.Unmarshal([]byte(rules), &r) != nil {
		return nil
	}
	var items []string
	for _, rule := range r.Lifecycle {
		if e := rule.Expiration; e != nil && e.Date != nil && !e.Date.After(now) && rule.mayCover(path) {
			items = append(items, fmt.Sprintf("rule %q expires objects since %s", rule.ID, e.Date.UTC().Format(time.DateOnly)))
		}
	}
	return api.NewLoss("let the bucket's lifecycle rules delete the restored objects again", items, len(items))
}

// mayCover reports whether an enabled rule's prefixes admit a key at or below a path. The empty path is the root.
func (r *lifecycleRule) mayCover(path string) bool {
	admits := func(prefix *string) bool {
		return prefix == nil || path == "" || strings.HasPrefix(path, *prefix) || strings.HasPrefix(*prefix, path+"/")
	}
	ok := r.Status == "Enabled" && admits(r.Prefix)
	for f := r.Filter; ok && f != nil; f = f.And {
		ok = admits(f.Prefix)
	}
	return ok
}
