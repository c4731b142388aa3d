package holes

import (
	"errors"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Unreadable reports whether an error may concern only the data that was asked for: no replica has it, or none that answers.
func Unreadable(err error) bool {
	kinds := []error{atoll.ErrCorrupt, atoll.ErrIO, atoll.ErrNotExist, atoll.ErrUnavailable}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// ReadAround fills p from off on. It halves a range that is Unreadable down to single blocks, zeroes those,
// and reports them to lost in ascending order. Any other error ends it.
func ReadAround(p []byte, off int64, read func(p []byte, off int64) error, lost func(off, n int64, cause error)) error {
	err := read(p, off)
	if !Unreadable(err) {
		return err
	}
	first, last := off/atoll.BlockSize, (off+int64(len(p))-1)/atoll.BlockSize
	if first >= last {
		clear(p)
		lost(off, int64(len(p)), err)
		return nil
	}
	middle := (first + last + 1) / 2 * atoll.BlockSize
	if err := ReadAround(p[:middle-off], off, read, lost); err != nil {
		return err
	}
	return ReadAround(p[middle-off:], middle, read, lost)
}
