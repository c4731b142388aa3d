package mediaset

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// EngineHandle is a gateway's reference to the engine of a medium or version. Leave releases it.
type EngineHandle struct {
	Engine Engine
	// Ended is closed when the engine closes, for instance because the medium was
	// restored. The gateway then releases this handle and opens another.
	Ended <-chan struct{}
	Rec   catalog.Medium
	Leave func()
	Open  *Handle // Open is nil for a version.
}

// OpenEngine opens the working state of a file system or database, or a version if that is not
// empty. Unlike OpenEngineByName, it ignores the lock that ingest.LockForImport sets.
func (v *Set) OpenEngine(ctx context.Context, rec catalog.Medium, version string) (*EngineHandle, error) {
	name := rec.Name
	if version == "" && Mirrored(rec) {
		return v.openMirror(ctx, rec)
	}
	if version != "" {
		w, _, err := v.OpenView(ctx, rec, version)
		if err != nil {
			return nil, err
		}
		return newEngineHandle(&w.slot, rec, name+"@"+version, w.Release)
	}
	o, err := v.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	if err := RefuseReceiving(o.medium.Info()); err != nil {
		o.Release()
		return nil, err
	}
	s, err := newEngineHandle(&o.slot, rec, name, o.Release)
	if err == nil {
		s.Open = o
	}
	return s, err
}

// newEngineHandle returns a handle to the slot's current engine. It fails if a restore or the
// server's shutdown has just closed that engine.
func newEngineHandle(i *EngineSlot, rec catalog.Medium, name string, leave func()) (*EngineHandle, error) {
	t, ended := i.current()
	var err error = moved{fmt.Errorf("it is being replaced or closed: %w", atoll.ErrBusy)}
	if x := i.importer(); x != nil && x.opts.Engine {
		err = errImporting(rec)
	} else if t != nil {
		err = t.Err() // A broken engine always has an error.
	}
	if err != nil {
		leave()
		return nil, fmt.Errorf("open %s %q: %w", naming.KindName(rec.Kind), name, err)
	}
	return &EngineHandle{Engine: t, Ended: ended, Rec: rec, Leave: leave}, nil
}

// OpenEngineByName opens the engine of NAME, or of NAME@VERSION for reading. It returns ErrBusy for a
// working state that an import has locked. The caller releases the handle with Leave.
func (v *Set) OpenEngineByName(ctx context.Context, kind catalog.MediumKind, name string) (*EngineHandle, error) {
	medium, version, _ := naming.SplitName(name)
	rec, err := naming.Find(ctx, v.cat, medium)
	if err == nil {
		err = naming.RequireKind(rec, kind)
	}
	if err != nil {
		return nil, err
	}
	s, err := v.OpenEngine(ctx, rec, version)
	if err == nil {
		err = s.LeaveIfLocked()
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// PeekDatabase returns a database that is open here, or nil. It takes no reference, so the database may close at any time.
func (v *Set) PeekDatabase(id atoll.MediumID) *db.DB {
	if o := v.Lookup(id); o != nil {
		if d, ok := o.slot.Peek().(*db.DB); ok && o.Import() == nil && d.Err() == nil {
			return d
		}
	}
	return nil
}
