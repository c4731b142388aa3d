package ingest

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// ImportDatabase gives load exclusive use of an EngineHandle's database. If it returns
// nil, all changes are durable and visible in the database that it returns, which takes the place
// of the handle's engine. Otherwise, and after a crash, none are, unless the error says that the
// outcome is unknown.
func ImportDatabase(ctx context.Context, h *mediaset.EngineHandle, load func(*db.DB) error) (*db.DB, error) {
	o := h.Open
	if o == nil {
		return nil, fmt.Errorf("import into a version: %w", atoll.ErrReadOnly)
	}
	x, err := o.Exclusive(ctx, mediaset.ExclusiveOptions{Rollback: true, Engine: true})
	if err != nil {
		return nil, err
	}
	d, ok := o.Slot().Engine().(*db.DB)
	if !ok {
		err = fmt.Errorf("import into %s: %w", naming.Called(h.Rec), atoll.ErrClosed)
	} else if err = load(d); err == nil {
		err = d.View(ctx, func(*db.Tx) error { return nil }) // A view waits until all is durable.
	}
	if err != nil {
		aborted := x.Abort()
		o.Log().Info("import rolled back", "import", x.ID(), "err", aborted)
		return nil, err
	}
	if err := x.Commit(ctx, nil); err != nil {
		return nil, fmt.Errorf("it is not known whether the import was committed: %v: %w", err, atoll.ErrUnavailable)
	}
	o.Log().Info("import committed", "import", x.ID())
	return d, nil
}

// OverwriteDatabase is ImportDatabase, and first saves the database as a version like the one that a restore saves.
// It returns the number of that version, which it deletes again if the import is rolled back.
func OverwriteDatabase(ctx context.Context, h *mediaset.EngineHandle, load func(*db.DB) error) (saved uint64, err error) {
	loaded := false
	_, err = ImportDatabase(ctx, h, func(d *db.DB) error {
		v, err := h.Open.Volume().Backup(ctx, BeforeImport(nil)) // The engine has just been reopened, so it holds nothing back.
		if saved = v.Number; err == nil {
			err = load(d)
		}
		loaded = err == nil
		return err
	})
	if saved == 0 || loaded {
		return saved, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
	defer cancel()
	if failed := h.Open.Volume().DeleteVersion(ctx, saved); failed != nil {
		h.Open.Log().Warn("version of a failed import not deleted", "ver", saved, "err", failed)
	}
	return 0, err
}
