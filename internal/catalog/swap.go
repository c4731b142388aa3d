package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Closed identifies a medium by the name and epoch that it had when its primary closed it.
type Closed struct {
	ID    atoll.MediumID
	Name  string
	Epoch atoll.Epoch
}

// SwapNames exchanges the names of two live media in one transaction, on condition that neither was acquired
// or renamed since it was closed; otherwise it returns ErrConflict. So a primary never has one of them open
// under the other's name. After ErrTimeout the outcome is unknown until one of them is acquired.
func (c *Tree) SwapNames(ctx context.Context, a, b Closed) error {
	if err := c.swapNames(ctx, a, b); err != nil {
		return fmt.Errorf("swap the names %q and %q: %w", a.Name, b.Name, err)
	}
	return nil
}

func (c *Tree) swapNames(ctx context.Context, a, b Closed) error {
	if a.ID == b.ID {
		return fmt.Errorf("they are of one medium: %w", atoll.ErrInvalid)
	}
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return err
	}
	defer done()
	repeated := false
	return retryRaces(func() error {
		w := c.mark()
		var t Txn
		err := c.addRename(ctx, &t, w, a, b.Name)
		if err == nil {
			err = c.addRename(ctx, &t, w, b, a.Name)
		}
		if err != nil && repeated { // A later swap may have overwritten the mark of an unanswered attempt.
			return fmt.Errorf("%w: %w", atoll.ErrTimeout, err)
		} else if err != nil {
			return err
		}
		repeated = true
		_, err = c.apply(ctx, w, t)
		return err
	})
}

// addRename extends t to give a closed medium the name that another medium gives up in t.
func (c *Tree) addRename(ctx context.Context, t *Txn, w string, closed Closed, to string) error {
	got, err := c.read(ctx, recordKey(closed.ID), headKey(closed.ID))
	if err != nil {
		return err
	}
	m, err := decodeMedium(got[0])
	if err != nil {
		return err
	}
	h, err := decodeHead(got[1])
	if err != nil {
		return err
	}
	if m.State != MediumLive || m.Name != closed.Name || h.Epoch != closed.Epoch {
		return fmt.Errorf("%q was opened, renamed or removed meanwhile: %w", closed.Name, atoll.ErrConflict)
	}
	m.Name = to
	t.If = append(t.If, Cmp{Key: recordKey(m.ID), Rev: m.Rev}, Cmp{Key: headKey(m.ID), Rev: h.Rev})
	t.Then = append(t.Then, Op{Key: recordKey(m.ID), Value: encode(w, m)}, Op{Key: nameKey(to), Value: encode(w, m.ID)})
	t.Read = append(t.Read, nameKey(to))
	return nil
}

// NameRevisions returns, as of one moment, the revision at which each name was last given to a
// medium; 0 if none has it.
func (c *Tree) NameRevisions(ctx context.Context, names []string) ([]int64, error) {
	ctx, done := bound(ctx)
	defer done()
	keys := make([]string, len(names))
	for i, name := range names {
		keys[i] = nameKey(name)
	}
	got, err := c.read(ctx, keys...)
	if err != nil {
		return nil, fmt.Errorf("look up %d names: %w", len(names), err)
	}
	revisions := make([]int64, len(names))
	for i := range got {
		revisions[i] = int64(got[i].Mod)
	}
	return revisions, nil
}
