package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// On a full disk, the states are rewritten into a spare file, and the two files swap names. No block is
// allocated or freed, so fences and deletions work although another program takes all free space.
// The contents of the spare are never read.
const (
	statesSpare = "states.spare"
	statesOld   = "states.old" // The states file has this name during a swap.
)

// resizeSpare makes the spare as long as the states file, unless it is up to twice as long.
func (l *stateLog) resizeSpare() error {
	f, err := l.fs.Open(statesSpare)
	if errors.Is(err, atoll.ErrNotExist) {
		f, err = l.fs.Create(statesSpare)
	}
	if err != nil {
		return err
	}
	size, err := f.Size()
	want := int64(l.limit) * atoll.BlockSize
	if err == nil && size < want {
		err = errors.Join(writeZeros(f, size, want, nil), l.fs.SyncDir("."))
	} else if err == nil && size > 2*want {
		err = f.Truncate(want)
	}
	return errors.Join(err, f.Close())
}

// swapWithSpare does the work of replace without new space. It returns ErrNoSpace if the spare is too short.
func (l *stateLog) swapWithSpare(list []state) error {
	f, err := l.fs.Open(statesSpare)
	if errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("there is no spare file: %w", atoll.ErrNoSpace)
	}
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil {
		err = l.fill(f, list, max(int(size/atoll.BlockSize), stateBlocks(len(list))+1))
	}
	if err == nil {
		err = l.fs.Rename(statesFile, statesOld)
	}
	if errors.Is(err, atoll.ErrNotExist) { // The states file was lost.
		return l.install(f, statesSpare)
	}
	if err == nil {
		err = l.fs.SyncDir(".")
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	if err := l.install(f, statesSpare); err != nil {
		return err
	}
	return endSwap(l.fs)
}

// endSwap makes the old states file the spare, or the states file again if a crash has left none. Nothing is
// answered during a swap, so the old file then has all that was promised (S2).
func endSwap(fs host.FS) error {
	files, err := fs.List(".")
	has := func(name string) bool {
		return slices.ContainsFunc(files, func(f host.DirEntry) bool { return f.Name == name })
	}
	if err != nil || !has(statesOld) {
		return err
	}
	name := statesSpare
	if !has(statesFile) {
		name = statesFile
	}
	if err := fs.Rename(statesOld, name); err != nil {
		return err
	}
	return fs.SyncDir(".")
}
