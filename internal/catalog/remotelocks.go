package catalog

import (
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MinRuleLock is the shortest lock of a rule. A shorter one would leave no time to extend it.
const MinRuleLock = time.Hour

// RuleLocks is what a cluster knows about the locks of a rule's copies in their store.
type RuleLocks struct {
	// Since is when the rule got its present length of locks.
	Since time.Time `json:"since,omitzero"`
	// Pending says that there may be copies that no job has seen.
	Pending bool `json:"pending,omitempty"`
	// Tried is when the last attempt began or failed, and Error is why it failed.
	Tried time.Time `json:"tried,omitzero"`
	Error string    `json:"error,omitempty"`
	// Until is the date to which the last complete job has locked all copies that it saw.
	Until time.Time `json:"until,omitzero"`
}

// NewRuleLocks returns the state of a rule that has just got a length of locks, which may be 0.
func NewRuleLocks(length time.Duration, now time.Time) RuleLocks {
	if length == 0 {
		return RuleLocks{}
	}
	return RuleLocks{Since: now.UTC(), Pending: true}
}

// LongestRuleLock returns the longest lock of a rule that the cap allows. A rule locks for up to half as long
// again, so that it need not extend the locks every day.
func (st *State) LongestRuleLock() time.Duration {
	return (st.LongestLock() / 3 * 2).Truncate(time.Second)
}

// checkRuleLock leaves out the cap, which may have been lowered since the rule was set.
func checkRuleLock(length time.Duration) error {
	if length == 0 {
		return nil
	}
	if length < MinRuleLock || length > MaxLock/3*2 {
		return fmt.Errorf("want a lock of at least an hour, and at most 66 years: %w", atoll.ErrInvalid)
	}
	return nil
}
