package fs

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Error is what POSIX says of an operation that cannot be. It unwraps to the
// nearest kind of package atoll.
type Error struct {
	Errno syscall.Errno
	kind  error
}

// Error returns the usual text of the number.
func (e *Error) Error() string { return e.Errno.Error() }

// Unwrap returns the kind.
func (e *Error) Unwrap() error { return e.kind }

// What operations on files return.
var (
	ErrNotExist    error = &Error{syscall.ENOENT, atoll.ErrNotExist}
	ErrExist       error = &Error{syscall.EEXIST, atoll.ErrExist}
	ErrNotDir      error = &Error{syscall.ENOTDIR, atoll.ErrInvalid}
	ErrIsDir       error = &Error{syscall.EISDIR, atoll.ErrInvalid}
	ErrNotEmpty    error = &Error{syscall.ENOTEMPTY, atoll.ErrBusy}
	ErrNameTooLong error = &Error{syscall.ENAMETOOLONG, atoll.ErrTooLarge}
	ErrTooManyLink error = &Error{syscall.EMLINK, atoll.ErrTooLarge}
	ErrLoop        error = &Error{syscall.ELOOP, atoll.ErrInvalid}
	ErrInvalid     error = &Error{syscall.EINVAL, atoll.ErrInvalid}
	ErrPerm        error = &Error{syscall.EPERM, atoll.ErrDenied}
	ErrAccess      error = &Error{syscall.EACCES, atoll.ErrDenied}
	ErrTooBig      error = &Error{syscall.EFBIG, atoll.ErrTooLarge}
	ErrNoAttr      error = &Error{syscall.ENODATA, atoll.ErrNotExist}
	ErrAttrTooBig  error = &Error{syscall.E2BIG, atoll.ErrTooLarge}
	ErrNoData      error = &Error{syscall.ENXIO, atoll.ErrInvalid}
	ErrStale       error = &Error{syscall.ESTALE, atoll.ErrNotExist}
	ErrReadOnly    error = &Error{syscall.EROFS, atoll.ErrReadOnly}
	ErrNoSpace     error = &Error{syscall.ENOSPC, atoll.ErrNoSpace}
	ErrQuota       error = &Error{syscall.EDQUOT, atoll.ErrNoSpace}
	ErrUnsupported error = &Error{syscall.EOPNOTSUPP, atoll.ErrUnsupported}
	ErrLocked      error = &Error{syscall.EAGAIN, atoll.ErrBusy}
	ErrDeadlock    error = &Error{syscall.EDEADLK, atoll.ErrBusy}
	ErrNoLocks     error = &Error{syscall.ENOLCK, atoll.ErrBusy}
	ErrCrossDevice error = &Error{syscall.EXDEV, atoll.ErrDenied}
	ErrInterrupted error = &Error{syscall.EINTR, atoll.ErrTimeout}
)

// storageError keeps a failure of the volume or the index from looking like an answer about a
// file: a segment that does not exist is an I/O error, not ENOENT.
func storageError(err error) error {
	if err == nil {
		return nil
	}
	for _, kind := range [...]error{atoll.ErrNotExist, atoll.ErrExist, atoll.ErrInvalid, atoll.ErrDenied, atoll.ErrUnsupported} {
		if errors.Is(err, kind) {
			return fmt.Errorf("%v: %w", err, atoll.ErrIO)
		}
	}
	return err
}

// readError is storageError for a read, which cannot run out of space either.
func readError(err error) error {
	if err != nil && errors.Is(err, atoll.ErrNoSpace) {
		return fmt.Errorf("%v: %w", err, atoll.ErrIO)
	}
	return storageError(err)
}

// kindErrno is one row of the table of errors that have no number of their own.
type kindErrno struct {
	kind  error
	errno syscall.Errno
}

// kindErrnos returns the table: every kind and the number that programs get.
func kindErrnos() []kindErrno {
	return []kindErrno{
		{atoll.ErrInvalid, syscall.EINVAL}, {atoll.ErrNotExist, syscall.ENOENT}, {atoll.ErrExist, syscall.EEXIST},
		{atoll.ErrDenied, syscall.EACCES}, {atoll.ErrBusy, syscall.EBUSY}, {atoll.ErrTimeout, syscall.ETIMEDOUT},
		{atoll.ErrUnreachable, syscall.EIO}, {atoll.ErrUnavailable, syscall.EIO}, {atoll.ErrFenced, syscall.EIO},
		{atoll.ErrConflict, syscall.EIO}, {atoll.ErrCorrupt, syscall.EIO}, {atoll.ErrNoSpace, syscall.ENOSPC},
		{atoll.ErrReadOnly, syscall.EROFS}, {atoll.ErrClosed, syscall.EIO}, {atoll.ErrGap, syscall.EIO},
		{atoll.ErrSealed, syscall.EIO}, {atoll.ErrIO, syscall.EIO}, {atoll.ErrVersion, syscall.EIO},
		{atoll.ErrIdentity, syscall.EIO}, {atoll.ErrTooLarge, syscall.EFBIG}, {atoll.ErrUnsupported, syscall.EOPNOTSUPP},
	}
}

// Errno returns the number that a program gets for an error; 0 for nil.
func Errno(err error) syscall.Errno {
	if err == nil {
		return 0
	}
	var e *Error
	if errors.As(err, &e) {
		return e.Errno
	}
	for _, row := range kindErrnos() {
		if errors.Is(err, row.kind) {
			return row.errno
		}
	}
	if errors.Is(err, context.Canceled) {
		return syscall.EINTR
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return syscall.ETIMEDOUT
	}
	return syscall.EIO
}
