package catalog

import (
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Summary is what a listing shows of a medium. A closed medium's head keeps it, so that
// a listing opens nothing.
type Summary struct {
	Mapped   int64  `json:"mapped,omitempty"`   // Mapped counts the bytes of data in the current state.
	Versions int    `json:"versions,omitempty"` // Only versions that users see are counted.
	Last     uint64 `json:"last,omitempty"`     // Last is the number of NAME@last, or 0.
	Release  uint64 `json:"release,omitempty"`  // Release is the number of NAME@release, or 0.
	// Copysets hold the medium's own data. The list is nil if they are not known, and empty if it has none.
	Copysets []CopysetUse `json:"copysets,omitzero"`

	Classes ClassSummary `json:"classes,omitzero"` // Classes is zero for a medium that asks for no disk class.

	Compression CompressionSummary `json:"compression,omitzero"`
}

// MaxSummaryCopysets bounds Summary.Copysets. A medium on more copysets leaves them unknown.
const MaxSummaryCopysets = 32

// CopysetUse says that a medium has data on a copyset.
type CopysetUse struct {
	ID   atoll.CopysetID `json:"id"`
	Data int             `json:"data,omitempty"` // Data is the number of data shards, or 0 for replicas.

	// Splits is how often the copyset had been split. After further splits, the data is on some of State.PartsOf.
	Splits int `json:"splits,omitempty"`
}

// ClassSummary says how far a medium's segments are on their disk classes.
type ClassSummary struct {
	Cold      int64     `json:"cold,omitempty"`      // Cold counts the bytes on the cold class.
	Misplaced int64     `json:"misplaced,omitempty"` // Misplaced counts the bytes that have yet to move to their class.
	Due       time.Time `json:"due,omitzero"`        // No more data reaches its age before Due, which is zero if none is waiting.
	Layout    uint32    `json:"layout"`              // The figures were counted at this State.ClassLayout.
}

// CompressionSummary says what compression has made of a medium's own data, in bytes of one replica.
type CompressionSummary struct {
	Plain   int64 `json:"plain,omitempty"`   // Plain is the size of the live data in compressed segments.
	Stored  int64 `json:"stored,omitempty"`  // Those segments take so much, with their indexes, padding and garbage.
	Waiting int64 `json:"waiting,omitempty"` // This data has not been tried yet.
	Skipped int64 `json:"skipped,omitempty"` // This data was not worth compressing.
}

// Saved returns how many bytes compression saves.
func (s CompressionSummary) Saved() int64 { return max(s.Plain-s.Stored, 0) }
