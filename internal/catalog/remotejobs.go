package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// MaxRemoteJobs bounds the jobs, ended ones included: every server keeps them all in memory.
const MaxRemoteJobs = 2 * MaxRemoteCopies

// RemoteJobKind says what a job does.
type RemoteJobKind string

// These are the kinds of jobs.
const (
	JobCopy    RemoteJobKind = "copy"
	JobRestore RemoteJobKind = "restore"
	JobVerify  RemoteJobKind = "verify"
	JobPrune   RemoteJobKind = "prune"
	JobLock    RemoteJobKind = "lock" // It sets and extends the locks of a rule's copies.
)

// RemoteJob is a long-running operation on an object store. It outlives the server that runs it: another one
// takes it over and continues.
type RemoteJob struct {
	ID      string        `json:"id"`
	Kind    RemoteJobKind `json:"kind"`
	Remote  string        `json:"remote"`
	Created time.Time     `json:"created"`

	// Medium is the source of a copy, or the target of a restore once that exists.
	Medium    atoll.MediumID `json:"medium,omitempty"`
	Name      string         `json:"name,omitempty"`      // Name is the medium's name.
	Version   uint64         `json:"version,omitempty"`   // This is the version to copy or restore.
	Scheduled bool           `json:"scheduled,omitempty"` // The copy is subject to retention, or the prune applies it.
	// Rule names the rule that has started a copy, and Group is the group that the copy belongs to.
	Rule  string    `json:"rule,omitempty"`
	Group CopyGroup `json:"group,omitzero"`
	// CopyID names the copy in the store that is restored or verified, or that a copy has made.
	CopyID string `json:"copy,omitempty"`
	// Versions makes a restore bring the medium's earlier copies too.
	Versions bool `json:"versions,omitempty"`
	// MarkedOnly restricts Versions to the named, protected and released ones.
	MarkedOnly bool `json:"markedOnly,omitempty"`
	// Locks makes a restore lock the versions whose originals were locked.
	Locks bool `json:"locks,omitempty"`
	// Source restricts a verification to the copies of one medium, as the store names it.
	Source   string `json:"source,omitempty"`
	ReadData bool   `json:"readData,omitempty"` // ReadData makes a verification read every object.
	Rate     int64  `json:"rate,omitempty"`     // Rate is in bytes a second; with 0, only the remote's limit applies.

	// Ancestors are those of a clone whose first copy has yet to store what it shares with them.
	Ancestors []atoll.MediumID `json:"ancestors,omitempty"`
	// Shared marks a restore whose medium may become a clone or a parent.
	Shared bool `json:"shared,omitempty"`
	// Parent is the job that this one waits for, which makes its medium a clone of the copy Origin.
	Parent string `json:"parent,omitempty"`
	Origin string `json:"origin,omitempty"`
	// Temporary says that the medium is restored only for its clones, and then deleted.
	Temporary bool `json:"temporary,omitempty"`

	// Scrub is set in a verification that the remote's schedule has started.
	Scrub *ScrubSample `json:"scrub,omitempty"`
	// AllowHoles lets a restore skip what is damaged, and Loss says what it has skipped.
	AllowHoles bool         `json:"allowHoles,omitempty"`
	Loss       *RestoreLoss `json:"loss,omitempty"`
	// FoundFull says that an attempt at a copy has found the store full.
	FoundFull bool `json:"foundFull,omitempty"`

	// Process is the process assigned to the job. Any server may take a job whose process is zero or gone.
	Process atoll.UUID `json:"process,omitzero"`
	// Failures counts the attempts that failed in a row; NotBefore is when the next may start.
	Failures  int       `json:"failures,omitempty"`
	NotBefore time.Time `json:"notBefore,omitzero"`
	Cancel    bool      `json:"cancel,omitempty"` // The job has been asked to stop.

	Done  int64 `json:"done,omitempty"` // Done is in bytes.
	Total int64 `json:"total,omitempty"`
	// Position marks how far a restore has durably written the copy's pages.
	Position string `json:"position,omitempty"`

	// PurgeAfter, if set, makes a prune remove from a versioned bucket what has been deleted for so long.
	PurgeAfter *time.Duration `json:"purgeAfter,omitempty"`

	Ended time.Time `json:"ended,omitzero"`
	// Bytes is how much the job has sent, read or freed. Notes holds anything else to report.
	Bytes int64    `json:"bytes,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// Error is the last attempt's error, ErrorKind is the API's name for its kind, and Hint says what to do.
	Error     string `json:"error,omitempty"`
	ErrorKind string `json:"errorKind,omitempty"`
	Hint      string `json:"hint,omitempty"`
}

// Active reports whether the job waits or runs.
func (j RemoteJob) Active() bool { return j.Ended.IsZero() }

// RemoteJob returns a job, or the zero value if there is none.
func (st *State) RemoteJob(id string) RemoteJob {
	if j := st.RemoteJobs.Get(id); j != nil {
		return *j
	}
	return RemoteJob{}
}

// AddRemoteJob records a job, under a new ID if it has none. It returns ErrExist if the ID is taken,
// ErrNotExist if the remote is gone, ErrTooLarge beyond MaxRemoteJobs.
func (c *RemoteRecords) AddRemoteJob(ctx context.Context, j RemoteJob) (RemoteJob, error) {
	if c.State().RemoteJobs.Len() >= MaxRemoteJobs {
		return RemoteJob{}, fmt.Errorf("start a %s job: a cluster can have %d: %w", j.Kind, MaxRemoteJobs, atoll.ErrTooLarge)
	}
	j.Created = now()
	if j.ID == "" {
		j.ID = string(j.Kind) + "-" + c.mark()[:10]
	}
	firstCopy := j.Kind == JobCopy && c.State().RemoteCopies.Get(RemoteCopyKey{Medium: j.Medium, Remote: j.Remote}).Last.ID == ""
	if firstCopy {
		m, _ := c.media.Medium(ctx, j.Medium) // Without the list, relatives may send the same data at once.
		for _, a := range m.Ancestors {
			j.Ancestors = append(j.Ancestors, a.Medium)
		}
	}
	err := c.addRecord(ctx, remoteJobPrefix+j.ID, []string{remotePrefix + j.Remote}, j, func(old RemoteJob) bool { return old.Created.Equal(j.Created) })
	if err != nil {
		return RemoteJob{}, fmt.Errorf("start a %s job for remote %q: %w", j.Kind, j.Remote, err)
	}
	return j, nil
}

// RemoteJob reads a job's record, which State may not show yet. It may fail with ErrNotExist.
func (c *RemoteRecords) RemoteJob(ctx context.Context, id string) (j RemoteJob, err error) {
	if err := c.readRecord(ctx, remoteJobPrefix+id, &j); err != nil {
		return j, fmt.Errorf("task %q: %w", id, err)
	}
	return j, nil
}

// UpdateRemoteJob changes a job, unless change fails. change may run more than once. It may fail with ErrNotExist.
func (c *RemoteRecords) UpdateRemoteJob(ctx context.Context, id string, change func(*RemoteJob) error) (RemoteJob, error) {
	out, err := c.changeRecord(ctx, remoteJobPrefix+id, nil, func(j *RemoteJob, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		before := j.Error
		err := change(j)
		if j.Error != before {
			j.Error = cutText(j.Error)
		}
		return true, err
	})
	if err != nil {
		return RemoteJob{}, fmt.Errorf("task %q: %w", id, err)
	}
	return out, nil
}

// RemoveRemoteJob deletes a job's record. A missing record is not an error.
func (c *RemoteRecords) RemoveRemoteJob(ctx context.Context, id string) error {
	return c.removeRecord(ctx, remoteJobPrefix+id)
}
