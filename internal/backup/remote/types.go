package remote

import (
	"context"
	"time"
)

// These are the limits and defaults of the package.
const (
	// PageSize is the unit in which media are compared, copied and restored.
	PageSize = 4096
	// MaxSize is the largest size of a Source in bytes.
	MaxSize = 1 << 60
	// MaxName is the largest length of Description.Medium and Description.Version in bytes.
	MaxName = 1024
	// MaxMetadata is the largest length of Description.Metadata in bytes.
	MaxMetadata = 256 << 10
	// MinMemory is the smallest Options.Memory.
	MinMemory = 24 << 20
	// DefaultMemory is what an Options.Memory of 0 stands for.
	DefaultMemory = 64 << 20
	// DefaultGrace is what a PruneOptions.Grace of 0 stands for.
	DefaultGrace = 24 * time.Hour
)

// Source is one version of a medium. It must not change while it is copied.
type Source interface {
	// Size returns its size in bytes, a multiple of PageSize.
	Size() int64
	// Changes reports the ranges within Size that may differ from version since, which is one of
	// CopyOptions.Bases, SinceOrigin, or "" for a medium of zeros. They are whole pages, ascending and
	// disjoint; zero means that the range is a hole now. It stops when fn returns false. fn
	// blocks while earlier ranges are read and sent.
	Changes(ctx context.Context, since string, fn func(off, n int64, zero bool) bool) error
	// ReadAt fills p, which is whole pages. It is called concurrently, also during Changes.
	ReadAt(ctx context.Context, p []byte, off int64) error
}

// Sink receives a restored version. Holes are not written, so it must read as zeros at first, except
// for pages of the same copy.
type Sink interface {
	// WriteAt stores whole pages, and must not keep p. It is called concurrently, in any order, and
	// once for each page. The caller of Restore makes the writes durable afterwards.
	WriteAt(ctx context.Context, p []byte, off int64) error
}

// Description says what a copy is a copy of. An encrypted store reveals none of it.
type Description struct {
	// Medium identifies the medium among all that any cluster copies to this store, and stays
	// when the medium is renamed. Copies are retained within one Medium, and share data within its family.
	Medium string
	// Version identifies the contents within Medium: equal strings must mean equal bytes, forever.
	Version string
	// Time is when the version was taken.
	Time time.Time
	// Metadata is the caller's own, such as the medium's name, kind and settings.
	Metadata []byte
	// Origin, if set, is the ID of a copy of the version that Medium was cloned from. It is the base
	// of a copy that has no other, once Medium has joined its family.
	Origin string
	// Hidden marks a copy that only serves as an Origin. It is not listed, and Prune removes it once no copy names it.
	Hidden bool
}

// Copy is a complete version in the store.
type Copy struct {
	// ID names the copy within the store. Its MediumKey stands for the medium, whose
	// IDs ascend in the order in which its copies began.
	ID string
	Description
	// Size is the size of the medium in bytes.
	Size int64
	// Sent is how many bytes of data the copy added to the store, after compression.
	Sent int64
	// Finished is when the copy was complete, by the clock of its writer.
	Finished time.Time
	// Damaged reports that the copy is known not to restore. If its own record is unreadable,
	// only ID is set besides.
	Damaged bool
	// Archived reports that the copy needs objects that must first be retrieved from an archive.
	// Only Verify sets it.
	Archived bool
}

// Progress is how far an operation has come.
type Progress struct {
	// Done and Total count bytes of the medium. For Verify and Prune they count bytes of
	// objects, and Total may grow.
	Done, Total int64
	// Transferred counts bytes of data sent to or received from the store.
	Transferred int64
}

// CopyOptions configure Remote.Copy.
type CopyOptions struct {
	Description
	// Bases are the versions that Source.Changes can compare with. The newest one that the store
	// has is used; without one, everything is sent.
	Bases []string
	// Progress, if set, is called now and then, never concurrently.
	Progress func(Progress)
}

// CopyResult describes a successful Remote.Copy.
type CopyResult struct {
	Copy
	// Base is the Version that the copy was compared with, or "" if everything was sent.
	Base string
	// Read counts the bytes read from the source.
	Read int64
	// Resumed counts the bytes of the medium that an interrupted run had sent already.
	Resumed int64
	// Repaired counts unchanged bytes that were sent again because the store had lost them.
	Repaired int64
}

// RestoreOptions configure Remote.Restore.
type RestoreOptions struct {
	// Reached, if set, is called whenever the Sink has been given all pages up to a further
	// position, never concurrently. Its error ends the restore.
	Reached func(ctx context.Context, position string) error
	// Resume is a position of an earlier restore of the same copy, whose pages the Sink still has.
	// One that this program does not know counts as the beginning.
	Resume string
	// Progress, if set, is called now and then, never concurrently.
	Progress func(Progress)
}

// RestoreResult describes a successful Remote.Restore.
type RestoreResult struct {
	// Bytes counts the pages of the copy that are not holes, and Resumed those of them that were left out.
	Bytes, Resumed int64
}

// VerifyOptions configure Remote.Verify.
type VerifyOptions struct {
	// Medium selects the copies of one medium, and ID one copy. The default is all.
	Medium, ID string
	// ReadData reads and checks all data. Otherwise the records and indexes are read, and data
	// objects are only looked for.
	ReadData bool
	// Sample selects data that are read even without ReadData.
	Sample Sample
	// Progress, if set, is called now and then, never concurrently.
	Progress func(Progress)
}

// VerifyResult describes what Remote.Verify found.
type VerifyResult struct {
	// Copies are those that were checked; Copy.Damaged and Copy.Archived mark the ones that do not restore.
	Copies []Copy
	// Problems describe the first hundred lost, damaged or archived objects.
	Problems []string
	// Objects and Bytes count the data objects that the copies need.
	Objects, Bytes int64
	// Unnoted says that not all damage could be noted in the store.
	Unnoted bool
}

// PruneOptions configure Remote.Prune.
type PruneOptions struct {
	// Medium selects the family of one medium. The default is all.
	Medium string
	// Grace is how long an unfinished copy may send nothing before it is given up and its data
	// removed. If it is still running then, it fails.
	Grace time.Duration
	// Progress, if set, is called now and then, never concurrently.
	Progress func(Progress)
}

// PruneResult describes what Remote.Prune did.
type PruneResult struct {
	// Deleted and Rewritten count objects.
	Deleted, Rewritten int64
	// Deferred counts the packs that were not rewritten because the store is full.
	Deferred int64
	// Freed is by how many bytes the store has shrunk, and Kept how many bytes of data and
	// indexes remain.
	Freed, Kept int64
}
