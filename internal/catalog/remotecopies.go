package catalog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MaxRemoteCopies bounds the pairs of a medium and a remote: every server keeps them all in memory.
const MaxRemoteCopies = 10000

// minCopyGrace is the minimum time that a copy may take before it is overdue.
const minCopyGrace = 5 * time.Minute

// RemoteCopyKey identifies the copies of one medium at one remote.
type RemoteCopyKey struct {
	Medium atoll.MediumID
	Remote string
}

// RemoteCopy says how current a medium's copy at a remote is. Health, status, metrics and the
// console read it, for stores and mirrors alike.
type RemoteCopy struct {
	Name    string     `json:"name"` // Name is the medium's name.
	Kind    MediumKind `json:"kind"`
	Owner   string     `json:"owner,omitempty"`
	Trashed bool       `json:"trashed,omitempty"`

	// Interval is how often a copy is expected; 0 if copies are made by command only.
	Interval time.Duration `json:"interval,omitempty"`
	// Since is when copies began to be expected.
	Since time.Time `json:"since,omitzero"`
	// Scheduled says that the versions of the medium's schedule are copied to a store, and Keep is
	// the retention there, written as a schedule.
	Scheduled bool   `json:"scheduled,omitempty"`
	Keep      string `json:"keep,omitempty"`
	// Wanted is the newest version that the schedule has made, until it is copied.
	Wanted      uint64    `json:"wanted,omitempty"`
	WantedGroup CopyGroup `json:"wantedGroup,omitzero"`
	// Rule names the rule that copies the medium instead of its schedule, and sets Keep and Interval.
	Rule string `json:"rule,omitempty"`

	// Last is the newest good copy; zero before the first.
	Last GoodCopy `json:"last,omitzero"`
	// Error is why the last attempt failed; empty if it did not.
	Error string `json:"error,omitempty"`
	// Lasting says that another copy would not cure Error: the store is full, or retention has failed.
	Lasting bool `json:"lasting,omitempty"`

	Damage CopyDamage `json:"damage,omitzero"`
	// RetentionDue says that Keep has changed or Damage has become unnoted, and that no job has been started for that.
	RetentionDue bool `json:"retentionDue,omitempty"`
}

// GoodCopy is a version that a remote has in full.
type GoodCopy struct {
	Version  uint64    `json:"version"`
	Time     time.Time `json:"time"` // Time is when the version was made: a copy is as old as its data.
	Finished time.Time `json:"finished"`
	Bytes    int64     `json:"bytes,omitempty"` // Bytes is how much was sent for the copy.
	ID       string    `json:"id,omitempty"`    // ID identifies the copy in a store.
}

// Deadline returns when the copy becomes overdue; zero if none is expected. The next version is
// made one interval after the last, and has another interval, at least minCopyGrace, to arrive.
func (c RemoteCopy) Deadline() time.Time {
	if c.Interval == 0 || c.Trashed {
		return time.Time{}
	}
	from := c.Last.Time
	if c.Since.After(from) {
		from = c.Since
	}
	return from.Add(c.Interval + max(c.Interval, minCopyGrace))
}

// Overdue reports whether a newer copy should have arrived by now.
func (c RemoteCopy) Overdue(now time.Time) bool {
	deadline := c.Deadline()
	return !deadline.IsZero() && now.After(deadline)
}

func remoteCopyKey(k RemoteCopyKey) string {
	return remoteCopyPrefix + k.Medium.String() + "/" + k.Remote
}

func parseRemoteCopyKey(key string) (RemoteCopyKey, bool) {
	rest, is := strings.CutPrefix(key, remoteCopyPrefix)
	medium, remote, _ := strings.Cut(rest, "/")
	id, err := atoll.ParseMediumID(medium)
	return RemoteCopyKey{id, remote}, is && err == nil
}

// UpdateRemoteCopy changes the record of a medium's copies at a remote, or creates it. It takes name, kind
// and owner from m. change may run more than once. It returns ErrNotExist if the medium or the remote is
// gone; ErrTooLarge beyond MaxRemoteCopies.
func (c *RemoteRecords) UpdateRemoteCopy(ctx context.Context, m Medium, remote string, change func(*RemoteCopy)) (RemoteCopy, error) {
	key, needs := remoteCopyKey(RemoteCopyKey{m.ID, remote}), []string{recordKey(m.ID), remotePrefix + remote}
	out, err := c.changeRecord(ctx, key, needs, func(r *RemoteCopy, found bool) (bool, error) {
		if !found && c.State().RemoteCopies.Len() >= MaxRemoteCopies {
			return false, fmt.Errorf("a cluster can have %d pairs of a medium and a remote: %w", MaxRemoteCopies, atoll.ErrTooLarge)
		}
		old := *r
		r.Name, r.Kind, r.Owner, r.Trashed = m.Name, m.Kind, m.Owner, m.State == MediumTrashed
		change(r)
		if r.Keep != old.Keep || r.Damage.Unnoted && !old.Damage.Unnoted {
			r.RetentionDue = r.Keep != "" && old.Keep != ""
		}
		if r.Error != old.Error {
			r.Error = cutText(r.Error)
		}
		return !found || *r != old, nil
	})
	if err != nil {
		return RemoteCopy{}, fmt.Errorf("record the copy of %q at remote %q: %w", m.Name, remote, err)
	}
	return out, nil
}

// RemoveRemoteCopy deletes the record. A missing record is not an error.
func (c *RemoteRecords) RemoveRemoteCopy(ctx context.Context, k RemoteCopyKey) error {
	return c.removeRecord(ctx, remoteCopyKey(k))
}

// CopiesOf returns the records of a medium's copies, by the names of their remotes.
func (st *State) CopiesOf(id atoll.MediumID) map[string]RemoteCopy {
	var copies map[string]RemoteCopy
	for name := range st.Remotes {
		if c, is := st.RemoteCopies.Lookup(RemoteCopyKey{id, name}); is {
			if copies == nil {
				copies = map[string]RemoteCopy{}
			}
			copies[name] = c
		}
	}
	return copies
}

// VersionsForRemotes returns the versions of a medium that retention must spare: those that wait
// to be copied, and the last good copies, with which the next are compared.
func (st *State) VersionsForRemotes(id atoll.MediumID) map[uint64]bool {
	needed := map[uint64]bool{}
	for remote, c := range st.CopiesOf(id) {
		if st.Remotes[remote].IsStore() { // A mirror's record says which versions it needs.
			needed[c.Last.Version], needed[c.Wanted] = true, true
		}
	}
	for _, j := range st.RemoteJobs.All() {
		if j.Kind == JobCopy && j.Medium == id && j.Active() {
			needed[j.Version] = true
		}
	}
	return needed
}
