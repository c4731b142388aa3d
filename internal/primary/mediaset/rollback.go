package mediaset

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// An Exclusive with Rollback keeps a hidden version of the working state, and names it in a note in
// the medium's record (settings.Staging). Commit removes the note and then the version. Abort first
// restores the version.
//
// A medium that is opened with a note is rolled back, unless it has a version that is marked with
// the note's ID: that import had been committed. An import in place has a note without a version.

const (
	PropImportBase = "import-base" // This property marks the hidden version.
	PropImport     = "import"      // This property marks the version that an import ends with.
)

// PropTemporary is the property of versions that a client makes for itself, to
// read a state that does not change, and deletes when it is done. They are not
// shown.
const PropTemporary = "atoll.temporary"

// stagingNote is the value of settings.Staging.
type stagingNote struct {
	ID   string `json:"id"`
	Base uint64 `json:"base"` // Base is the number of the hidden version, or 0.
}

// writeNote makes the hidden version and the note, as far as x needs them.
func (x *Exclusive) writeNote(ctx context.Context) error {
	if !x.opts.Rollback && !x.opts.Remote {
		return nil
	}
	x.note.ID = x.id
	if x.opts.Rollback {
		base, err := x.o.volume.Backup(ctx, volume.BackupOptions{Flags: medium.FlagInternal, Props: map[string]string{PropImportBase: x.id}})
		if err != nil {
			return err
		}
		x.note.Base = base.Number
	}
	text, err := json.Marshal(x.note)
	if err != nil {
		return err
	}
	return x.o.medium.Update(ctx, func(m *catalog.Medium) { settings.Staging.Set(m, string(text)) })
}

// rollBack restores the hidden version unless the import was committed, and removes it and the note.
func (note stagingNote) rollBack(ctx context.Context, o *Handle) error {
	var base uint64
	committed := false
	for _, v := range o.State().Versions {
		if v.Flags&medium.FlagDeleting == 0 && v.Number == note.Base {
			base = v.Number
		}
		committed = committed || note.ID != "" && v.Props[PropImport] == note.ID
	}
	if base != 0 && !committed {
		if err := o.volume.Restore(ctx, base); err != nil {
			return err
		}
	}
	if err := o.medium.Update(ctx, func(m *catalog.Medium) { settings.Staging.Set(m, "") }); err != nil {
		return err
	}
	if base != 0 {
		return o.volume.DeleteVersion(ctx, base)
	}
	return nil
}

// keepTemporary is how long versions are kept that a client made for itself and
// did not delete.
const keepTemporary = 24 * time.Hour

// tidyImports undoes what a crash left of imports, before anyone uses the volume,
// and removes versions that clients forgot.
func tidyImports(ctx context.Context, o *Handle) error {
	if text := settings.Staging.Of(o.medium.Info()); text != "" {
		var note stagingNote
		if err := json.Unmarshal([]byte(text), &note); err != nil {
			return fmt.Errorf("import record: %w: %w", err, atoll.ErrCorrupt)
		}
		if err := note.rollBack(ctx, o); err != nil {
			return fmt.Errorf("roll back import %s: %w", note.ID, err)
		}
	}
	if o.medium.BelowMinimum() { // A later open removes the hidden versions.
		return nil
	}
	for _, v := range o.State().Versions {
		old := v.Props[PropTemporary] != "" && o.set.cat.Clock().Read().Passed(v.Time, v.Time.Add(keepTemporary))
		// A client can give these properties to any version. A refusal to delete that would keep the medium from opening.
		kept := v.Flags&medium.FlagProtected != 0 || v.Lock().Holds(o.set.cat.Clock().Read())
		if (v.Props[PropImportBase] != "" || old) && v.Flags&medium.FlagDeleting == 0 && !kept {
			if err := o.volume.DeleteVersion(ctx, v.Number); err != nil {
				return fmt.Errorf("remove hidden version %d: %w", v.Number, err)
			}
		}
	}
	return nil
}
