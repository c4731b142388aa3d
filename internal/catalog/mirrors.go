package catalog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const mirrorPrefix = remotesPrefix + "mirror/"

// These constants limit mirrors, because every server keeps all their records in memory.
const (
	MaxMirrors     = 256
	MaxMirrorMedia = 64 // The limit applies to each mirror.
)

// MirrorRole is the part that a cluster has in a mirror.
type MirrorRole string

// These are the roles. The final three last only as long as the command that sets them.
const (
	MirrorSource    MirrorRole = "source"   // This cluster's media are writable.
	MirrorFollower  MirrorRole = "follower" // This cluster's media are read-only, at the current snapshot.
	MirrorPromoting MirrorRole = "promoting"
	MirrorDemoting  MirrorRole = "demoting"
	MirrorRemoving  MirrorRole = "removing"
)

// Mirror is this cluster's side of a group of media that two clusters have.
type Mirror struct {
	Name     string        `json:"name"`
	ID       string        `json:"id"`   // The ID is the same in both clusters.
	Peer     string        `json:"peer"` // Peer is the other cluster's ID.
	Interval time.Duration `json:"interval"`
	// Media are in the same order in both clusters, and never change.
	Media []atoll.MediumID `json:"media"`

	Role  MirrorRole `json:"role"`
	Since time.Time  `json:"since"` // Since is when the mirror took its role.
	// Command identifies the command that is changing the role, and Process runs it.
	Command string     `json:"command,omitempty"`
	Process atoll.UUID `json:"process,omitzero"`
	// Discard says, while the mirror is being removed, that the working states may hold part of a transfer.
	Discard bool `json:"discard,omitempty"`

	// Snapshots lists the snapshots that all media have, oldest first. Each derives from the previous one.
	Snapshots []MirrorSnapshot `json:"snapshots,omitempty"`
	// Pending is the snapshot that is being made or received.
	Pending *PendingSnapshot `json:"pending,omitempty"`
	// GivenUp is the ID of the snapshot that was pending before, and that some media may have.
	GivenUp string `json:"givenUp,omitempty"`
	// Full says that a follower is to fetch all of the next snapshot, and not only the differences.
	Full bool `json:"full,omitempty"`

	// Diverged says that the current snapshot has changes that the source lacks. Kept is the ID of
	// a snapshot that the operator has had saved, and that the source's may replace.
	Diverged bool   `json:"diverged,omitempty"`
	Kept     string `json:"kept,omitempty"`
	// Conflict is the result of the last comparison of both clusters. It is only shown, and the next
	// comparison restores it if an older server drops it.
	Conflict MirrorConflict `json:"conflict,omitempty"`

	// Owners has the users who own the mirror's buckets in the other cluster. A promotion creates the missing ones.
	Owners []MirrorOwner `json:"owners,omitempty"`
	// RevokedKeys has the fingerprints of the last keys for its buckets that were revoked here. Release 0.5.0 drops it.
	RevokedKeys []string `json:"revokedKeys,omitempty"`
	// Unencrypted says whether this cluster may store as plaintext what the other encrypts. While it is nil, the next
	// snapshot decides: what was so already may go on.
	Unencrypted *bool `json:"unencrypted,omitempty"`

	// Copied is the time of the newest snapshot that both clusters have had; Bytes were received for it.
	Copied time.Time `json:"copied,omitzero"`
	Bytes  int64     `json:"bytes,omitempty"`
	// Error is why the last attempt to follow failed, and Hint what to do.
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
}

// MirrorOwner is a user of the other cluster, with its restrictions but without its password and rights.
type MirrorOwner struct {
	Name      string `json:"name"`
	Strict    bool   `json:"strict,omitempty"`
	Directory string `json:"directory,omitempty"`
	// Account is User.Account in the other cluster. Release 0.5.0 drops it.
	Account string `json:"account,omitempty"`
}

// MirrorSnapshot is a version of each medium of a mirror, all of one moment.
type MirrorSnapshot struct {
	ID       string    `json:"id"` // The ID is the same in both clusters.
	Time     time.Time `json:"time"`
	Versions []uint64  `json:"versions,omitempty"` // These are the version numbers in this cluster.
}

// PendingSnapshot is a snapshot that not all media have yet.
type PendingSnapshot struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	// Base is the snapshot from which a follower receives the differences; empty for all data.
	Base     string           `json:"base,omitempty"`
	Progress []MirrorProgress `json:"progress,omitempty"` // Progress has one entry for each medium.
}

// MirrorProgress says how much of a pending snapshot a medium has durably.
type MirrorProgress struct {
	Offset int64       `json:"offset,omitempty"` // All pages before Offset are done.
	Bytes  int64       `json:"bytes,omitempty"`
	Epoch  atoll.Epoch `json:"epoch,omitempty"` // Only the primary of this epoch may advance Offset.
}

// Current returns the newest snapshot, or the zero one.
func (m Mirror) Current() MirrorSnapshot {
	if len(m.Snapshots) == 0 {
		return MirrorSnapshot{}
	}
	return m.Snapshots[len(m.Snapshots)-1]
}

// Snapshot returns the snapshot with an ID, or the zero one.
func (m Mirror) Snapshot(id string) MirrorSnapshot {
	if i := slices.IndexFunc(m.Snapshots, func(s MirrorSnapshot) bool { return s.ID == id }); i >= 0 {
		return m.Snapshots[i]
	}
	return MirrorSnapshot{}
}

// VersionOf returns the number of a medium's version in a snapshot, or 0.
func (m Mirror) VersionOf(s MirrorSnapshot, id atoll.MediumID) uint64 {
	if i := slices.Index(m.Media, id); i >= 0 && i < len(s.Versions) {
		return s.Versions[i]
	}
	return 0
}

// MirrorOf returns the mirror that a medium belongs to, in any role.
func (s *State) MirrorOf(id atoll.MediumID) (Mirror, bool) {
	for _, m := range s.Mirrors {
		if slices.Contains(m.Media, id) {
			return m, true
		}
	}
	return Mirror{}, false
}

// ValidateMirrorName returns ErrInvalid if name is not a valid mirror name.
func ValidateMirrorName(name string) error {
	if !remoteName.MatchString(name) {
		return fmt.Errorf(`mirror name %.80q: want 1 to 63 letters, digits, ".", "_" and "-", beginning with a letter or digit: %w`, name, atoll.ErrInvalid)
	}
	return nil
}

// AddMirror records a mirror. It returns ErrExist if its name is taken.
func (c *RemoteRecords) AddMirror(ctx context.Context, m Mirror) error {
	if err := ValidateMirrorName(m.Name); err != nil {
		return err
	}
	var err error
	switch st := c.State(); {
	case len(st.Mirrors) >= MaxMirrors && st.Mirrors[m.Name].ID == "":
		err = fmt.Errorf("a cluster can have %d: %w", MaxMirrors, atoll.ErrTooLarge)
	default:
		err = c.addRecord(ctx, mirrorPrefix+m.Name, nil, m, func(old Mirror) bool { return old.ID == m.ID && slices.Equal(old.Media, m.Media) })
	}
	return wrapf(err, "create mirror %q", m.Name)
}

// Mirror reads a mirror's record, which State may not show yet. It may fail with ErrNotExist.
func (c *RemoteRecords) Mirror(ctx context.Context, name string) (m Mirror, err error) {
	if err := ValidateMirrorName(name); err != nil {
		return m, err
	}
	if err := c.readRecord(ctx, mirrorPrefix+name, &m); err != nil {
		return m, fmt.Errorf("mirror %q: %w", name, err)
	}
	return m, nil
}

// UpdateMirror changes the mirror that has the name and ID of m, unless change fails or changes nothing, and
// returns it. change may run more than once. It may fail with ErrNotExist.
func (c *RemoteRecords) UpdateMirror(ctx context.Context, m Mirror, change func(*Mirror) error) (Mirror, error) {
	return c.changeRecord(ctx, mirrorPrefix+m.Name, nil, func(now *Mirror, found bool) (bool, error) {
		if !found || now.ID != m.ID {
			return false, fmt.Errorf("mirror %q: %w", m.Name, atoll.ErrNotExist)
		}
		before := encode("", now)
		err := change(now)
		if len(now.Error) > 2*maxProblemText || len(now.Hint) > 2*maxProblemText {
			now.Error, now.Hint = cutText(now.Error), cutText(now.Hint)
		}
		return !slices.Equal(before, encode("", now)), err
	})
}

// RemoveMirror deletes a mirror's record. A missing record is not an error.
func (c *RemoteRecords) RemoveMirror(ctx context.Context, name string) error {
	return c.removeRecord(ctx, mirrorPrefix+name)
}
