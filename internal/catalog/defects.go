package catalog

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// DefectCode says what is wrong with a medium. It is the Code of the Problem that shows it.
type DefectCode string

// These are the defects that a medium can have.
const (
	DefectDamaged      DefectCode = "medium-damaged"      // A full check found what no replica can repair.
	DefectInconsistent DefectCode = "medium-inconsistent" // A check without repair found a fault.
	DefectRepaired     DefectCode = "medium-repaired"     // The last full check repaired something.
	DefectInDoubt      DefectCode = "medium-in-doubt"     // The medium does not open: too few replicas confirm its last writes.
	DefectIncomplete   DefectCode = "medium-incomplete"   // Some of its segments lack replicas or shards.
	DefectWeakParent   DefectCode = "clone-redundancy"    // A clone shares data that has less redundancy than it asks for.
	DefectUnclaimed    DefectCode = "segments-unclaimed"  // Nodes hold segments of a medium that has no record.
	DefectLost         DefectCode = "medium-lost"         // Some of its data was only on removed nodes. Detail is its MediumState.
)

// DefectKey identifies a defect.
type DefectKey struct {
	Medium atoll.MediumID
	Code   DefectCode
}

// Defect is something that was found wrong with a medium. Unlike the problems of a process
// it outlasts the medium's closing and the server that found it.
type Defect struct {
	Name     string    `json:"name"`               // Name is the medium's name.
	Removed  bool      `json:"removed,omitempty"`  // The medium is in the trash, or only clones need it.
	Detail   string    `json:"detail,omitempty"`   // Detail says what was found.
	Forcible bool      `json:"forcible,omitempty"` // An operator can force the medium open (DefectInDoubt only).
	Since    time.Time `json:"since"`
}

// MaxDefects bounds the defects of one code: every server keeps them all in memory.
const MaxDefects = 4096

func defectKey(k DefectKey) string { return defectPrefix + k.Medium.String() + "/" + string(k.Code) }

func parseDefectKey(key string) (DefectKey, error) {
	medium, code, _ := strings.Cut(strings.TrimPrefix(key, defectPrefix), "/")
	id, err := atoll.ParseMediumID(medium)
	if err != nil {
		return DefectKey{}, fmt.Errorf("parse key %q: %w", key, atoll.ErrCorrupt)
	}
	return DefectKey{id, DefectCode(code)}, nil
}

// SetDefect records a defect, unless the medium is gone; for DefectUnclaimed, unless it has a record.
// It returns ErrTooLarge beyond MaxDefects.
func (c *Catalog) SetDefect(ctx context.Context, k DefectKey, d Defect) error {
	others := 0
	for have := range c.State().Defects {
		if have.Code == k.Code && have != k {
			others++
		}
	}
	if others >= MaxDefects {
		return fmt.Errorf("record %s of medium %v: %d are recorded: %w", k.Code, k.Medium, others, atoll.ErrTooLarge)
	}
	d.Detail = cutText(d.Detail)
	if d.Since.IsZero() {
		d.Since = now()
	}
	w, key := c.mark(), defectKey(k)
	record := Cmp{Key: recordKey(k.Medium), Kind: IfExists}
	if k.Code == DefectUnclaimed {
		record = Cmp{Key: record.Key}
	}
	return c.changeState(ctx, w, Txn{If: []Cmp{record}, Then: []Op{{Key: key, Value: encode(w, d)}}, Read: []string{key}})
}

// ClearDefect removes a defect if State shows it.
func (c *Catalog) ClearDefect(ctx context.Context, k DefectKey) error {
	if _, is := c.State().Defects[k]; !is {
		return nil
	}
	return c.removeRecord(ctx, defectKey(k))
}
