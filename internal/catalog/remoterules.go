package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const remoteRulePrefix = remotesPrefix + "rule/"

// These constants limit rules, because every server keeps all their records in memory.
const (
	MaxRemoteRules = 256
	MaxRulePaths   = 64 // The limit applies to each rule.
)

// RemoteRule has media copied to a store on a schedule, all as of one instant.
type RemoteRule struct {
	Name   string `json:"name"` // Name is unique in the cluster.
	Remote string `json:"remote"`
	// Paths are names of media and directories, which need not exist. A rule without any covers all media.
	Paths []string `json:"paths,omitempty"`
	// Keep is a schedule. Its shortest period says how often to copy, and all of it what the store retains.
	Keep string `json:"keep"`
	RuleOptions
	// A paused rule neither makes nor deletes copies, but keeps them locked.
	Paused bool `json:"paused,omitempty"`

	// State is meaningful only in this cluster.
	State RuleState `json:"state,omitzero"`
}

// RuleOptions are the optional settings of a rule.
type RuleOptions struct {
	// Exclude has names of media and directories that the rule leaves out, unless a longer path covers them.
	Exclude []string `json:"exclude,omitempty"`
	// At is the time of day, as HH:MM, at which the days, weeks, months and years of Keep begin, and
	// TimeZone is its IANA zone. Empty ones mean midnight and UTC.
	At       string `json:"at,omitempty"`
	TimeZone string `json:"timeZone,omitempty"`
	// KeepDeleted is how long the copies of a purged medium stay after its removal, or 0 for no limit.
	KeepDeleted time.Duration `json:"keepDeleted,omitempty"`
	// Lock is how far ahead the store's Object Lock must keep the rule's copies, or 0.
	Lock time.Duration `json:"lock,omitempty"`
}

func (o RuleOptions) equal(other RuleOptions) bool {
	return slices.Equal(o.Exclude, other.Exclude) && o.At == other.At && o.TimeZone == other.TimeZone && o.KeepDeleted == other.KeepDeleted && o.Lock == other.Lock
}

// RuleState is what a cluster records while it follows a rule.
type RuleState struct {
	// Since is when the rule was added, or last paused or resumed.
	Since time.Time `json:"since,omitzero"`
	// Last is when the rule last began to copy its media. If it is zero, the rule is due.
	Last time.Time `json:"last,omitzero"`
	// Retries counts the successive runs that began with a medium missed, up to a limit.
	Retries uint `json:"retries,omitempty"`
	// Partial says that not all media have got a job of that group, and Error says why.
	Partial bool   `json:"partial,omitempty"`
	Error   string `json:"error,omitempty"`

	Locks RuleLocks `json:"locks,omitzero"`
}

// Covers reports whether the rule applies to the medium that has a name.
func (r RemoteRule) Covers(name string) bool { return r.match(name) >= 0 }

// match returns the length of the rule's longest path that covers a name, or -1.
func (r RemoteRule) match(name string) int {
	longest := 0
	if len(r.Paths) > 0 {
		longest = longestMatch(r.Paths, name)
	}
	if longestMatch(r.Exclude, name) >= longest {
		return -1
	}
	return longest
}

func longestMatch(paths []string, name string) int {
	longest := -1
	for _, path := range paths {
		if rest, found := strings.CutPrefix(name, path); found && (rest == "" || rest[0] == '/') {
			longest = max(longest, len(path))
		}
	}
	return longest
}

// SameSettings reports whether two rules copy and keep the same.
func (r RemoteRule) SameSettings(other RemoteRule) bool {
	return r.Remote == other.Remote && r.Keep == other.Keep && slices.Equal(r.Paths, other.Paths) && r.equal(other.RuleOptions)
}

// CheckRule returns why the cluster cannot have a rule. It does not parse the schedule.
func (st *State) CheckRule(r RemoteRule) error {
	if err := checkRuleLock(r.Lock); err != nil {
		return err
	}
	switch {
	case r.KeepDeleted < 0:
		return fmt.Errorf("want a positive time to keep the copies of deleted media: %w", atoll.ErrInvalid)
	case len(r.Exclude) > MaxRulePaths:
		return fmt.Errorf("a rule can exclude %d names; name a directory instead: %w", MaxRulePaths, atoll.ErrTooLarge)
	case !remoteName.MatchString(r.Name):
		return fmt.Errorf(`want a name of 1 to 63 letters, digits, ".", "_" and "-", beginning with a letter or digit: %w`, atoll.ErrInvalid)
	case len(r.Paths) > MaxRulePaths:
		return fmt.Errorf("a rule can have %d names; name a directory instead: %w", MaxRulePaths, atoll.ErrTooLarge)
	case r.Keep == "" || len(r.Keep) > maxScheduleLen:
		return fmt.Errorf("want a schedule of 1 to %d bytes: %w", maxScheduleLen, atoll.ErrInvalid)
	}
	for _, path := range slices.Concat(r.Paths, r.Exclude) {
		if err := ValidateName(path); err != nil {
			return err
		}
	}
	return nil
}

// AddRemoteRule records a rule with a fresh State. It returns ErrExist if its name is taken,
// and ErrNotExist if the remote is gone.
func (c *RemoteRecords) AddRemoteRule(ctx context.Context, r RemoteRule) (RemoteRule, error) {
	r.State = RuleState{Since: now()}
	r.State.Locks = NewRuleLocks(r.Lock, r.State.Since)
	err := c.State().CheckRule(r)
	switch st := c.State(); {
	case err != nil:
	case len(st.RemoteRules) >= MaxRemoteRules && st.RemoteRules[r.Name].Name == "":
		err = fmt.Errorf("a cluster can have %d: %w", MaxRemoteRules, atoll.ErrTooLarge)
	default:
		same := func(old RemoteRule) bool { return old.State.Since.Equal(r.State.Since) }
		err = c.addRecord(ctx, remoteRulePrefix+r.Name, []string{remotePrefix + r.Remote}, r, same)
	}
	if err != nil {
		return RemoteRule{}, fmt.Errorf("add rule %.80q: %w", r.Name, err)
	}
	return r, nil
}

// RemoteRule reads a rule's record, which State may not show yet. It may fail with ErrNotExist.
func (c *RemoteRecords) RemoteRule(ctx context.Context, name string) (r RemoteRule, err error) {
	if err := c.readRecord(ctx, remoteRulePrefix+name, &r); err != nil {
		return r, fmt.Errorf("rule %.80q: %w", name, err)
	}
	return r, nil
}

// UpdateRemoteRule changes a rule, unless change fails or changes nothing. change may run more than
// once. It may fail with ErrNotExist.
func (c *RemoteRecords) UpdateRemoteRule(ctx context.Context, name string, change func(*RemoteRule) error) (RemoteRule, error) {
	out, err := c.changeRecord(ctx, remoteRulePrefix+name, nil, func(r *RemoteRule, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		before := encode("", r)
		if err := change(r); err != nil {
			return false, err
		}
		return !slices.Equal(before, encode("", r)), c.State().CheckRule(*r)
	})
	if err != nil {
		return RemoteRule{}, fmt.Errorf("rule %.80q: %w", name, err)
	}
	return out, nil
}

// RemoveRemoteRule deletes a rule's record. A missing record is not an error.
func (c *RemoteRecords) RemoveRemoteRule(ctx context.Context, name string) error {
	return c.removeRecord(ctx, remoteRulePrefix+name)
}

// RulesFor returns the rules of a remote, or of all for "", sorted by name.
func (st *State) RulesFor(remote string) (rules []RemoteRule) {
	for _, r := range st.RemoteRules {
		if remote == "" || r.Remote == remote {
			rules = append(rules, r)
		}
	}
	slices.SortFunc(rules, func(a, b RemoteRule) int { return strings.Compare(a.Name, b.Name) })
	return rules
}

// RuleOf returns the rule that copies the medium with a name to a remote. Of the active rules that
// cover it, that is the one with the longest matching path.
func (st *State) RuleOf(remote, name string) (rule RemoteRule, found bool) {
	best := -1
	for _, r := range st.RemoteRules {
		if r.Remote != remote || r.Paused {
			continue
		}
		if n := r.match(name); n > best || n == best && r.Name < rule.Name {
			rule, best = r, n
		}
	}
	return rule, best >= 0
}

// Protects reports whether an active rule, a remote schedule or a mirror covers a medium.
func (st *State) Protects(m Medium) bool {
	for remote := range st.Remotes {
		if _, ruled := st.RuleOf(remote, m.Name); ruled || st.RemoteCopies.Get(RemoteCopyKey{m.ID, remote}).Scheduled {
			return true
		}
	}
	_, mirrored := st.MirrorOf(m.ID)
	return mirrored
}
