package s3

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
)

// headerClient has the client's address in a forwarded request. It counts only from other servers.
const headerClient = "Atoll-S3-Client"

// withOrigin returns the request's context with its user and the client's address, for events.
func (q *request) withOrigin() context.Context {
	o := api.Origin{Address: q.r.RemoteAddr}
	if q.peer {
		o.Address = q.r.Header.Get(headerClient)
	}
	if q.key != nil {
		o.User = q.key.User
	}
	return api.WithOrigin(q.ctx, o)
}

// note records what the request has done. Like ChangesSince, the text names no keys.
func (q *request) note(text string) {
	if q.Note != nil {
		q.Note(context.WithoutCancel(q.withOrigin()), q.bucket.Name, text)
	}
}

// ChangesSince describes how public access and expiry differ from older rules. It names no keys or prefixes, since those
// who read events may have no access to the bucket.
func (r *Rules) ChangesSince(old *Rules) (changes []string) {
	switch {
	case slices.Equal(r.Public, old.Public):
	case len(r.Public) == 0:
		changes = append(changes, "make bucket private")
	case len(old.Public) == 0:
		changes = append(changes, "make bucket public")
	default:
		changes = append(changes, "change what is public in bucket")
	}
	switch {
	case reflect.DeepEqual(r.Lifecycle, old.Lifecycle):
	case r.HasLifecycle():
		changes = append(changes, "set expiry rules of bucket ("+r.earliestExpiry()+")")
	default:
		changes = append(changes, "remove expiry rules of bucket")
	}
	if r.ObjectLock && !old.ObjectLock {
		changes = append(changes, "enable Object Lock of bucket")
	}
	return changes
}

func (r *Rules) earliestExpiry() string {
	var days []int
	var dates []string
	for _, rule := range r.Lifecycle {
		if n := rule.Noncurrent; n != nil && rule.Status == "Enabled" {
			days = append(days, n.Days)
		}
		switch e := rule.Expiration; {
		case e == nil || rule.Status != "Enabled":
		case e.Days != nil:
			days = append(days, *e.Days)
		case e.Date != nil:
			dates = append(dates, e.Date.UTC().Format(time.DateOnly))
		}
	}
	switch {
	case days != nil && dates != nil:
		return fmt.Sprintf("earliest after %dd or on %s", slices.Min(days), slices.Min(dates))
	case days != nil:
		return fmt.Sprintf("earliest after %dd", slices.Min(days))
	case dates != nil:
		return "earliest on " + slices.Min(dates)
	}
	return "no object expires"
}
