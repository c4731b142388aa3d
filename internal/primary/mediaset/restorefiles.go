package mediaset

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// RestoreAmended is RestoreSaved for a file system that must keep something of its present state. inspect reads that
// state, and amend durably changes the restored one. No client runs in between, and a failure or a crash undoes the restore.
func (o *Handle) RestoreAmended(ctx context.Context, number, saved uint64, inspect, amend func(*fs.Client) error) error {
	x, err := o.Exclusive(ctx, ExclusiveOptions{Rollback: true, Engine: true, Awaited: true})
	if err != nil {
		return err
	}
	err = o.withFiles(inspect)
	if err == nil {
		err = o.restore(ctx, x, number, saved)
	}
	if err == nil {
		err = o.withFiles(amend)
	}
	if err != nil {
		return errors.Join(err, x.Abort())
	}
	return x.Commit(ctx, nil)
}

func (o *Handle) withFiles(use func(*fs.Client) error) error {
	files, ok := o.slot.Engine().(*fs.FS)
	if !ok {
		return fmt.Errorf("restore %s: %w", naming.Called(o.medium.Info()), atoll.ErrClosed)
	}
	c := files.Attach(fs.ClientOptions{})
	defer c.Close()
	return use(c)
}
