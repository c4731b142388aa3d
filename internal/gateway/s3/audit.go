package s3

import (
	"context"
	"encoding/json"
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
		o.User, o.Admin = q.key.User, q.key.Admin
	}
	return api.WithOrigin(q.ctx, o)
}

// note records what the request has done. Like ChangesSince, the text names no keys.
func (q *request) note(text string) {
	if q.Note != nil {
		q.Note(context.WithoutCancel(q.withOrigin()), q.bucket.Name, text)
	}
}

// count is note for what a client may do to each of many objects.
func (q *request) count(text string) {
	if q.Count != nil {
		q.Count(context.WithoutCancel(q.withOrigin()), q.bucket.Name, text)
	}
}

// noteOutcome records what an operation has done to rights and locks. One that changes the bucket itself gets an event
// with its name, unless it describes its changes itself.
func (q *request) noteOutcome(err error) {
	if q.bypassed {
		q.count("bypass governance retention in bucket")
	}
	if err == nil && q.publishes {
		q.count("make an object public by its ACL in bucket")
	}
	if err == nil && q.op.writes && q.op.scope == rulesScope && !q.described {
		q.note(q.op.name + " on bucket")
	}
}

// ChangesBetween is ChangesSince for rules in their stored form. Those that cannot be read serve no request, and count as none.
func ChangesBetween(old, now string) []string {
	var rules [2]Rules
	for i, text := range []string{old, now} {
		if json.Unmarshal([]byte(text), &rules[i]) != nil {
			rules[i] = Rules{}
		}
	}
	return rules[1].ChangesSince(&rules[0])
}

// ChangesSince describes how access and expiry differ from older rules. It names no keys or prefixes, since those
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
	if len(changes) == 0 && (r.Policy != old.Policy || !slices.Equal(r.Suspended, old.Suspended)) {
		changes = append(changes, "change policy of bucket")
	}
	if r.PublicACL != old.PublicACL {
		changes = append(changes, "set ACL of bucket to "+map[bool]string{true: aclPublic, false: aclPrivate}[r.PublicACL])
	}
	if !reflect.DeepEqual(r.Block, old.Block) {
		changes = append(changes, "change public access block of bucket")
	}
	if !reflect.DeepEqual(r.CORS, old.CORS) {
		changes = append(changes, "change CORS rules of bucket")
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
