package mediaset

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// An import into a database uses the hidden version and the note of imports.go, so whichever
// server opens the medium after a crash takes it back. It differs in how others are kept out:
// their stays end, and they get no new ones.

func errImporting() error {
	return api.WithHint(fmt.Errorf("the database has an import in progress: %w", atoll.ErrBusy), "retry when the import has ended; versions can be read meanwhile")
}

func (i *Inside) refuseDuringImport() error {
	i.mu.RLock()
	defer i.mu.RUnlock()
	if i.importing {
		return errImporting()
	}
	return nil
}

// endImport lets others in again. It is the last step, so whoever gets in finds no trace of the import.
func (i *Inside) endImport() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.importing = false
}

// ImportDatabase lets load change the database of a stay, with nobody else on it. If it returns
// nil, all changes are durable and visible in the database that it returns, which takes the place
// of the stay's tenant. Otherwise, and after a crash, none are, unless the error says that the
// outcome is unknown.
func (v *Set) ImportDatabase(ctx context.Context, stay *Stay, load func(*db.DB) error) (*db.DB, error) {
	o := stay.Open
	if o == nil {
		return nil, fmt.Errorf("import into a version: %w", atoll.ErrReadOnly)
	}
	s := &Staging{ID: NewID(), Begin: time.Now(), Written: o.Volume.Stats().WriteBytes, begun: true, database: true}
	v.mu.Lock()
	taken := o.staging != nil
	if !taken {
		o.staging = s
	}
	v.mu.Unlock()
	if taken {
		return nil, errImporting()
	}
	if err := o.Inside.refuseDuringImport(); err != nil { // the last one has yet to let others in
		v.Unclaim(o, s)
		return nil, err
	}
	d, err := v.isolate(ctx, stay, s)
	if err == nil {
		err = load(d)
	}
	if err == nil {
		err = d.View(ctx, func(*db.Tx) error { return nil }) // which waits until all is durable
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	if err != nil {
		v.rollBack(ctx, o, s)
		return nil, err
	}
	if err := v.FinishImport(ctx, o, s); err != nil {
		v.Drop(o) // the next open finds the note or not
		return nil, fmt.Errorf("it is not known whether the import was committed: %v: %w", err, atoll.ErrUnavailable)
	}
	o.Inside.endImport()
	v.log.Info("import committed", "medium", o.ID, "name", o.Name, "import", s.ID)
	return d, nil
}

// isolate ends all stays, keeps the way back, and returns the database reopened for the import.
func (v *Set) isolate(ctx context.Context, stay *Stay, s *Staging) (*db.DB, error) {
	// Closing stores all that was acknowledged. It must finish even if the importing client leaves.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CloseTimeout)
	defer cancel()
	o := stay.Open
	err := o.Inside.replace(ctx, func(ctx context.Context) error {
		o.Inside.importing = true
		return v.prepare(ctx, o, stay.Rec, s, &atollv1.BeginImportRequest{})
	})
	if err != nil {
		return nil, err
	}
	v.tellDatabases() // a reopened one does not know that its quota is used up
	t, _ := o.Inside.current()
	d, ok := t.(*db.DB)
	if !ok {
		return nil, fmt.Errorf("import into %s: %w", Called(stay.Rec), atoll.ErrClosed)
	}
	return d, nil
}

// rollBack undoes an import and ends it. If that fails the medium is closed, and the next open does it.
func (v *Set) rollBack(ctx context.Context, o *Handle, s *Staging) {
	err := o.Inside.discard(ctx, func() error { return restoreBase(ctx, o, s.note) })
	v.log.Info("import rolled back", "medium", o.ID, "name", o.Name, "import", s.ID, "err", err)
	if err != nil {
		v.Drop(o)
		return
	}
	v.tellDatabases()
	v.Unclaim(o, s)
	o.Inside.endImport()
}

// discard ends an import's tenant without writing, runs restore, and opens what the volume holds
// then. After an error the tenant is broken.
func (i *Inside) discard(ctx context.Context, restore func() error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.tenant == nil {
		return errors.New("the medium was closed")
	}
	i.tenant.Abort()
	close(i.ended)
	i.ended = make(chan struct{})
	err := restore()
	if err == nil {
		i.tenant, err = i.reopen(ctx)
	}
	if err != nil {
		i.tenant = &broken{fmt.Errorf("an import is being rolled back: %v: %w", err, atoll.ErrUnavailable)}
	}
	return err
}
