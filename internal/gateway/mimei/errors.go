package mimei

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// table maps what lies below to the errors of MiMei; the first that fits counts.
var table = []struct {
	err  error
	code mimei.Code
}{
	{db.ErrType, mimei.ErrType},
	{db.ErrNotInteger, mimei.ErrNotInteger},
	{db.ErrNotFloat, mimei.ErrNotInteger},
	{db.ErrOverflow, mimei.ErrRange},
	{db.ErrIndex, mimei.ErrRange},
	{db.ErrNoKey, mimei.ErrNotExist},
	{db.ErrTxTimeout, mimei.ErrTxTimeout},
	{db.ErrTxDone, mimei.ErrTx},

	{fs.ErrIsDir, mimei.ErrIsDir},
	{fs.ErrNotDir, mimei.ErrNotDir},
	{fs.ErrNotEmpty, mimei.ErrNotEmpty},
	{fs.ErrAccess, mimei.ErrRight},

	{atoll.ErrFenced, mimei.ErrFenced}, // before what it is wrapped with
	{atoll.ErrCorrupt, mimei.ErrIntegrity},
	{atoll.ErrInvalid, mimei.ErrArg},
	{atoll.ErrNotExist, mimei.ErrNotExist},
	{atoll.ErrExist, mimei.ErrExist},
	{atoll.ErrDenied, mimei.ErrRight},
	{atoll.ErrConflict, mimei.ErrConflict},
	{atoll.ErrNoSpace, mimei.ErrQuota},
	{atoll.ErrReadOnly, mimei.ErrReadOnly},
	{atoll.ErrTooLarge, mimei.ErrTooLarge},
	{atoll.ErrUnsupported, mimei.ErrUnsupported},
	{atoll.ErrVersion, mimei.ErrUnsupported},
	{atoll.ErrIdentity, mimei.ErrIntegrity},
	{atoll.ErrBusy, mimei.ErrUnavailable},
	{atoll.ErrTimeout, mimei.ErrUnavailable},
	{atoll.ErrUnreachable, mimei.ErrUnavailable},
	{atoll.ErrUnavailable, mimei.ErrUnavailable},
	{atoll.ErrClosed, mimei.ErrUnavailable},
	{atoll.ErrGap, mimei.ErrUnavailable},
	{atoll.ErrSealed, mimei.ErrUnavailable},
	{atoll.ErrIO, mimei.ErrUnavailable},
	{context.DeadlineExceeded, mimei.ErrUnavailable},
	{context.Canceled, mimei.ErrUnavailable},
}

// convert makes of any error one that a client gets.
func convert(err error) *mimei.Error {
	var e *mimei.Error
	if errors.As(err, &e) {
		return e
	}
	for _, row := range table {
		if errors.Is(err, row.err) {
			return &mimei.Error{Code: row.code, Text: err.Error()}
		}
	}
	return &mimei.Error{Code: mimei.ErrInternal, Text: err.Error()}
}

// fail makes an error of MiMei.
func fail(code mimei.Code, format string, args ...any) error {
	return &mimei.Error{Code: code, Text: fmt.Sprintf(format, args...)}
}
