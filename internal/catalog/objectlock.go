package catalog

import (
	"fmt"
	"maps"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A bucket with Object Lock has a flag among its rules, so the flag travels with them to mirrors and copies. Only the
// file system knows the dates. So the flag binds until DeleteBucket has found the bucket empty, and has cleared it.

const (
	// objectLockRule is the flag in the JSON of a bucket's rules. No string in them can match, since JSON escapes quotes.
	objectLockRule = `"objectLock":true`
	// These are settings.Mirror and settings.Incomplete. Such a medium takes its pages from elsewhere.
	mirrorProp, incompleteProp = serverProps + "mirror", serverProps + "incomplete"
)

// HasObjectLock reports whether a medium is a bucket whose working state may have locked objects of its own.
func (m *Medium) HasObjectLock() bool {
	return m.State == MediumLive && !m.receives() && strings.Contains(m.Props[bucketRulesProp], objectLockRule)
}

func (m *Medium) receives() bool { return m.Props[mirrorProp] != "" || m.Props[incompleteProp] != "" }

// WithoutObjectLock returns a record without the flag. It is for a medium of which no data are left.
func (m *Medium) WithoutObjectLock() Medium {
	out := *m
	if m.HasObjectLock() {
		out.Props = maps.Clone(m.Props)
		out.Props[bucketRulesProp] = strings.Replace(m.Props[bucketRulesProp], objectLockRule, `"objectLock":false`, 1)
	}
	return out
}

// RefuseObjectLock returns ErrDenied for a bucket with Object Lock. Whatever replaces a working state asks it.
func (m *Medium) RefuseObjectLock() error {
	if m.HasObjectLock() {
		return fmt.Errorf("bucket %q has Object Lock, so its contents cannot be replaced; clone a version instead: %w", m.Name, atoll.ErrDenied)
	}
	return nil
}

// refuseRemoval returns ErrDenied for a bucket with Object Lock.
func (m *Medium) refuseRemoval() error {
	if m.HasObjectLock() {
		return fmt.Errorf("the bucket has Object Lock; delete its objects' versions and then the bucket with an S3 client: %w", atoll.ErrDenied)
	}
	return nil
}

// checkObjectLock refuses a change of a record after which the flag would no longer bind.
func checkObjectLock(old, m Medium) error {
	switch {
	case m.State != MediumLive:
		return old.refuseRemoval()
	case m.receives():
		return old.RefuseObjectLock()
	}
	return nil
}
